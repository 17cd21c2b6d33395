//! Computes the capabilities that a script needs. A world can thus skip a script that it cannot
//! run before any member starts.

use crate::ast::{Named, Statement};
use crate::capability::Capability;
use crate::statements::script::STATEMENT;
use crate::value::Entry;
use crate::{Script, Vocabulary};

/// A capability, and the statement that needs it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Need<'a> {
    /// The capability that the world must have.
    pub capability: Capability,
    /// The statement's line, from 1.
    pub line: u32,
    /// The statement.
    pub statement: &'a Statement,
}

/// All needs of a script, in its order.
pub fn needs(script: &Script, vocabulary: Vocabulary) -> impl Iterator<Item = Need<'_>> {
    script.numbered_statements().flat_map(move |(line, statement)| {
        let needed = statement_needs(statement, vocabulary).into_iter();
        needed.map(move |capability| Need { capability, line, statement })
    })
}

/// The capabilities that one statement needs.
pub fn statement_needs(statement: &Statement, vocabulary: Vocabulary) -> Vec<Capability> {
    let declared = |entries: &[Entry], named: &Named| {
        let entry = entries.iter().find(|entry| entry.name == named.kind);
        entry.map_or_else(Vec::new, |entry| entry.needs.to_vec())
    };
    let mut needed = match statement {
        Statement::Nemesis(nemesis) => declared(vocabulary.nemeses, nemesis),
        Statement::Workload(workload) => declared(vocabulary.workloads, workload),
        _ => Vec::new(),
    };
    needed.extend((STATEMENT.needs)(statement));
    needed
}
