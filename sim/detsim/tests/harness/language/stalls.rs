//! Tests of the error messages for invalid `stall` statements.

use detsim::language::parse;
use detsim::run::VOCABULARY;

#[test]
fn a_stall_that_means_nothing_is_refused() {
    for (settings, problem) in [
        ("one-in=0 longest=1ms", "`one-in=` expects a number from 1 to"),
        ("functions=4294967296 longest=1ms", "`functions=` expects a number from 1 to"),
        ("one-in=3", "or `longest=`"),
        ("longest=0s", "`longest=` must be more than 0s"),
        ("shortest=2ms longest=1ms", "`shortest=` must not be more than `longest=`"),
        ("salt=1 longest=1ms", "found `salt=1`"),
        ("functions=3 function=f longest=1ms", "found `function=f`"),
        ("function=\"\" longest=1ms", "the end of a Go function's name"),
    ] {
        let text = format!("cluster n1\nstall n1 {settings}\n");
        let error = parse("", &text, VOCABULARY).unwrap_err()[0].to_string();
        assert!(error.contains(problem), "{error}");
    }
}

#[test]
fn the_bounds_of_a_stall_may_be_equal() {
    assert!(parse("", "cluster n1\nstall n1 shortest=5s longest=5s\n", VOCABULARY).is_ok());
}
