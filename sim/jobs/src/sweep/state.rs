//! A sweep's state file, in JSON lines. The first line has the options, and one line is appended
//! for each finished run. A sweep can be resumed from it, even after a crash in the middle of a
//! line. If a run has two lines, the later one counts. A final line marks the sweep as complete.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::engine::library::cluster::CAVEAT;
use crate::engine::seeds::shard::Shard;
use crate::engine::worlds::{LOOP, test_name};
use crate::engine::{About, Campaign, Store, Usage, binary, shown};
use detsim::disk::digest;
use detsim_outcomes::nights::Gap;
use detsim_outcomes::policy::{Test, UserPolicy};
use detsim_outcomes::run_summary::RunSummary;
use detsim_outcomes::sweep::{Results, SeedResult};
use detsim_record::Environment;
use serde::{Deserialize, Serialize};

use super::Suite;

/// The file's name in the sweep's directory.
pub const NAME: &str = crate::engine::paths::SWEEP_LOG;
/// The file format version.
const FORMAT: u32 = 2;
/// The last line of a sweep that was neither interrupted nor killed.
const FINISHED: &str = "{\"finished\":true}\n";

/// The first line of the file. It has everything that determines what a seed does, so that only
/// compatible sweeps are resumed or merged, and what the report of a merge needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    format: u32,
    /// The digest of the detsim binary. Another build may generate other scenarios and find other
    /// failures.
    binary: String,
    /// For how long each generated scenario injects faults, in simulated time.
    pub faults: String,
    /// The share of seeds that run twice.
    pub check_determinism: String,
    /// The value of `--reproduce`: the known bugs that generated scenarios may trigger.
    reproduce: Option<String>,
    /// The words of `--accept` that apply while each run is checked, such as known bugs.
    accept: Option<String>,
    /// The user's policy, which a merge applies too. It affects only the verdicts.
    pub policy: UserPolicy,
    /// The `world` and `environment` of each scenario whose environment differs from the sweep's.
    own_worlds: BTreeMap<String, (String, Option<Environment>)>,
    /// The shard of the seeds.
    shard: Shard,
    /// The world, as `Choice::label` names it.
    pub world: String,
    /// The real servers and their world, if any.
    pub environment: Option<Environment>,
    /// What generated scenarios leave out because the real servers lack it. See `Swarm::left_out`.
    pub left_out: Vec<String>,
    /// What was changed or assumed when deployment files were read.
    #[serde(default)]
    pub caveats: Vec<String>,
    /// For each scenario's name: a digest of its text, and the seed in its `seed` line if it has
    /// one.
    scenarios: BTreeMap<String, (u64, Option<u64>)>,
}

impl Head {
    /// Creates a header for this build of detsim, without any scenario. `faults` and
    /// `check_determinism` are the values of those options as text, such as `60s` and `0%`.
    pub fn new(faults: String, check_determinism: String, shard: Shard) -> Head {
        Head {
            format: FORMAT,
            binary: binary::digest().to_owned(),
            faults,
            check_determinism,
            shard,
            world: LOOP.to_owned(),
            ..Head::default()
        }
    }

    /// Sets the scenarios and their world.
    pub fn with_suite(mut self, suite: &Suite) -> Head {
        self.policy = UserPolicy { muted: None, ..suite.policy.clone() };
        self.accept = suite.choice.criteria.accepted_words();
        for scenario in &suite.scenarios {
            let own = suite.choice.of(&scenario.name);
            if own.environment() != suite.choice.environment() {
                let world = (own.label(), own.environment().cloned());
                self.own_worlds.insert(scenario.name.clone(), world);
                // A world without real servers drops the accepted bugs from its criteria. If the
                // sweep has such a world, only a scenario's own world still names them.
                self.accept = self.accept.or(own.criteria.accepted_words());
            }
            let text = digest(scenario.text().as_bytes());
            self.scenarios.insert(scenario.name.clone(), (text, scenario.planned_seed()));
            if scenario.is_generator() {
                // Each caveat begins with the scenario's name, exactly once.
                let prefix = format!("{}: ", scenario.name);
                for caveat in scenario.story.iter().filter_map(|line| line.strip_prefix(CAVEAT)) {
                    self.caveats.push(format!("{prefix}{}", caveat.trim_start_matches(&prefix)));
                }
            }
        }
        if suite.generates {
            // Generated scenarios have no text of their own, and no `seed` line.
            self.scenarios.insert(super::NAME.to_owned(), (0, None));
            if !suite.choice.servers().is_empty() {
                self.left_out = suite.swarm.left_out();
            }
        }
        self.reproduce.clone_from(&suite.swarm.reproduce);
        self.world = suite.choice.label();
        self.environment = suite.choice.environment().cloned();
        self
    }

