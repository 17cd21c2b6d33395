//! `detsim planted --sweep`: measures which deliberately planted bugs a random sweep finds. For
//! each bug, generated scenarios are run until a seed fails with the bug and passes without it. The
//! handwritten scenarios of the bugs only select which bugs to try.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Mutex;
use std::time::Duration;

use clap::Args;
use detcd::planted::Defect;
use detsim::capability::Capabilities;
use detsim::language::ast::Statement;
use detsim::language::value::{Settings, Value};
use detsim::loop_world::CAPABILITIES;
use detsim::swarm::{LONG, Swarm};
use detsim_campaign::Usage;
use detsim_campaign::job::simulate;
use detsim_campaign::library::{Library, Loaded};
use detsim_campaign::progress::Goal;
use detsim_campaign::seeds::Seeds;
use detsim_campaign::workers::{Workers, lock};
use detsim_record::words::counted;
use detsim_record::{RunRecord, Verdict};

use super::planted;

/// How to sweep for defects.
#[derive(Args, Debug)]
pub struct SearchArgs {
    /// The seeds of `--sweep`.
    #[arg(long, value_name = "A..B", default_value = "1..", requires = "sweep")]
    seeds: Seeds,
}

/// The progress of the search for one defect.
struct Search {
    seeds: RangeInclusive<u64>,
    is_found: bool,
    runs: u64,
    cpu: Duration,
}

impl Search {
    fn new(how: &SearchArgs) -> Search {
        Search { seeds: how.seeds.iter(), is_found: false, runs: 0, cpu: Duration::ZERO }
    }

    fn next(&mut self) -> Option<u64> {
        if self.is_found { None } else { self.seeds.next() }
    }

    /// Takes note of a run, and reports the first that shows the defect.
    fn observe(&mut self, defect: &str, record: &RunRecord, is_found: bool) {
        self.runs += 1;
        self.cpu += Duration::from_nanos(record.cpu_ns);
        if is_found && !self.is_found {
            self.is_found = true;
            let signature = &record.signature;
            let seed = record.seed;
            let effort = self.effort();
            println!("{defect:28} found by {signature} with seed {seed}, {effort}");
        }
    }

    fn effort(&self) -> String {
        format!(
            "after {} and {:.1} s of CPU time",
            counted(self.runs, "runs"),
            self.cpu.as_secs_f64()
        )
    }
}

/// Sweeps with each defect (or those of the `selected` scenarios) within one total budget, and
/// reports which were found.
pub(crate) fn test(selected: &[String], budget: Duration, how: &SearchArgs) -> Result<u8, Usage> {
    planted::require_defects()?;
    let defects = defects(selected)?;
    let searches: Vec<_> = defects.iter().map(|_| Mutex::new(Search::new(how))).collect();
    let mut turns = (0..defects.len()).cycle();
    let all = std::iter::from_fn(|| {
        let mut round = turns.by_ref().take(defects.len());
        round.find_map(|defect| Some((defect, lock(&searches[defect]).next()?)))
    });
    let controls = Mutex::default();
    let swarm = Swarm::new(&LONG, Capabilities::of(CAPABILITIES));
    let work = |(defect, seed): (usize, u64)| {
        let plain = Loaded::generated(swarm.draw(seed).script);
        let record = simulate(&with(&defects[defect], &plain), seed);
        let is_found = record.verdict >= Verdict::Unmet && passes(&plain, seed, &controls);
        lock(&searches[defect]).observe(&defects[defect], &record, is_found);
    };
    Workers::default().begin(Goal::within(budget)).run(all, work, |(), _| {});
    let searches: Vec<Search> = searches.into_iter().flat_map(Mutex::into_inner).collect();
    print!("{}", summary(&defects, &searches));
    Ok(0)
}

/// The defects of the named scenarios, or all defects if none is named.
fn defects(selected: &[String]) -> Result<Vec<String>, Usage> {
    if selected.is_empty() {
        return Ok(Defect::ALL.iter().map(|defect| defect.name().to_owned()).collect());
    }
    Library::find().select(selected)?.iter().map(planted::defect_of).collect()
}

/// Whether a seed's scenario passes without any defect. `known` has the earlier answers, by seed.
fn passes(scenario: &Loaded, seed: u64, known: &Mutex<BTreeMap<u64, bool>>) -> bool {
    if let Some(known) = lock(known).get(&seed) {
        return *known;
    }
    let record = simulate(scenario, seed);
    *lock(known).entry(seed).or_insert(record.verdict == Verdict::Passed)
}

/// A run's generated scenario with a defect planted.
fn with(defect: &str, scenario: &Loaded) -> Loaded {
    let planted = Settings(vec![("planted".to_owned(), Value::Text(defect.to_owned()))]);
    scenario.drawn(scenario.script.before_cluster(Statement::Option(planted)))
}

fn summary(defects: &[String], searches: &[Search]) -> String {
    let mut text = String::new();
    for (defect, search) in defects.iter().zip(searches).filter(|(_, it)| !it.is_found) {
        text.push_str(&format!("{defect:28} not found {}\n", search.effort()));
    }
    let found = searches.iter().filter(|search| search.is_found).count();
    let cpu: Duration = searches.iter().map(|search| search.cpu).sum();
    let share = found * 100 / defects.len().max(1);
    text.push_str(&format!(
        "a sweep alone found {found} of {}, {share} %, in {} s of CPU time\n",
        counted(defects.len(), "planted defects"),
        cpu.as_secs()
    ));
    text
}
