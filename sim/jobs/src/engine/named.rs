//! Finds the runs that a user names, with their worlds, and writes the commands that name them.

use detsim_outcomes::command::Command;
use detsim_outcomes::tally::GENERATED;

use crate::engine::case::{Case, draw};
use crate::engine::library::Loaded;
use crate::engine::worlds::{Choice, Generation};
use crate::engine::{Context, Usage};

/// One run that a command line names.
#[derive(Debug)]
pub struct Named {
    /// The scenario or plan.
    pub loaded: Loaded,
    /// The seed that was given, or else the one that the script names.
    pub seed: Option<u64>,
    /// The world in which it runs.
    pub choice: Choice,
}

impl Named {
    /// Loads a scenario or plan, and chooses its world. The name `swarm` stands for the random
    /// scenario that a sweep generates from the seed.
    ///
    /// # Errors
    ///
    /// If there is no such script or world, the script cannot be read, an application is missing,
    /// or a scenario must be generated and there is no seed.
    pub fn find(
        named: &str,
        seed: Option<u64>,
        generation: &Generation,
        context: &Context,
    ) -> Result<Named, Usage> {
        if named == GENERATED {
            let given = seed.ok_or_else(|| without_seed(named))?;
            let choice = Choice::new(context)?.generating(generation);
            let script = choice.swarm()?.draw(given).script;
            return Ok(Named { loaded: Loaded::generated(script, context.registry), seed, choice });
        }
        let loaded = context.library().one(named)?;
        let seed = seed.or(loaded.planned_seed());
        let choice = context.choose(&loaded)?.generating(generation);
        let loaded = match seed {
            Some(seed) => draw(&choice, &loaded, seed)?.into_owned(),
            None if loaded.template().is_some() || loaded.is_generator() => {
                return Err(without_seed(named));
            }
            None => loaded,
        };
        choice.require_programs(&loaded)?;
        Ok(Named { choice, loaded, seed })
    }

    /// Returns the scenario with its seed, ready to run.
    ///
    /// # Errors
    ///
    /// If neither the command line nor the script names a seed.
    pub fn case(&self) -> Result<Case<'_>, Usage> {
        let seed = self.seed.ok_or_else(|| without_seed(&self.loaded.name))?;
        Ok(Case { scenario: &self.loaded, seed, choice: &self.choice })
    }
}

impl Context {
    /// The world of one scenario or plan: the running cluster, or else [`Choice::of_plan`].
    /// Warnings about the world are shown to the user.
    ///
    /// # Errors
    ///
    /// As [`Choice::of_plan`] and [`Choice::external`].
    pub fn choose(&self, scenario: &Loaded) -> Result<Choice, Usage> {
        match &self.cluster {
            Some(cluster) => Choice::external(cluster, std::slice::from_ref(scenario), self),
            None => {
                let choice = Choice::of_plan(scenario, self)?;
                self.warn(&choice);
                Ok(choice)
            }
        }
    }

    /// The worlds of several scenarios: the running cluster, or else [`Choice::of_each`].
    /// `generates` says whether the job will also run generated scenarios. Warnings about the
    /// worlds are shown to the user.
    ///
    /// # Errors
    ///
    /// As [`Context::choose`], and if an application is missing.
    pub fn choose_each(&self, scenarios: &[Loaded], generates: bool) -> Result<Choice, Usage> {
        if let Some(cluster) = &self.cluster {
            return Choice::external(cluster, scenarios, self);
        }
        let choice = Choice::of_each(scenarios, generates, self)?;
        self.warn(&choice);
        scenarios.iter().try_for_each(|scenario| choice.require_programs(scenario))?;
        Ok(choice)
    }

    /// Shows the warnings about a world to the user. Call this before the world's first run.
    pub fn warn(&self, choice: &Choice) {
        choice.warnings.iter().for_each(|warning| self.monitor.note(warning));
    }

    /// The command that replays a run.
    pub fn replay_command(&self, &Case { scenario, seed, choice }: &Case<'_>) -> Command {
        if self.cluster.is_some() {
            // A run on an external cluster cannot be replayed. The user can only repeat the
            // command.
            return self.command_line.clone();
        }
        self.command_on_run("replay", scenario, seed, &choice.arguments_for(scenario))
    }

    /// Builds the command line `detsim NAME SCENARIO --seed SEED OPTIONS`. The seed is left out if
    /// the scenario's file names it.
    pub fn command_on_run(
        &self,
        name: &str,
        scenario: &Loaded,
        seed: u64,
        options: &[String],
    ) -> Command {
        if scenario.own_seed() != Some(seed) {
            return self
                .command(&[name, &scenario.address(), "--seed", &seed.to_string()], options);
        }
        self.command(&[name, &scenario.address()], options)
    }
}

fn without_seed(named: &str) -> Usage {
    Usage(format!("{named} names no seed: add --seed N"))
}