    /// The name of a scenario together with its kind of server, like `Choice::test_name`.
    pub fn test_name(&self, scenario: &str) -> String {
        test_name(scenario, self.own_worlds.get(scenario).map_or(&self.world, |(label, _)| label))
    }

    /// The test that a run belongs to, like `Choice::test`.
    pub fn test(&self, run: &RunSummary) -> Test {
        Test { scenario: run.scenario.clone(), name: self.test_name(&run.scenario) }
    }

    fn environment_of(&self, scenario: &str) -> Option<&Environment> {
        self.own_worlds.get(scenario).map_or(&self.environment, |(_, own)| own).as_ref()
    }

    /// The real servers of the test with this [`Head::test_name`], if it has any.
    pub fn environment_of_test(&self, test: &str) -> Option<&Environment> {
        self.environment_of(self.scenarios.keys().find(|name| self.test_name(name) == test)?)
    }

    /// A digest of a scenario's text, or 0 for the generated scenarios and for an unknown name.
    pub fn digest(&self, scenario: &str) -> u64 {
        self.scenarios.get(scenario).map_or(0, |(digest, _)| *digest)
    }

    /// Whether a scenario names its seed, which is then not one of the sweep's.
    pub fn has_own_seed(&self, scenario: &str) -> bool {
        self.scenarios.get(scenario).is_some_and(|(_, seed)| seed.is_some())
    }

    /// The options in which compatible sweeps must agree, each with its value, as an error message
    /// words them.
    fn options(&self) -> [(&str, &str); 5] {
        [
            ("--reproduce", self.reproduce.as_deref().unwrap_or("none")),
            ("the world of", &self.world),
            ("--accept", self.accept.as_deref().unwrap_or("unset")),
            ("--faults", &self.faults),
            ("--check-determinism", &self.check_determinism),
        ]
    }

    /// A text that is the same for compatible sweeps, on whichever machine they run.
    pub fn fingerprint(&self) -> String {
        let tests = self.scenarios.iter().map(|(name, text)| {
            let servers = self.environment_of(name).map(|environment| {
                let sums = environment.servers.iter().map(|server| &server.sha256);
                (Vec::from_iter(sums), environment.has_tls)
            });
            (self.test_name(name), text, servers)
        });
        json_line(&(&self.binary, self.options(), Vec::from_iter(tests)))
    }

    /// Says why a sweep with this header cannot be continued with the header `now`. `None` if they
    /// are compatible. The shards and the policies are not compared.
    fn difference(&self, now: &Head) -> Option<String> {
        if self.format != now.format || self.binary != now.binary {
            return Some("it was started by another build of this program".to_owned());
        }
        let mut names = self.scenarios.keys().chain(now.scenarios.keys());
        if let Some(name) = names.find(|name| self.scenarios.get(*name) != now.scenarios.get(*name))
        {
            return Some(format!("the scenario {name} was added, removed or changed"));
        }
        for ((option, then), (_, now)) in self.options().into_iter().zip(now.options()) {
            if then != now {
                return Some(format!("it was started with {option} {then}, not {now}"));
            }
        }
        let environments = now.environment.as_ref().zip(self.environment.as_ref());
        let change = environments.and_then(|(now, then)| now.change_since(then));
        change.or_else(|| self.scenarios.keys().find_map(|name| self.world_difference(now, name)))
    }

    /// Says how the world or the servers of one scenario differ in the header `now`.
    fn world_difference(&self, now: &Head, scenario: &str) -> Option<String> {
        let old_test = self.test_name(scenario);
        let new_test = now.test_name(scenario);
        if old_test != new_test {
            return Some(format!("it ran {old_test}, not {new_test}"));
        }
        now.environment_of(scenario)?.change_since(self.environment_of(scenario)?)
    }
}

/// The state file, open for appending.
#[derive(Debug)]
pub struct StateFile {
    file: File,
    path: PathBuf,
}

