//! Measures which deliberately planted bugs a random sweep finds. For each bug, generated scenarios
//! are run until a seed fails with the bug and passes without it. The handwritten scenarios of the
//! bugs only select which bugs to try.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Mutex;
use std::time::Duration;

use crate::engine::Case;
use crate::engine::workers::lock;
use crate::engine::{Context, Goal, Loaded, Seeds, Usage};
use detcd::planted::Defect;
use detsim::capability::Capabilities;
use detsim::language::value::Value;
use detsim::loop_world::CAPABILITIES;
use detsim::swarm::{LONG, Swarm};
use detsim_record::words::counted;
use detsim_record::{RunRecord, Verdict};

use super::{defect_of, require_defects};

/// The progress of the search for one planted bug.
struct Search {
    seeds: RangeInclusive<u64>,
    is_found: bool,
    runs: u64,
    cpu: Duration,
}

impl Search {
    fn next_seed(&mut self) -> Option<u64> {
        if self.is_found { None } else { self.seeds.next() }
    }

    /// Counts a run. If it is the first that shows the bug, returns a line for the user.
    fn observe(&mut self, defect: &str, record: &RunRecord, is_found: bool) -> Option<String> {
        self.runs += 1;
        self.cpu += Duration::from_nanos(record.cpu_ns);
        let is_first = is_found && !self.is_found;
        self.is_found |= is_found;
        let (signature, seed) = (&record.signature, &record.seed);
        is_first.then(|| {
            format!("{defect:28} found by {signature} with seed {seed}, {}", self.effort())
        })
    }

    fn effort(&self) -> String {
        format!(
            "after {} and {:.1} s of CPU time",
            counted(self.runs, "runs"),
            self.cpu.as_secs_f64()
        )
    }
}

/// Sweeps with each planted bug, or with those of the `selected` scenarios, within one total time
/// budget. Reports which bugs were found.
///
/// # Errors
///
/// If this build has no planted bugs, or a selected scenario cannot be read or plants no bug.
pub fn sweep(
    context: &Context,
    selected: &[String],
    budget: Duration,
    seeds: Seeds,
) -> Result<(), Usage> {
    require_defects()?;
    let defects = defects(context, selected)?;
    let searches = Vec::from_iter(defects.iter().map(|_| {
        Mutex::new(Search { seeds: seeds.iter(), is_found: false, runs: 0, cpu: Duration::ZERO })
    }));
    // The bugs take turns, until each is found or has no seeds left.
    let mut turns = (0..defects.len()).cycle();
    let all = std::iter::from_fn(|| {
        let mut round = turns.by_ref().take(defects.len());
        round.find_map(|index| Some((index, lock(&searches[index]).next_seed()?)))
    });
    let controls = Mutex::default();
    let swarm = Swarm::new(&LONG, Capabilities::of(CAPABILITIES));
    let work = |(index, seed): (usize, u64)| {
        let defect = &defects[index];
        let plain = Loaded::generated(swarm.draw(seed).script, context.registry);
        let with_bug = plain.script.with_option("planted", Value::Text(defect.clone()));
        let record = Case::in_loop(&plain.drawn(with_bug), seed).run();
        let is_found = record.verdict >= Verdict::Unmet && passes(&plain, seed, &controls);
        lock(&searches[index]).observe(defect, &record, is_found)
    };
    context.workers().begin(Goal::within(budget)).run(all, work, |row, _| {
        if let Some(row) = row {
            context.monitor.announce(&row);
        }
    });
    context.monitor.announce(&summary(&defects, &searches));
    Ok(())
}

/// The planted bugs of the named scenarios, or all planted bugs if no scenario is named.
fn defects(context: &Context, selected: &[String]) -> Result<Vec<String>, Usage> {
    if selected.is_empty() {
        return Ok(Defect::ALL.iter().map(|defect| defect.name().to_owned()).collect());
    }
    context.library().select(selected)?.iter().map(defect_of).collect()
}

/// Whether a seed's scenario passes without any planted bug. `known` caches the results by seed.
fn passes(scenario: &Loaded, seed: u64, known: &Mutex<BTreeMap<u64, bool>>) -> bool {
    if let Some(has_passed) = lock(known).get(&seed) {
        return *has_passed;
    }
    let record = Case::in_loop(scenario, seed).run();
    *lock(known).entry(seed).or_insert(record.verdict == Verdict::Passed)
}

fn summary(defects: &[String], searches: &[Mutex<Search>]) -> String {
    let mut text = String::new();
    let mut found = 0;
    let mut cpu = Duration::ZERO;
    for (defect, search) in defects.iter().zip(searches) {
        let search = lock(search);
        cpu += search.cpu;
        if search.is_found {
            found += 1;
        } else {
            text += &format!("{defect:28} not found {}\n", search.effort());
        }
    }
    let share = found * 100 / defects.len().max(1);
    format!(
        "{text}a sweep alone found {found} of {}, {share} %, in {} s of CPU time",
        counted(defects.len(), "planted bugs"),
        cpu.as_secs()
    )
}
