//! A flag, a variable or a key, and how it is known.

use detsim_settings::flag_of_key;

use crate::Place;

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
    /// The name that a flag has in it.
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
    /// It is written here.
    Read(Place),
    /// It follows from other settings, or from another member's file.
    Derived,
    /// It is a guess.
    Assumed,
    /// No file sets it, so it is etcd's default.
    Default,
}

/// A setting as the operator wrote it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Setting {
    /// Where it was written.
    pub place: Place,
    /// How.
    pub source: Source,
    /// Its name, without dashes: `data-dir`, `ETCD_DATA_DIR`, `peer-transport-security.key-file`.
    pub name: String,
    /// Its value.
    pub value: String,
}

impl Setting {
    pub(crate) fn flag_at(place: Place, name: &str, value: &str) -> Setting {
        Setting { place, source: Source::Flag, name: name.to_owned(), value: value.to_owned() }
    }

    pub(crate) fn variable(place: Place, name: &str, value: &str) -> Setting {
        Setting { place, source: Source::Variable, name: name.to_owned(), value: value.to_owned() }
    }

    /// The flag that it stands for, if etcd knows it.
    pub fn flag(&self) -> String {
        match self.source {
            Source::Flag => self.name.clone(),
            Source::Key => flag_of_key(&self.name),
            Source::Variable => {
                self.name.trim_start_matches("ETCD_").to_ascii_lowercase().replace('_', "-")
            }
        }
    }

    /// Its name as the operator wrote it.
    pub fn spelled(&self) -> String {
        format!("{}{}", if self.source == Source::Flag { "--" } else { "" }, self.name)
    }
}