/// Several sweeps as one.
pub struct Merged {
    /// The new state file, which has the lines of all sweeps.
    pub state: StateFile,
    /// The first sweep's header, but for all shards and with the policies of all sweeps.
    pub head: Head,
    /// The runs of all sweeps, each counted once.
    pub results: Results,
    /// Each shard that is missing or unfinished.
    pub gaps: Vec<Gap>,
    /// The shard of each sweep, and then the missing ones.
    pub shards: Vec<ShardState>,
}

/// A shard, with the reason why it is incomplete if it is.
pub type ShardState = (Shard, Option<Gap>);

impl StateFile {
    /// Creates a new state file.
    pub(crate) fn begin(directory: &Store, head: &Head) -> Result<StateFile, Usage> {
        StateFile::open(directory.put(NAME, json_line(head))?)
    }

    fn open(path: PathBuf) -> Result<StateFile, Usage> {
        let file = OpenOptions::new().append(true).open(&path).in_file(&path)?;
        Ok(StateFile { file, path })
    }

    /// Reopens a sweep's file and returns its finished runs. Fails if the file cannot be read, or
    /// if the sweep had another build, shard, options or scenarios than `head`.
    pub(crate) fn resume(directory: &Path, head: &Head) -> Result<(StateFile, Results), Usage> {
        let path = directory.join(NAME);
        let mut done = Distinct::default();
        let Contents { head: then, run_bytes, .. } =
            read(&path, |run| done.add(run)).about("--resume")?;
        // `difference` ignores the shard, because the sweeps of a merge have different ones.
        let other_shard = (then.shard != head.shard)
            .then(|| format!("it was started as shard {}, not {}", then.shard, head.shard));
        // The records of the finished runs are gone, so they cannot be checked in another way.
        let other_option =
            then.policy.judged_with.symmetric_difference(&head.policy.judged_with).next();
        let other_checks = other_option.map(|option| format!("`{option}` was added or removed"));
        if let Some(difference) = then.difference(head).or(other_shard).or(other_checks) {
            let path = shown(&path);
            return Err(Usage(format!(
                "{path} cannot be resumed: {difference}. Use the same options, or begin a new \
                 sweep in another directory"
            )));
        }
        let state = StateFile::open(path)?;
        // This removes a torn last line, and the line that marks the sweep as finished.
        state.file.set_len(run_bytes.end).in_file(&state.path)?;
        Ok((state, done.sorted()))
    }

    /// Creates a state file from several compatible sweeps. A missing or unfinished shard is no
    /// error, but is listed in [`Merged::gaps`]. Fails if a directory holds no sweep, or one that
    /// is incompatible with the first.
    pub(crate) fn merge(directories: &[PathBuf], into: &Store) -> Result<Merged, Usage> {
        let mut shards = Vec::new();
        let mut head: Option<Head> = None;
        let mut runs = Distinct::default();
        let mut logs = Vec::new();
        for directory in directories {
            let path = directory.join(NAME);
            if !path.is_file() {
                return Err(Usage(format!(
                    "{} is not a sweep directory: it has no {NAME}",
                    shown(directory)
                )));
            }
            let contents = read(&path, |run| runs.add(run))?;
            // A nightly run has more to do after its sweep, so its marker file must be gone too.
            let is_finished =
                contents.is_finished && !directory.join(Campaign::UNFINISHED).exists();
            let gap = Gap::UnfinishedShard(shown(directory));
            shards.push((contents.head.shard, (!is_finished).then_some(gap)));
            let first = head.get_or_insert_with(|| contents.head.clone());
            if let Some(difference) = contents.head.difference(first) {
                let path = shown(&path);
                return Err(Usage(format!(
                    "{path} is incompatible with the first sweep: {difference}"
                )));
            }
            first.policy.add(contents.head.policy);
            logs.push((path, contents.run_bytes));
        }
        let head = head.ok_or_else(|| Usage("there is nothing to merge".to_owned()))?;
        let head = Head { shard: Shard::ALL, ..head };
        let mut state = StateFile::begin(into, &head)?;
        for (path, run_bytes) in logs {
            state.copy_from(&path, run_bytes).in_file(&state.path)?;
        }
        for shard in Shard::missing(&Vec::from_iter(shards.iter().map(|(shard, _)| *shard))) {
            shards.push((shard, Some(Gap::MissingShard(shard.to_string()))));
        }
        let gaps = Vec::from_iter(shards.iter().filter_map(|(_, gap)| gap.clone()));
        if gaps.is_empty() {
            state.finish()?;
        }
        Ok(Merged { state, head, results: runs.sorted(), gaps, shards })
    }

