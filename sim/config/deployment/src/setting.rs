//! One setting of a member (a flag, a variable, or a key of the configuration file), the origin of
//! its value, and whether a patch may turn it on.

use detsim_settings::flag_of_key;

use crate::Place;

/// The flags that only tune a member. See [`is_tuning`].
const TUNING: [&str; 6] = [
    "election-timeout",
    "feature-gates",
    "heartbeat-interval",
    "log-level",
    "quota-backend-bytes",
    "snapshot-count",
];

/// What an operator must know before turning on a setting that has had no effect so far.
pub const CAUTION: &str = "The cluster has run without these settings, so check each before you \
    let it take effect. For example, another data-dir or force-new-cluster can lose data, and \
    other URLs or certificates can cut a member off.";

/// Whether a patch may turn on a setting of this flag that has had no effect so far.
///
/// A cluster that has run without a setting may depend on its absence. The flag could move the
/// data, change a member's identity or addresses, lock clients out, delete history, or give up
/// durability. So every flag that is not known to be harmless is left to the operator. The value is
/// not examined here: the patched files are rehearsed.
pub fn is_tuning(flag: &str) -> bool {
    TUNING.contains(&flag)
}

/// How a setting is given.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// On the command line.
    Flag,
    /// In the environment.
    Variable,
    /// In the configuration file.
    Key,
}

impl Source {
    /// The name under which this source sets a flag, such as `ETCD_DATA_DIR` for `data-dir`.
    pub fn name_of(self, flag: &str) -> String {
        match self {
            Source::Variable => format!("ETCD_{}", flag.to_uppercase().replace('-', "_")),
            Source::Flag | Source::Key => flag.to_owned(),
        }
    }
}

/// How the value of a setting is known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The value was read at this place.
    Read(Place),
    /// The value follows from other settings, or from another member's file.
    Derived,
    /// The value is a guess.
    Assumed,
    /// No file sets the value, so etcd's default applies.
    Default,
}

/// A setting as the operator wrote it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Setting {
    /// The file and line of the setting.
    pub place: Place,
    /// Whether the setting is a flag, a variable or a key.
    pub source: Source,
    /// The name without leading dashes, such as `data-dir`, `ETCD_DATA_DIR` or
    /// `peer-transport-security.key-file`.
    pub name: String,
    /// The value, without quotes.
    pub value: String,
}

impl Setting {
    pub(crate) fn flag_at(place: Place, name: &str, value: &str) -> Setting {
        Setting { place, source: Source::Flag, name: name.to_owned(), value: value.to_owned() }
    }

    pub(crate) fn variable(place: Place, name: &str, value: &str) -> Setting {
        Setting { place, source: Source::Variable, name: name.to_owned(), value: value.to_owned() }
    }

    /// The name of the corresponding flag. It need not be a flag that etcd knows.
    pub fn flag(&self) -> String {
        match self.source {
            Source::Flag => self.name.clone(),
            Source::Key => flag_of_key(&self.name),
            Source::Variable => {
                self.name.trim_start_matches("ETCD_").to_ascii_lowercase().replace('_', "-")
            }
        }
    }

    /// The setting's name as the operator wrote it, with dashes if it is a flag.
    pub fn spelled(&self) -> String {
        format!("{}{}", if self.source == Source::Flag { "--" } else { "" }, self.name)
    }
}
