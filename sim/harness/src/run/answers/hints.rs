//! Hints for etcd errors that puzzle new users.

/// Substrings of error messages, each with its advice.
pub const HINTS: [(&str, &str); 8] = [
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
    (
        "not supported for learner",
        "a learner serves `get k serializable` and `status`, and nothing else",
    ),
    (
        "too many requests",
        "the member is too far behind in applying committed entries: lower the request rate",
    ),
    ("not capable", "the members have not agreed on a version yet: `expect all ready` before this"),
];

/// The advice to append to an error message; empty if there is none.
pub fn hint(error: &str) -> String {
    let found = HINTS.iter().find(|(part, _)| error.contains(part));
    found.map_or_else(String::new, |(_, advice)| format!("; {advice}"))
}