    /// Appends these bytes of another state file.
    fn copy_from(&mut self, path: &Path, bytes: Range<u64>) -> io::Result<()> {
        let mut other = File::open(path)?;
        other.seek(SeekFrom::Start(bytes.start))?;
        io::copy(&mut other.take(bytes.end - bytes.start), &mut self.file).map(drop)
    }

    /// Calls `visit` with each line's run, in the order of the lines.
    pub(crate) fn read(&self, visit: impl FnMut(SeedResult)) -> Result<(), Usage> {
        read(&self.path, visit).map(drop)
    }

    /// Marks the sweep as complete: all seeds are done, or the budget is spent.
    pub(crate) fn finish(&mut self) -> Result<(), Usage> {
        self.file.write_all(FINISHED.as_bytes()).in_file(&self.path)
    }

    /// Appends a finished run.
    pub(crate) fn add(&mut self, swept: &SeedResult) -> Result<(), Usage> {
        self.file.write_all(json_line(swept).as_bytes()).in_file(&self.path)
    }
}

/// Collects the runs of state files. A run that has several lines is counted once.
#[derive(Default)]
struct Distinct {
    results: Results,
    /// The index of each run in `results`, by scenario and then by seed.
    indexes: BTreeMap<String, BTreeMap<u64, usize>>,
}

impl Distinct {
    /// Adds a run. A second line for the same run differs only in its summary, so only that is
    /// replaced. A run in real time may pass when its shard is repeated, and then stays failed.
    fn add(&mut self, run: SeedResult) {
        let indexes = self.indexes.entry(run.summary.scenario.clone()).or_default();
        match indexes.entry(run.summary.seed) {
            Entry::Occupied(index) => {
                let kept = &mut self.results.runs[*index.get()];
                if run.summary.verdict >= kept.verdict {
                    *kept = run.summary;
                }
            }
            Entry::Vacant(index) => {
                index.insert(self.results.runs.len());
                self.results.add(run);
            }
        }
    }

    fn sorted(mut self) -> Results {
        self.results.sort();
        self.results
    }
}

/// What [`read`] learns about a state file, apart from its runs.
struct Contents {
    head: Head,
    /// The byte range of the complete lines of runs.
    run_bytes: Range<u64>,
    is_finished: bool,
}

/// Reads a state file, and calls `visit` with each run. It reads one line at a time, because the
/// file grows by 350 MB per core-hour. The first line that is not a complete run ends the runs,
/// and is no error.
fn read(path: &Path, mut visit: impl FnMut(SeedResult)) -> Result<Contents, Usage> {
    let mut file = BufReader::new(File::open(path).in_file(path)?);
    let first = complete_line(&mut file).in_file(path)?;
    let head =
        serde_json::from_slice(&first).about(format!("{} is not a sweep log", shown(path)))?;
    let mut run_bytes = first.len() as u64..first.len() as u64;
    loop {
        let line = complete_line(&mut file).in_file(path)?;
        // Nothing after a torn line can be trusted.
        let Ok(swept) = serde_json::from_slice(&line) else {
            return Ok(Contents { head, run_bytes, is_finished: line == FINISHED.as_bytes() });
        };
        visit(swept);
        run_bytes.end += line.len() as u64;
    }
}

/// Reads the next line with its line break. It is empty at the end of the file, or if it is torn.
fn complete_line(file: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    file.read_until(b'\n', &mut line)?;
    Ok(if line.ends_with(b"\n") { line } else { Vec::new() })
}

fn json_line(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("headers and results are plain data") + "\n"
}

#[cfg(test)]
mod tests {
    use super::super::tests::swept;
    use super::*;

    fn head() -> Head {
        Head::new("60s".to_owned(), "0%".to_owned(), Shard::ALL)
    }

    /// A temporary directory for one test.
    fn directory(name: &str) -> PathBuf {
        let process = std::process::id();
        let directory = std::env::temp_dir().join(format!("detsim-sweep-{process}-{name}"));
        let _ = std::fs::remove_dir_all(&directory);
        directory
    }

    fn begin(directory: &Path) -> StateFile {
        let directory = Store::open(Some(directory), "sweep").unwrap();
        StateFile::begin(&directory, &head()).unwrap()
    }

