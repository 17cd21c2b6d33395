//! Removes from a generated scenario what its world or its servers do not support, such as a fault
//! or a flag. Otherwise the run would be skipped.

use std::time::Duration;

use detsim_harness::run::{Options, VOCABULARY, nemesis};
use detsim_harness::workload::mixed::avoid::{ANCHOR, EMPTY_STORE};
use detsim_judge::defects::Workaround;
use detsim_language::ast::{Flag, Named, Operation, Request, Statement};
use detsim_language::capability::Capability;
use detsim_language::fault::CrashTrigger;
use detsim_language::value::{Entry, Settings, Value};
use detsim_language::{CRASH_TRIGGERS, flags, statement_needs};

use super::profiles::ProfileLines;
use super::{SPARE, Swarm};

/// The options that say how simulated members are built.
pub(super) const OF_MEMBERS: [&str; 8] = [
    "production",
    "mmap",
    "stored-values",
    "small-steps",
    "wire",
    "wal-segment",
    "follower-reads",
    "read-rounds",
];

/// What makes members compare hashes that they compute on demand.
const CORRUPTION_CHECKS: [&str; 2] = ["corrupt-check-time", "InitialCorruptCheck"];

/// Where drawn nemeses act.
pub(super) struct Stage<'a> {
    /// The number of members.
    pub members: usize,
    /// Their flags.
    pub flags: &'a [Flag],
    /// How long each phase of faults lasts.
    pub phase: Duration,
}

impl Swarm {
    fn has(&self, capability: Capability) -> bool {
        self.capabilities.has(capability)
    }

    /// Whether an option of the run means anything in the world.
    pub(super) fn has_option(&self, name: &str) -> bool {
        self.has(Capability::Internals) || !OF_MEMBERS.contains(&name)
    }

    /// Whether the servers take a flag, and the checkers can allow for it. They learn of a
    /// compaction that no client asked for only from the members' internals.
    pub(super) fn has_flag(&self, flag: &Flag) -> bool {
        let compacts = flag.name == "auto-compaction-retention" && flag.choices != ["0"];
        (self.takes)(flag) && (!compacts || self.has(Capability::Internals))
    }

    /// Whether the world can run a workload or nemesis.
    pub(super) fn can(&self, entry: &Entry) -> bool {
        entry.needs.iter().all(|need| self.has(*need))
    }

    /// What remains of a profile; nothing if its scripted lines, which depend on each other and on
    /// its flags, are impossible.
    pub(super) fn fit_profile(&self, mut given: ProfileLines) -> Option<ProfileLines> {
        let count = given.flags.len();
        given.flags.retain(|flag| self.has_flag(flag));
        given.workloads = given.workloads.into_iter().map(|it| self.fit_workload(it)).collect();
        given.nemeses = given.nemeses.into_iter().filter_map(|it| self.fit_nemesis(it)).collect();
        given.options = given.options.into_iter().filter_map(|it| self.fit(it)).collect();
        given.acts = given.acts.into_iter().filter_map(|it| self.fit(it)).collect();
        let needs = given.acts.iter().flat_map(|it| statement_needs(it, VOCABULARY));
        let mut needs = needs.chain(given.needs.iter().copied());
        let has_flags = given.acts.is_empty() || given.flags.len() == count;
        (has_flags && needs.all(|need| self.has(need))).then_some(given)
    }

    /// A statement without the settings that the world lacks; nothing if that leaves no sense.
    pub(super) fn fit(&self, statement: Statement) -> Option<Statement> {
        match statement {
            Statement::Option(Settings(mut options)) => {
                options.retain(|(name, _)| self.has_option(name));
                (!options.is_empty()).then_some(Statement::Option(Settings(options)))
            }
            Statement::Workload(workload) => Some(Statement::Workload(self.fit_workload(workload))),
            Statement::Nemesis(nemesis) => self.fit_nemesis(nemesis).map(Statement::Nemesis),
            other => Some(other),
        }
    }

