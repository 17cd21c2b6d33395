//! Subjects: combinations of features that a seed focuses on. Independent draws rarely hit a bug
//! that needs four features at once. A profile fixes such a combination; the rest is drawn as
//! usual.
//!
//! Subjects use the scenario language with extensions: `{a|b}` picks one alternative and may be
//! nested, and a line that begins with `? ` is included in half of the seeds. One that begins with
//! `20x ` is drawn that often. `{members}` expands to all member names, and a line with `{each}` is
//! repeated per member. Workloads, nemeses and options replace drawn ones of the same name. All
//! other statements run after the faults, before the final recovery.

mod operations;
mod short;
mod table;

use std::time::Duration;

use detsim_kernel::seed::{Draw, Streams};
use detsim_language::ast::{Flag, Named, Statement};
use detsim_language::capability::Capability;

use super::{Scale, read};

/// The profiles of long runs, and those of short ones.
pub(super) const LONG_PROFILES: &[&[SwarmProfile]] = &[table::PROFILES, operations::PROFILES];
pub(super) const SHORT_PROFILES: &[&[SwarmProfile]] = &[short::PROFILES];

/// Default values for a profile's fields.
const PLAIN: SwarmProfile =
    SwarmProfile { name: "", goal: "", turns: 1, sizes: &[], without: &[], flags: "", lines: &[] };

/// Waits until a healed cluster may be changed: its members have been connected for five seconds,
/// and its leader is not so new that raft would drop the change.
const STEADY: &str = "wait 5s\nexpect leader within=60s\nwait 1s";

/// Nemeses that may leave fewer members behind than a cluster began with.
const LOSSES: &[&str] = LOSSES_WITHOUT_SYNCS.split_at(1).1;

/// The same for members that never sync, which a power loss is one more of.
const LOSSES_WITHOUT_SYNCS: &[&str] = &[
    "power-loss",
    "membership",
    "rot",
    "damaged-files",
    "lies",
    "roll-back",
    "lost-files",
    "read-only",
    // Unsynced data is lost in a later power loss.
    "sync-error",
];

/// A combination of features for a seed to focus on.
#[derive(Debug)]
pub struct SwarmProfile {
    /// Its name in a seed's feature list.
    pub name: &'static str,
    /// The goal that it exists for.
    pub goal: &'static str,
    /// How many seeds it gets in each rotation.
    turns: usize,
    /// The allowed cluster sizes; empty for any.
    pub sizes: &'static [usize],
    /// Incompatible nemeses.
    pub without: &'static [&'static str],
    /// Flags of all members.
    flags: &'static str,
    lines: &'static [&'static str],
}

/// A profile expanded for one seed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ProfileLines {
    /// Options; later ones override earlier ones.
    pub options: Vec<Statement>,
    /// What the world must have, beyond what the statements show.
    pub needs: Vec<Capability>,
    /// Flags of all members.
    pub flags: Vec<Flag>,
    /// The workloads.
    pub workloads: Vec<Named>,
    /// The nemeses.
    pub nemeses: Vec<Named>,
    /// The duration of the fault phase, if not the default.
    pub faults: Option<Duration>,
    /// Statements that run after the fault phase.
    pub acts: Vec<Statement>,
}

/// A seed's profile, if any. Subjects rotate, so about a hundred consecutive seeds cover all.
pub fn of(seed: u64, scale: &Scale) -> Option<&'static SwarmProfile> {
    let most = scale.profiles().map(|profile| profile.turns).max().unwrap_or(0);
    let rounds = (0..most).flat_map(|round| scale.profiles().filter(move |it| it.turns > round));
    let turns: Vec<&SwarmProfile> = rounds.collect();
    turns.get((seed % (turns.len() + scale.free) as u64) as usize).copied()
}

impl SwarmProfile {
    /// Expands the profile for a cluster of these members.
    pub fn expand(&self, members: &[String], streams: &Streams) -> ProfileLines {
        let mut stream = streams.stream(&format!("swarm/subject/{}", self.name));
        let mut text =
            format!("cluster {} {}\n", members.join(" "), choose(self.flags, &mut stream));
        for line in self.lines.iter().flat_map(|line| repeated(line)) {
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
        let mut given = ProfileLines::default();
        read(&text).for_each(|statement| given.add(statement));
        given
    }
}

impl ProfileLines {
    fn add(&mut self, statement: Statement) {
        match statement {
            // After the first action, all statements keep their position.
            _ if !self.acts.is_empty() => self.acts.push(statement),
            Statement::Needs(needs) => self.needs.extend(needs),
            Statement::Option(_) => self.options.push(statement),
            Statement::Cluster { flags, .. } => self.flags = flags,
            Statement::Workload(named) => self.workloads.push(named),
            Statement::Nemesis(named) => self.nemeses.push(named),
            Statement::Run(time) => self.faults = Some(time),
            other => self.acts.push(other),
        }
    }
}

/// A line as often as it says, without its count.
fn repeated(line: &str) -> impl Iterator<Item = &str> {
    let counted = line.split_once("x ").and_then(|(count, rest)| Some((rest, count.parse().ok()?)));
    let (line, count) = counted.unwrap_or((line, 1));
    std::iter::repeat_n(line, count)
}

/// Replaces each `{a|b}` with one alternative, recursively.
fn choose(text: &str, stream: &mut impl Draw) -> String {
    let Some((before, choices, after)) = first_choice(text) else { return text.to_owned() };
    let chosen = match choices.as_slice() {
        // A placeholder such as `{members}`, which the caller expands.
        [name] => format!("{{{name}}}"),
        choices => choose(stream.pick::<&str>(choices), stream),
    };
    format!("{before}{chosen}{}", choose(after, stream))
}

/// Splits at the first `{a|b}`: the text before it, its alternatives, and the rest.
fn first_choice(text: &str) -> Option<(&str, Vec<&str>, &str)> {
    let (before, rest) = text.split_once('{')?;
    let (mut choices, mut from, mut depth) = (Vec::new(), 0, 0);
    for (at, letter) in rest.char_indices() {
        match letter {
            '{' => depth += 1,
            '}' if depth > 0 => depth -= 1,
            // A `|` after a space denotes a link, not an alternative.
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
