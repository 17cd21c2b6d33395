//! Finds the one run that a command line names.

use detsim_results::nights::GENERATED;

use crate::Usage;
use crate::job::{Job, draw};
use crate::library::{Library, Loaded};
use crate::worlds::{Choice, WorldOptions};

/// One run that a command line names.
#[derive(Debug)]
pub struct Named {
    /// The scenario or plan.
    pub loaded: Loaded,
    /// The seed that was given, or else the one that the script names.
    pub seed: Option<u64>,
    /// The world.
    pub choice: Choice,
}

impl Named {
    /// Loads a scenario or plan, and chooses its world. For `swarm`, generates the seed's scenario.
    ///
    /// # Errors
    ///
    /// If there is no such script or world, or the script cannot be read.
    pub fn find(named: &str, seed: Option<u64>, world: &WorldOptions) -> Result<Named, Usage> {
        if named == GENERATED {
            let drawn = seed.ok_or_else(|| without_seed(named))?;
            let choice = Choice::new(world)?;
            let script = choice.swarm()?.draw(drawn).script;
            return Ok(Named { loaded: Loaded::generated(script), seed, choice });
        }
        let loaded = Library::find().one(named)?;
        let seed = seed.or(detsim::run::planned_seed(&loaded.script));
        let choice = Choice::of_plan(&loaded, world)?;
        let loaded = match seed {
            Some(seed) => draw(&choice, &loaded, seed)?.into_owned(),
            None if loaded.template().is_some() => return Err(without_seed(named)),
            None => loaded,
        };
        Ok(Named { choice, loaded, seed })
    }

    /// The run.
    ///
    /// # Errors
    ///
    /// If nothing gives its seed.
    pub fn job(&self) -> Result<Job<'_>, Usage> {
        let seed = self.seed.ok_or_else(|| without_seed(&self.loaded.name))?;
        Ok(Job { scenario: &self.loaded, seed })
    }
}

fn without_seed(named: &str) -> Usage {
    Usage(format!("{named} names no seed: add --seed N"))
}