    #[test]
    #[ignore = "a sweep: .ci/full sweep-tests"]
    fn a_sweep_resumes_after_its_last_complete_line() {
        let directory = directory("torn");
        let mut state = begin(&directory);
        let done = [swept(1), swept(2)];
        for swept in &done {
            state.add(swept).unwrap();
        }
        let path = state.path.clone();
        let whole = std::fs::read(&path).unwrap();
        let mut torn = whole.clone();
        torn.extend_from_slice(b"{\"seed\":3,\"scen");
        std::fs::write(&path, torn).unwrap();
        let (mut state, found) = StateFile::resume(&directory, &head()).unwrap();
        assert_eq!(found, Results::from_iter(done));
        assert_eq!(std::fs::read(&path).unwrap(), whole);
        let third = swept(3);
        state.add(&third).unwrap();
        let (_, found) = StateFile::resume(&directory, &head()).unwrap();
        assert_eq!(found.runs.last(), Some(&third.summary));
        std::fs::remove_dir_all(&directory).unwrap();
    }

    #[test]
    #[ignore = "a sweep: .ci/full sweep-tests"]
    fn shards_are_merged_and_each_seed_counts_once() {
        let one = directory("one");
        let other = directory("other");
        let all = directory("all");
        let done = [swept(1), swept(2), swept(3)];
        for (directory, part) in [(&one, &done[1..]), (&other, &done[..2])] {
            let mut state = begin(directory);
            part.iter().for_each(|swept| state.add(swept).unwrap());
            state.finish().unwrap();
        }
        let into = Store::open(Some(&all), "sweep").unwrap();
        let Merged { results: merged, gaps: missing, .. } =
            StateFile::merge(&[one.clone(), other.clone()], &into).unwrap();
        assert_eq!((&merged, missing), (&Results::from_iter(done), Vec::new()));
        assert_eq!(StateFile::resume(&all, &head()).unwrap().1, merged);
        let strange = directory("strange");
        let head = Head { faults: "1s".to_owned(), ..head() };
        StateFile::begin(&Store::open(Some(&strange), "sweep").unwrap(), &head).unwrap();
        let refusal = StateFile::merge(&[one.clone(), strange.clone()], &into).err().unwrap().0;
        assert!(refusal.ends_with("it was started with --faults 1s, not 60s"), "{refusal}");
        for directory in [one, other, all, strange] {
            std::fs::remove_dir_all(&directory).unwrap();
        }
    }

    #[test]
    fn a_resumed_sweep_is_unfinished_and_its_later_lines_win() {
        let directory = directory("later");
        let mut state = begin(&directory);
        let mut run = swept(1);
        state.add(&run).and_then(|()| state.finish()).unwrap();
        assert!(read(&state.path, drop).unwrap().is_finished);
        run.summary.explanation = "later".to_owned();
        StateFile::resume(&directory, &head()).unwrap().0.add(&run).unwrap();
        assert!(!read(&state.path, drop).unwrap().is_finished);
        assert_eq!(StateFile::resume(&directory, &head()).unwrap().1, Results::from_iter([run]));
        std::fs::remove_dir_all(&directory).unwrap();
    }

    #[test]
    fn sweeps_of_different_binaries_do_not_mix() {
        let with = |sha256: &str| {
            let story = ["World: sandbox".to_owned(), format!("Server: etcd 3.5.0 {sha256}")];
            Head { environment: crate::engine::header::read(&story).unwrap(), ..head() }
        };
        assert_eq!(with("sha256=aa").difference(&with("sha256=aa")), None);
        let difference = with("sha256=aa").difference(&with("sha256=bb"));
        assert_eq!(difference.unwrap(), "the SHA-256 of etcd 3.5.0 was aa, and is bb");
    }

    #[test]
    fn another_build_or_other_options_are_refused() {
        let directory = directory("refused");
        let refusal = |head: &Head| StateFile::resume(&directory, head).unwrap_err().0;
        assert!(refusal(&head()).contains("sweep.jsonl"));
        begin(&directory);
        let other = Head { binary: "0".to_owned(), ..head() };
        assert!(refusal(&other).contains("it was started by another build of this program."));
        let other = Head { faults: "10s".to_owned(), ..head() };
        assert!(refusal(&other).contains("it was started with --faults 60s, not 10s."));
        std::fs::remove_dir_all(&directory).unwrap();
    }
}
