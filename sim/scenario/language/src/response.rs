//! The vocabulary for assertions on a response: gRPC's status codes, the names of fields, and
//! comparisons.

use std::cmp::Ordering;

use crate::value::{duration, size};

/// gRPC's status codes in the order of their numbers, with the names that etcd's metrics and Go
/// clients print.
#[rustfmt::skip]
pub const CODES: [&str; 17] = [
    "OK", "Canceled", "Unknown", "InvalidArgument", "DeadlineExceeded", "NotFound", "AlreadyExists",
    "PermissionDenied", "ResourceExhausted", "FailedPrecondition", "Aborted", "OutOfRange",
    "Unimplemented", "Internal", "Unavailable", "DataLoss", "Unauthenticated",
];

/// The names of all fields in the responses of etcd's API, in [`kebab_case`]. A test of
/// `detsim-client` compares them with the protobuf definitions.
pub const FIELDS: &str = "alarm alarms auth-revision cancel-reason canceled client-urls cluster-id \
    compact-revision count create-revision created db-size db-size-in-use db-size-quota deleted \
    downgrade-info enabled error errors events fragment granted-ttl hash hash-revision header id \
    is-learner key keys kv kvs leader lease leases member member-id members mod-revision more name \
    peer-urls perm perm-type prev-kv prev-kvs raft-applied-index raft-index raft-term range-end \
    response-delete-range response-put response-range response-txn responses rev revision roles \
    storage-version succeeded target-version token ttl type users value version watch-id";

/// A name as scripts write it: `dbSizeQuota` becomes `db-size-quota`, and `raft_term` `raft-term`.
pub fn kebab_case(name: &str) -> String {
    let mut text = String::new();
    let previous = std::iter::once(' ').chain(name.chars());
    for (previous, letter) in previous.zip(name.chars()) {
        if previous.is_ascii_lowercase() && letter.is_ascii_uppercase() {
            text.push('-');
        }
        text.push(if letter == '_' { '-' } else { letter.to_ascii_lowercase() });
    }
    text
}

/// Whether `words` are the last words of a field's path, as `quota` is of `db-size-quota`.
pub fn ends_with_words(path: &str, words: &str) -> bool {
    path.strip_suffix(words).is_some_and(|rest| rest.is_empty() || rest.ends_with(['.', '-']))
}

/// How a value must relate to an operand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Relation {
    Equal,
    NotEqual,
    AtMost,
    AtLeast,
    Less,
    Greater,
}

impl Relation {
    /// The relations by their operators. `<=` comes before `<`, so that `split` finds the longest
    /// match.
    pub const SIGNS: [(&'static str, Relation); 6] = [
        ("=", Relation::Equal),
        ("!=", Relation::NotEqual),
        ("<=", Relation::AtMost),
        (">=", Relation::AtLeast),
        ("<", Relation::Less),
        (">", Relation::Greater),
    ];

    /// The relation with which a text begins, and the rest of the text.
    pub(crate) fn split(text: &str) -> Option<(Relation, &str)> {
        Relation::SIGNS
            .iter()
            .find_map(|(sign, relation)| Some((*relation, text.strip_prefix(sign)?)))
    }

    /// Whether the relation holds, given how the value compares with the operand.
    pub fn admits(self, ordering: Ordering) -> bool {
        match self {
            Relation::Equal => ordering.is_eq(),
            Relation::NotEqual => ordering.is_ne(),
            Relation::AtMost => ordering.is_le(),
            Relation::AtLeast => ordering.is_ge(),
            Relation::Less => ordering.is_lt(),
            Relation::Greater => ordering.is_gt(),
        }
    }

    /// Whether the relation is an ordering, which applies only to numbers.
    pub fn is_order(self) -> bool {
        !matches!(self, Relation::Equal | Relation::NotEqual)
    }
}

/// A comparison of a field or a metric, as in `db-size<1MB`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Comparison {
    /// The end of a field's path, or a selector of series.
    pub subject: String,
    /// How the subject must relate to the operand.
    pub relation: Relation,
    /// The operand as it was written.
    pub operand: String,
}

/// Reads a whole number, a size such as `2GB`, or whole seconds such as `10s`.
pub fn integer(text: &str) -> Option<i128> {
    let seconds =
        || duration(text).filter(|time| time.subsec_nanos() == 0).map(|time| time.as_secs());
    text.parse().ok().or_else(|| size(text).or_else(seconds).map(i128::from))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_named_by_their_last_words_in_any_spelling() {
        let names = ["dbSizeQuota", "header.raft_term", "members.0.peerURLs", "grantedTTL", "ID"];
        let kebab =
            ["db-size-quota", "header.raft-term", "members.0.peer-urls", "granted-ttl", "id"];
        assert_eq!(names.map(kebab_case), kebab);
        assert!(ends_with_words("db-size-quota", "quota"));
        assert!(ends_with_words("header.raft-term", "raft-term"));
        assert!(!ends_with_words("db-size-quota", "uota"));
    }
}