    /// Puts a key that stays, if the servers hash an empty store wrongly and anything will compare
    /// hashes. `converge` does so only after it has put a key of its own.
    pub(super) fn anchor(&self, flags: &[String], nemeses: &[Named]) -> Option<Statement> {
        let reproduced = || self.reproduce.iter().flat_map(|names| names.split(','));
        let is_avoided = self.defects.iter().any(|defect| {
            defect.workaround == Some(Workaround::Avoid(EMPTY_STORE))
                && !reproduced().any(|name| [defect.name, Options::ALL].contains(&name))
        });
        let checks = |flag: &String| CORRUPTION_CHECKS.iter().any(|it| flag.contains(it));
        let compares = flags.iter().any(checks) || nemeses.iter().any(|it| it.kind == "calls");
        let (key, value) = (ANCHOR.to_owned(), "stays".to_owned());
        let request = Request::Put { key, value, size: 0, lease: 0, prev_kv: false };
        let put = Operation { request, via: None, timeout: None, expect: Vec::new() };
        (is_avoided && compares).then_some(Statement::Operation(put))
    }

    pub(super) fn fit_workload(&self, mut workload: Named) -> Named {
        if !self.has(Capability::RangeStream) {
            workload.settings.0.retain(|(name, _)| name != "streams");
        }
        // Only the members' internals show for whom a service has written.
        if !self.has(Capability::Internals) {
            workload.settings.0.retain(|(name, _)| name != "service");
        }
        workload
    }

    /// A nemesis that strikes in a phase of faults in this cluster, if there is such a variant.
    pub(super) fn fit_stage(&self, nemesis: Named, stage: &Stage) -> Option<Named> {
        let mut nemesis =
            nemesis::feasible(self.fit_nemesis(nemesis)?, stage.members, SPARE, stage.flags)?;
        let entry = VOCABULARY.nemeses.iter().find(|it| it.name == nemesis.kind)?;
        let (low, high) = nemesis.settings.with_defaults(entry.parameters).span("every")?;
        if high > stage.phase {
            let share = |time: Duration| {
                Duration::from_millis(
                    (time.as_millis() * stage.phase.as_millis() / high.as_millis() / 2) as u64,
                )
            };
            nemesis.settings.0.retain(|(name, _)| name != "every");
            nemesis.settings.0.push(("every".to_owned(), Value::Span(share(low), share(high))));
        }
        Some(nemesis)
    }

    /// A nemesis with only the choices that are possible. A power loss becomes a kill.
    pub(super) fn fit_nemesis(&self, mut nemesis: Named) -> Option<Named> {
        if nemesis.kind == "power-loss" && !self.has(Capability::PowerLoss) {
            "kill".clone_into(&mut nemesis.kind);
            nemesis.settings.0.retain(|(name, _)| name != "busy");
        }
        // A user's profile may name a nemesis that the user's program has registered.
        let Some(entry) = VOCABULARY.nemeses.iter().find(|it| it.name == nemesis.kind) else {
            return Some(nemesis);
        };
        let all = nemesis.settings.clone().with_defaults(entry.parameters);
        for (name, value) in all.0 {
            let Value::Words(mut words) = value else { continue };
            let count = words.len();
            words.retain(|word| self.can_choose(&name, word));
            if words.is_empty() {
                return None;
            } else if words.len() < count {
                nemesis.settings.0.retain(|(other, _)| *other != name);
                nemesis.settings.0.push((name, Value::Words(words)));
            }
        }
        self.can(entry).then_some(nemesis)
    }

    /// Whether a nemesis may draw this word for a parameter.
    fn can_choose(&self, parameter: &str, word: &str) -> bool {
        let is_message = |(name, trigger): &(&str, CrashTrigger)| {
            *name == word && matches!(trigger, CrashTrigger::Send(_))
        };
        match parameter {
            "at" => self.has(Capability::MessageClasses) || !CRASH_TRIGGERS.iter().any(is_message),
            "flags" => !flags::is_flag(word) || self.has_flag(&Flag::new(word, "1")),
            _ => true,
        }
    }
}
