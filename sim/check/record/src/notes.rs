//! The things that a run has not checked or not tested. Code decides by the reason or the kind. The
//! text is the evidence, and is only shown.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Something that a run has not checked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unchecked {
    /// Why it was not checked.
    pub reason: Reason,
    /// What was not checked, with the details of the reason.
    pub text: String,
}

/// Why something was not checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reason {
    /// The scenario does not ask for the check.
    NotAsked,
    /// The run ended early, or never came into the situation that the rule is about.
    NotReached,
    /// The world does not record what the rule needs, such as the Raft log.
    NotRecorded,
    /// Requests or responses could not be decoded.
    NotDecoded,
    /// A setting of a server could not be read.
    NotRead,
    /// etcd promises nothing in this situation, or detsim has no model of it.
    NotSpecified,
    /// The record allows both a right and a wrong explanation.
    Undecidable,
    /// The file is from a version that stored no reasons.
    Unstated,
}

impl Unchecked {
    /// Says that `text` was not checked.
    pub fn new(reason: Reason, text: impl Into<String>) -> Unchecked {
        Unchecked { reason, text: text.into() }
    }
}

impl fmt::Display for Unchecked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// A way in which a run has tested less than its scenario says.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Omission {
    /// The kind, by whose name a user can accept the omission.
    pub kind: OmissionKind,
    /// What happened, as a clause, with the remedy if there is one.
    pub text: String,
}

/// The kinds of omissions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OmissionKind {
    /// A statement had no effect, or an expectation could not have failed.
    NoEffect,
    /// A `run` had lost its workloads, or a workload got far less done than it was asked to.
    NoLoad,
    /// `converge` has not covered a running member.
    LeftOut,
    /// An application did nothing, was stopped before it had finished, or has run a command that
    /// is not simulated.
    IdleApp,
    /// A server has ignored the environment variable with this name.
    Variable(String),
    /// The scenario stands for files that detsim has not fully understood, or cannot simulate.
    Doubt,
    /// The scenario writes a key that a workload may change too. This leaves the run decided.
    SharedKey,
    /// The file is from a version that stored no kinds. This leaves the run decided.
    Unstated,
}

impl OmissionKind {
    /// The kinds that have a fixed name.
    pub const NAMED: [OmissionKind; 6] = {
        use OmissionKind::*;
        [NoEffect, NoLoad, LeftOut, IdleApp, Doubt, SharedKey]
    };
    /// `variable=NAME` accepts an ignored variable.
    pub const VARIABLE: &str = "variable";

    /// The word that accepts this kind, in `--accept` and `option accept=`.
    pub fn name(&self) -> String {
        let name = match self {
            OmissionKind::NoEffect => "no-effect",
            OmissionKind::NoLoad => "no-load",
            OmissionKind::LeftOut => "left-out",
            OmissionKind::IdleApp => "idle-app",
            OmissionKind::Doubt => "doubt",
            OmissionKind::SharedKey => "shared-key",
            OmissionKind::Unstated => "unstated",
            OmissionKind::Variable(name) => return format!("{}={name}", OmissionKind::VARIABLE),
        };
        name.to_owned()
    }
}
