//! Storage version migration, one minor version at a time (contract-cluster.md, section 6.8). Since
//! 3.5, the only difference is the version row itself, which 3.5 does not write.

use super::meta::storage_version;
use crate::storage::database::BucketChange;
use crate::version::Version;

/// The implied version of a database that stores a term but no storage version.
pub const UNWRITTEN_VERSION: Version = Version::new(3, 5, 0);

/// The migration steps within one major version, each with its resulting version. There is one
/// step for each minor version in between, and the major version of `to` is ignored.
pub fn migration(from: &Version, to: &Version) -> Vec<(Version, BucketChange)> {
    let minors: Vec<i64> = if from.minor <= to.minor {
        (from.minor + 1..=to.minor).collect()
    } else {
        (to.minor..from.minor).rev().collect()
    };
    let step = |minor| {
        let version = Version::new(from.major, minor, 0);
        let change = storage_version((version > UNWRITTEN_VERSION).then_some(&version));
        (version, change)
    };
    minors.into_iter().map(step).collect()
}

/// The error message if the log has entries too new for a downgrade to `target`. `log_version`
/// is the oldest version that can read all entries, if they need a particular one.
pub fn downgrade_refusal(target: &Version, log_version: Option<Version>) -> Option<String> {
    let required = log_version.filter(|required| target < required)?;
    Some(format!(
        "cannot downgrade storage, WAL contains newer entries, as the target version ({target}) is \
         lower than the version ({required}) detected from WAL logs"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(from: i64, to: i64, expected: &[(&str, Option<&str>)]) {
        let version = |minor| Version::new(3, minor, 0);
        let steps = migration(&version(from), &version(to));
        let text = |change: BucketChange| {
            change.value.map(|value| String::from_utf8_lossy(&value).into_owned())
        };
        let found: Vec<(String, Option<String>)> = steps
            .into_iter()
            .map(|(version, change)| (version.to_string(), text(change)))
            .collect();
        let owned = |(version, value): &(&str, Option<&str>)| {
            ((*version).to_owned(), value.map(str::to_owned))
        };
        assert_eq!(found, expected.iter().map(owned).collect::<Vec<_>>());
    }

    #[test]
    fn a_migration_goes_through_every_minor_version_and_3_5_writes_none() {
        check(5, 6, &[("3.6.0", Some("3.6.0"))]);
        check(5, 7, &[("3.6.0", Some("3.6.0")), ("3.7.0", Some("3.7.0"))]);
        check(7, 5, &[("3.6.0", Some("3.6.0")), ("3.5.0", None)]);
        check(6, 6, &[]);
    }
}
