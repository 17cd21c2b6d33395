//! Hints for etcd errors that puzzle new users.

/// Substrings of error messages, each with its advice.
pub const HINTS: [(&str, &str); 8] = [
    (
        "unhealthy cluster",
        "a member counts as healthy after it has been connected for 5 s: add `wait 5s` before \
         this line, or start the members with `strict-reconfig-check=false`",
    ),
    (
        "not enough started members",
        "an added member must run before another one is added: `start` it first",
    ),
    (
        "learner member which is in sync with leader",
        "a learner can be promoted only when it has nearly caught up: add a `wait` before this \
         line",
    ),
    (
        "too many learner members",
        "raise the members' flag `max-learners=`, or promote a learner first",
    ),
    (
        "database space exceeded",
        "to clear the NOSPACE alarm, run `compact`, `defragment` and `alarm-disarm nospace`",
    ),
    ("not supported for learner", "a learner serves only `get k serializable` and `status`"),
    (
        "too many requests",
        "the member is too far behind in applying committed entries: lower the request rate",
    ),
    (
        "not capable",
        "the members have not agreed on a cluster version yet: add `expect all ready` before this \
         line",
    ),
];

/// The advice to append to an error message; empty if there is none.
pub fn hint(error: &str) -> String {
    let found = HINTS.iter().find(|(part, _)| error.contains(part));
    found.map_or_else(String::new, |(_, advice)| format!("; {advice}"))
}
