//! What seeds are about. A defect that shows only where four features meet is met by hardly any
//! seed that draws each of them alone; a subject brings what belongs together, and everything else
//! is drawn as ever.
//!
//! A subject is written in the language of scenarios, with two things more: `{a|b}` is one of both,
//! within which there may be others, and a line that begins with `? ` is in half of all seeds.
//! `{members}` are the names of all members, and a line with `{each}` stands once for each.
//! Workloads, nemeses and options replace those that a seed drew by the same name. What else a
//! subject says comes after the faults, before the cluster has to recover for the last time.

mod table;

use std::time::Duration;

pub use self::table::SUBJECTS;
use super::read;
use crate::language::ast::{Flag, Named, Statement};
use crate::seed::{Draw, Streams};

/// So many seeds have no subject while each of the others has its turns.
const FREE: usize = 11;

/// What a seed may be about.
pub struct Subject {
    /// Its name among what a seed drew.
    pub name: &'static str,
    /// How often its turn comes while that of others comes once.
    turns: usize,
    /// How many members it is for; any number where none is named.
    pub sizes: &'static [usize],
    /// Nemeses that do not go with it.
    pub without: &'static [&'static str],
    /// Flags of all members.
    flags: &'static str,
    lines: &'static [&'static str],
}

/// What a subject says, for one seed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SubjectLines {
    /// Options; what is said last counts.
    pub options: Vec<Statement>,
    /// Flags of all members.
    pub flags: Vec<Flag>,
    /// What clients do.
    pub workloads: Vec<Named>,
    /// What breaks.
    pub nemeses: Vec<Named>,
    /// How long faults last, where that is another time than usual.
    pub faults: Option<Duration>,
    /// What happens behind the faults.
    pub acts: Vec<Statement>,
}

/// The subject of a seed, if it has one. They take turns: a few dozen seeds that follow each other
/// are about all of them.
pub fn of(seed: u64) -> Option<&'static Subject> {
    let most = SUBJECTS.iter().map(|subject| subject.turns).max().unwrap_or(0);
    let rounds = (0..most).flat_map(|round| SUBJECTS.iter().filter(move |it| it.turns > round));
    let turns: Vec<&Subject> = rounds.collect();
    turns.get((seed % (turns.len() + FREE) as u64) as usize).copied()
}

impl Subject {
    /// What it says of a cluster of these members.
    pub fn said(&self, members: &[String], streams: &Streams) -> SubjectLines {
        let mut stream = streams.stream(&format!("swarm/subject/{}", self.name));
        let mut text =
            format!("cluster {} {}\n", members.join(" "), choose(self.flags, &mut stream));
        for line in self.lines {
            let is_there = stream.below(2) == 0;
            let chosen = choose(line.strip_prefix("? ").unwrap_or(line), &mut stream);
            if line.starts_with("? ") && !is_there {
                continue;
            }
            let chosen = chosen.replace("{members}", &members.join(" "));
            match chosen.contains("{each}") {
                true => {
                    members.iter().for_each(|it| text += &(chosen.replace("{each}", it) + "\n"))
                }
                false => text += &(chosen + "\n"),
            }
        }
        let mut said = SubjectLines::default();
        read(&text).for_each(|statement| said.add(statement));
        said
    }
}

impl SubjectLines {
    fn add(&mut self, statement: Statement) {
        match statement {
            // What comes later stays where it is.
            _ if !self.acts.is_empty() => self.acts.push(statement),
            Statement::Option(_) => self.options.push(statement),
            Statement::Cluster { flags, .. } => self.flags = flags,
            Statement::Workload(named) => self.workloads.push(named),
            Statement::Nemesis(named) => self.nemeses.push(named),
            Statement::Run(time) => self.faults = Some(time),
            other => self.acts.push(other),
        }
    }
}

/// The text with one alternative of each `{a|b}`, which may hold others.
fn choose(text: &str, stream: &mut impl Draw) -> String {
    let Some((before, choices, after)) = first_choice(text) else { return text.to_owned() };
    let chosen = match choices.as_slice() {
        // A name, for whoever knows the members.
        [name] => format!("{{{name}}}"),
        choices => choose(stream.pick::<&str>(choices), stream),
    };
    format!("{before}{chosen}{}", choose(after, stream))
}

/// What stands before the first `{a|b}`, its alternatives, and the rest.
fn first_choice(text: &str) -> Option<(&str, Vec<&str>, &str)> {
    let (before, rest) = text.split_once('{')?;
    let (mut choices, mut from, mut depth) = (Vec::new(), 0, 0);
    for (at, letter) in rest.char_indices() {
        match letter {
            '{' => depth += 1,
            '}' if depth > 0 => depth -= 1,
            // Between spaces it stands for a link.
            '|' if depth == 0 && !rest[..at].ends_with(' ') => {
                choices.push(&rest[from..at]);
                from = at + 1;
            }
            '}' => {
                choices.push(&rest[from..at]);
                return Some((before, choices, &rest[at + 1..]));
            }
            _ => {}
        }
    }
    None
}
