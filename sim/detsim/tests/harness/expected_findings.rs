//! Tests which other findings `expect finding` allows besides the one that it names.

use detsim::run::Registry;
use detsim_record::{Outcome, Verdict};

use crate::answers::spoil_value;
use crate::exemptions::simulate;

#[test]
fn an_expected_finding_covers_its_consequences_and_no_earlier_violation() {
    let text = "cluster n1 n2 n3\nstart all\nput a 1\nget a\nput b 2\nwait 1s\nkill all\n\
                start n1 n2 wipe state=new\nget a via=n1\nwait 1s\n\
                expect finding linearizability/lost-write\ncheck all\n";
    let mut run = simulate(text, 1);
    assert_eq!(run.verdict, Verdict::Passed, "{:?}", run.findings);
    assert!(run.expected.iter().any(|finding| finding.rule.checker_name() != "linearizability"));
    let Some(Outcome::Ok(first)) = &mut run.history.operations[0].outcome else { panic!() };
    first.header.raft_term = 0;
    assert_eq!(
        detsim::run::judge(&Registry::BUILT_IN, run.observed).signature,
        "answers/wrong-field"
    );
}

#[test]
fn the_loss_of_one_cluster_excuses_nothing_in_an_independent_one() {
    let own = "initial-cluster=\"n1=${n1.peer},n2=${n2.peer},n3=${n3.peer}\"";
    let text = format!(
        "cluster n1 n2 n3\nmember s1\nstart n1 n2 n3\n\
         start s1 token=staging initial-cluster=s1=${{s1.peer}}\nput a 1\nwait 1s\n\
         kill n1 n2 n3\nstart n1 n2 wipe state=new {own}\nget a via=n1\nput x 1 via=s1\n\
         get x via=s1\nexpect finding linearizability/lost-write\ncheck all\n"
    );
    let mut run = simulate(&text, 1);
    assert_eq!(run.verdict, Verdict::Passed, "{:?}", run.findings);
    spoil_value(&mut run.history);
    let run = detsim::run::judge(&Registry::BUILT_IN, run.observed);
    assert_eq!(run.signature, "linearizability/unwritten-value");
}
