//! What a world needs to know of a user's applications before it can generate scenarios for them.

use detsim::language::apps::split;
use detsim::language::ast::Statement;
use detsim::swarm::apps::{AppSwarm, Baseline};
use detsim::swarm::profiles::SwarmProfile;
use detsim::swarm::{Drawn, Swarm};
use detsim::world::Program;

use super::Choice;
use crate::Usage;
use crate::job::run_in;
use crate::library::{Loaded, registry};

impl Choice {
    /// What a profile's applications do without faults; `None` if it has none. The first call for a
    /// profile runs them.
    pub fn baseline<'a>(&self, swarm: &Swarm, profile: &'a SwarmProfile) -> Option<&'a Baseline> {
        let apps = AppSwarm { swarm, profile, vocabulary: registry().vocabulary() };
        Some(profile.baseline.as_ref()?.get_or_init(|| {
            apps.learn(|script, seed| run_in(self, &Loaded::generated(script.clone()), seed))
        }))
    }

    /// Generates the scenario of a seed around a profile.
    pub fn draw_around(&self, swarm: &Swarm, profile: &SwarmProfile, seed: u64) -> Drawn {
        match self.baseline(swarm, profile) {
            Some(baseline) => AppSwarm { swarm, profile, vocabulary: registry().vocabulary() }
                .draw(baseline, seed),
            None => swarm.draw_around(profile, seed),
        }
    }

    /// Looks for the programs and files of a scenario's applications. Sidecars are left to their
    /// run, in which their hosts have more programs.
    ///
    /// # Errors
    ///
    /// If one is missing.
    pub fn require_programs(&self, scenario: &Loaded) -> Result<(), Usage> {
        for (line, statement) in scenario.script.statements() {
            let Statement::App { settings, .. } = statement else { continue };
            let Some((_, mut words)) = settings.text("cmd").and_then(split) else { continue };
            let files = settings
                .text("files")
                .unwrap_or_default()
                .split_terminator(',')
                .map(str::to_owned)
                .collect();
            let program = Program { name: words.remove(0), files, ..Program::default() };
            if !settings.has("on") && !program.name.contains("${") {
                // A profile may stand for options, and then has no lines that the user could see.
                let place =
                    if scenario.is_profile() { String::new() } else { format!(", line {line}") };
                self.inputs.check(&program).map_err(|why| {
                    Usage(format!("{}{place}: `{statement}`: {why}", scenario.name))
                })?;
            }
        }
        Ok(())
    }
}
