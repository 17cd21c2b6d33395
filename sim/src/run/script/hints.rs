//! Hints for etcd errors that puzzle new users.

/// Substrings of error messages, each with its advice.
const HINTS: [(&str, &str); 8] = [
    (
        "unhealthy cluster",
        "a member counts as healthy once it has been connected for 5 s: `wait 5s` before this, or \
         start with `strict-reconfig-check=false`",
    ),
    (
        "not enough started members",
        "a member that was added must be started before the next one is: `start` it first",
    ),
    (
        "learner member which is in sync with leader",
        "a learner is promoted once it has nearly the whole log: `wait` before this",
    ),
    ("too many learner members", "the limit is the members' `max-learners=`"),
    (
        "database space exceeded",
        "the alarm stays until there is room: `compact`, `defragment`, `alarm-disarm nospace`",
    ),
    ("not supported for learner", "a learner serves `get k serializable` and `status` alone"),
    ("too many requests", "more is committed than the member has applied: lower the request rate"),
    ("not capable", "the members have not agreed on a version yet: `expect all ready` before this"),
];

/// The advice to append to an error message; empty if there is none.
pub fn hint(error: &str) -> String {
    let found = HINTS.iter().find(|(part, _)| error.contains(part));
    found.map_or_else(String::new, |(_, advice)| format!("; {advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::language::parse;
    use crate::run::{Setup, VOCABULARY, loop_world, run};

    #[test]
    fn every_hint_matches_an_etcd_error() {
        for (part, _) in HINTS {
            let is_known = |it: &&detcd::api::ApiError| it.to_string().contains(part);
            assert!(detcd::api::ApiError::ALL.iter().any(|it| is_known(&it)), "{part}");
        }
    }

    #[test]
    fn adding_a_member_right_after_startup_hints_to_wait() {
        let text = "cluster n1 n2 n3\nmember n4\nstart all\nexpect all ready\nmember-add n4\n";
        let script = parse("it", text, VOCABULARY).expect("it is legal");
        let record =
            run(&Setup { scenario: "it", script: &script, seed: 1 }, &mut loop_world(&script, 1));
        let [finding] = record.findings.as_slice() else { panic!("{:?}", record.findings) };
        assert!(finding.explanation.contains("`wait 5s` before this"), "{}", finding.explanation);
    }
}
