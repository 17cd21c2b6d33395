//! What reading a configuration finds besides its settings: guesses, mistakes, and their remedies.

use std::fmt;

use detsim_record::Located;

use crate::{Place, Setting};

/// The part of a cluster's life that a guess or a mistake concerns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    /// Any setting may be another.
    Everything,
    /// Whether the cluster comes up.
    #[default]
    FirstStart,
    /// What happens whenever a member is started.
    Starts,
    /// What a member does that has no data.
    EmptyDisk,
    /// The same, and whether the cluster comes up.
    Bootstrap,
    /// The names and dates in certificates.
    Certificates,
    /// How clients reach members.
    Clients,
    /// When the kubelet restarts a member.
    Probes,
    /// What an operator's script finds on a host.
    Scripts,
    /// Which settings there are, beyond those that etcd logs.
    Settings,
    /// Whether a member's data outlasts a restart. No step hangs on it: the operator must check.
    Storage,
    /// What else the sandbox lacks of a real host. No step hangs on that either.
    Host,
}

/// Something that the files do not tell, and that a verdict can hang on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Guess {
    /// What it concerns.
    pub topic: Topic,
    /// What is not known, as a sentence that begins with its place.
    pub what: Located,
    /// What would settle it, as a sentence.
    pub settled_by: String,
    /// The values of the settings that it names, if `what` leaves them out.
    pub values: String,
}

impl Guess {
    /// A guess that names no settings.
    pub fn new(topic: Topic, what: impl Into<Located>, settled_by: &str) -> Guess {
        Guess { topic, what: what.into(), settled_by: settled_by.to_owned(), values: String::new() }
    }

    /// Whether two guesses differ at most in their place.
    pub fn is_like(&self, other: &Guess) -> bool {
        self.what.text == other.what.text && self.values == other.values
    }
}

/// A mistake in a configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    /// Where it is.
    pub place: Place,
    /// What is wrong, in sentences.
    pub what: String,
    /// A real cluster fails with it, even if the one in the sandbox does not.
    pub is_fatal: bool,
    /// What it concerns.
    pub topic: Topic,
    /// What fixes it.
    pub remedy: Remedy,
}

/// A change to make.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Remedy {
    /// What to do, as one imperative sentence.
    pub title: String,
    /// The same as changes of the files, as far as it is one.
    pub edits: Vec<Edit>,
    /// What an operator must do besides, in order.
    pub procedure: Vec<Located>,
}

/// A change of a configuration.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)]
pub enum Edit {
    /// Gives a flag of the member with this name a value. An empty one removes the flag.
    Set { member: String, flag: String, value: String },
    /// Removes one flag, variable or key.
    Remove(Setting),
    /// Replaces the first `old` from a line on.
    Replace { place: Place, old: String, new: String },
    /// Adds a line before another, with the same indentation. In YAML it is a key beside `beside`.
    Insert { place: Place, beside: &'static str, line: String },
    /// Puts the data on a disk that lasts, which only the operator can choose.
    KeepData,
}

impl Remedy {
    /// One that consists of these edits.
    pub fn new(title: impl Into<String>, edits: impl IntoIterator<Item = Edit>) -> Remedy {
        Remedy { title: title.into(), edits: edits.into_iter().collect(), procedure: Vec::new() }
    }

    /// The same with one more thing to do.
    #[must_use]
    pub fn then(mut self, sentence: impl Into<Located>) -> Remedy {
        self.procedure.push(sentence.into());
        self
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.place, self.what)
    }
}

impl Place {
    pub(crate) fn warn(&self, what: impl Into<String>, remedy: Remedy) -> Problem {
        Problem { place: self.clone(), what: what.into(), remedy, ..Problem::default() }
    }

    pub(crate) fn reject(&self, what: impl Into<String>, remedy: Remedy) -> Problem {
        Problem { is_fatal: true, ..self.warn(what, remedy) }
    }

    pub(crate) fn guess(&self, topic: Topic, what: &str, settled_by: &str) -> Guess {
        Guess::new(topic, self.locate(what), settled_by)
    }

    /// Attaches this place to some sentences.
    pub fn locate(&self, text: impl Into<String>) -> Located {
        Located { file: self.file.clone(), line: self.line, text: text.into() }
    }

    /// The edit that replaces the first `old` from this line on.
    pub fn replace(&self, old: &str, new: &str) -> Edit {
        Edit::Replace { place: self.clone(), old: old.to_owned(), new: new.to_owned() }
    }

    /// The edit that adds a line before this one, which has the key `beside`.
    pub fn insert(&self, beside: &'static str, line: &str) -> Edit {
        Edit::Insert { place: self.clone(), beside, line: line.to_owned() }
    }
}
