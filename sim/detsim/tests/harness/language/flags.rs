//! Tests that the example value of every server flag parses.

use detsim::language::flags::*;
use detsim::language::parse;
use detsim::run::VOCABULARY;

#[test]
fn every_example_is_a_legal_value() {
    for (name, example, _) in FLAGS {
        let text = format!("cluster n1 n2\nstart n1 {name}={example}\n");
        if let Err(errors) = parse("it", &text, VOCABULARY) {
            panic!("{name}={example}: {}", errors[0]);
        }
    }
}
