//! A sweep's state file, in JSON lines: a header with the options, then one line appended per
//! finished seed. It can be resumed, even after a crash in mid-line. If a seed has two lines, the
//! later wins. A final line marks the sweep as complete.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use detsim_record::Environment;
use detsim_reports::sweep::swarm::SeedResult;
use serde::{Deserialize, Serialize};

use super::{LOOP, Suite};
use crate::folder::Folder;
use crate::library::shown;
use crate::shard::Shard;
use crate::{Usage, binary};
use detsim::disk::digest;
use detsim::run::planned_seed;

/// The file's name in the sweep's folder.
pub const NAME: &str = "sweep.jsonl";
/// The file format version.
const FORMAT: u32 = 2;
/// The last line of a sweep that was neither interrupted nor killed.
const FINISHED: &str = "{\"finished\":true}\n";

/// The header: everything that determines what a seed does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    format: u32,
    /// Digest of the binary; another build may generate and find different things.
    binary: String,
    /// Simulated time with faults.
    pub faults: String,
    /// Share of seeds that run twice.
    pub check_determinism: String,
    /// The known defects that are not worked around.
    #[serde(default)]
    reproduce: Option<String>,
    /// The shard of the seeds.
    #[serde(default)]
    shard: Shard,
    /// As `Suite::world`.
    #[serde(default)]
    pub world: String,
    /// The real servers and their world, if any.
    #[serde(default)]
    pub environment: Option<Environment>,
    /// By name: a digest of the scenario's text, and the seed that it names.
    #[serde(default)]
    scenarios: BTreeMap<String, (u64, Option<u64>)>,
}

/// What identifies a run, and orders runs by seed.
pub fn key(run: &SeedResult) -> ((u64, u64), String) {
    (run.key(), run.summary.scenario.clone())
}

impl Head {
    /// A header for this binary, and no scenario yet.
    pub fn new(faults: String, check_determinism: String, shard: Shard) -> Head {
        let binary = binary::digest().to_owned();
        let (world, environment, scenarios) = (LOOP.to_owned(), None, BTreeMap::new());
        let (format, reproduce) = (FORMAT, None);
        Head {
            format,
            binary,
            faults,
            check_determinism,
            reproduce,
            shard,
            world,
            environment,
            scenarios,
        }
    }

    /// Sets the scenarios and their world.
    pub fn of(mut self, suite: &Suite) -> Head {
        for scenario in &suite.scenarios {
            let text = digest(scenario.script.to_string().as_bytes());
            self.scenarios.insert(scenario.name.clone(), (text, planned_seed(&scenario.script)));
        }
        self.scenarios.extend(suite.generates.then(|| (super::NAME.to_owned(), (0, None))));
        self.reproduce.clone_from(&suite.swarm.reproduce);
        Head { world: suite.world(), environment: suite.choice.environment().cloned(), ..self }
    }

    /// Whether a scenario names its seed, which is then not one of the sweep's.
    pub fn has_own_seed(&self, scenario: &str) -> bool {
        self.scenarios.get(scenario).is_some_and(|(_, seed)| seed.is_some())
    }

    /// Describes the first incompatibility, if any.
    fn difference(&self, now: &Head) -> Option<String> {
        if self.format != now.format || self.binary != now.binary {
            return Some("it was started by another build of this program".to_owned());
        }
        let mut names = self.scenarios.keys().chain(now.scenarios.keys());
        if let Some(name) = names.find(|it| self.scenarios.get(*it) != now.scenarios.get(*it)) {
            return Some(format!("the scenario {name} was added, removed or changed"));
        }
        let reproduced = |head: &Head| head.reproduce.clone().unwrap_or_else(|| "none".to_owned());
        let options = [
            ("--reproduce", &reproduced(self), &reproduced(now)),
            ("the world of", &self.world, &now.world),
            ("--faults", &self.faults, &now.faults),
            ("--check-determinism", &self.check_determinism, &now.check_determinism),
        ];
        let other = options.into_iter().find(|(_, then, now)| then != now);
        other
            .map(|(option, then, now)| format!("it was started with {option} {then}, not {now}"))
            .or_else(|| now.environment.as_ref()?.change_since(self.environment.as_ref()?))
    }
}

/// The state file, open for appending.
#[derive(Debug)]
pub struct StateFile {
    file: File,
    path: PathBuf,
}

impl StateFile {
    /// Creates a new state file.
    pub(crate) fn begin(folder: &Folder, head: &Head) -> Result<StateFile, Usage> {
        let path = folder.path().join(NAME);
        let begin = || {
            folder.put(NAME, line(head)?)?;
            OpenOptions::new().append(true).open(&path)
        };
        let file = begin().map_err(|error: io::Error| broken(&path, &error))?;
        Ok(StateFile { file, path })
    }

    /// Reopens a compatible sweep's file and returns its finished seeds.
    pub(crate) fn resume(
        folder: &Path,
        head: &Head,
    ) -> Result<(StateFile, Vec<SeedResult>), Usage> {
        let path = folder.join(NAME);
        let Done { head: then, runs: done, end, .. } =
            read(&path).map_err(|Usage(what)| Usage(format!("--resume: {what}")))?;
        let other = format!("it was started as shard {}, not {}", then.shard, head.shard);
        let other = (then.shard != head.shard).then_some(other);
        if let Some(difference) = then.difference(head).or(other) {
            let path = shown(&path);
            return Err(Usage(format!("--resume: {path} cannot be continued: {difference}")));
        }
        let open = || {
            let file = OpenOptions::new().append(true).open(&path)?;
            file.set_len(end as u64)?;
            Ok(file)
        };
        let file = open().map_err(|error: io::Error| broken(&path, &error))?;
        Ok((StateFile { file, path }, done))
    }

    /// Creates a state file from several compatible sweeps. Also returns their results, and
    /// descriptions of missing or unfinished shards.
    pub(crate) fn merge(
        folders: &[PathBuf],
        into: &Folder,
    ) -> Result<(StateFile, Head, Vec<SeedResult>, Vec<String>), Usage> {
        let (mut parts, mut gaps) = (Vec::new(), Vec::new());
        let mut head: Option<Head> = None;
        let (mut runs, mut branched) = (BTreeMap::new(), BTreeSet::new());
        for folder in folders {
            let path = folder.join(NAME);
            if !path.is_file() {
                let what = format!("{} is not a sweep folder: it has no {NAME}", shown(folder));
                return Err(Usage(what));
            }
            let done = read(&path)?;
            parts.push(done.head.shard);
            gaps.extend((!done.is_finished).then(|| format!("{} was cut short", shown(folder))));
            let first = head.get_or_insert_with(|| done.head.clone());
            if let Some(difference) = done.head.difference(first) {
                let path = shown(&path);
                return Err(Usage(format!("{path} is incompatible with the first: {difference}")));
            }
            // Each sweep numbers its branches and names their files by itself.
            let branches = done.runs.iter().map(SeedResult::key).filter(|key| key.1 > 0);
            let seeds: BTreeSet<u64> = branches.map(|(seed, _)| seed).collect();
            if let Some(seed) = seeds.into_iter().find(|seed| !branched.insert(*seed)) {
                let what = format!("an earlier sweep also has branches of seed {seed}");
                return Err(Usage(format!("{} cannot be merged: {what}", shown(folder))));
            }
            runs.extend(done.runs.into_iter().map(|run| (key(&run), run)));
        }
        let head = head.ok_or_else(|| Usage("there is nothing to merge".to_owned()))?;
        let head = Head { shard: Shard::ALL, ..head };
        let mut state = StateFile::begin(into, &head)?;
        let runs: Vec<SeedResult> = runs.into_values().collect();
        for run in &runs {
            state.add(run).map_err(|error| broken(&state.path, &error))?;
        }
        gaps.extend(Shard::missing(&parts).iter().map(|part| format!("shard {part} is missing")));
        if gaps.is_empty() {
            state.finish().map_err(|error| broken(&state.path, &error))?;
        }
        Ok((state, head, runs, gaps))
    }

    /// Marks the sweep as complete: all seeds are done, or the budget is spent.
    pub(crate) fn finish(&mut self) -> io::Result<()> {
        self.file.write_all(FINISHED.as_bytes())
    }

    /// Appends a finished seed.
    pub(crate) fn add(&mut self, swept: &SeedResult) -> io::Result<()> {
        self.file.write_all(line(swept)?.as_bytes())
    }
}

/// The contents of a state file.
struct Done {
    head: Head,
    runs: Vec<SeedResult>,
    /// The offset after the last complete seed line.
    end: usize,
    is_finished: bool,
}

fn read(path: &Path) -> Result<Done, Usage> {
    let text = std::fs::read_to_string(path).map_err(|error| broken(path, &error))?;
    let mut lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    let first = lines.next().unwrap_or_default();
    let head = serde_json::from_str(first)
        .map_err(|error| Usage(format!("{} is not a sweep log: {error}", shown(path))))?;
    let (mut runs, mut end) = (BTreeMap::new(), first.len());
    for line in lines {
        // Nothing after a torn line can be trusted.
        let Ok(swept) = serde_json::from_str::<SeedResult>(line) else { break };
        runs.insert(key(&swept), swept);
        end += line.len();
    }
    Ok(Done {
        head,
        runs: runs.into_values().collect(),
        end,
        is_finished: text[end..] == *FINISHED,
    })
}

fn line(of: &impl Serialize) -> io::Result<String> {
    Ok(serde_json::to_string(of)? + "\n")
}

fn broken(path: &Path, error: &io::Error) -> Usage {
    Usage(format!("{}: {error}", shown(path)))
}

#[cfg(test)]
mod tests {
    use super::super::tests::swept;
    use super::*;

    fn head() -> Head {
        Head::new("60s".to_owned(), "0%".to_owned(), Shard::ALL)
    }

    /// A temporary folder for one test.
    fn folder(name: &str) -> PathBuf {
        let process = std::process::id();
        let folder = std::env::temp_dir().join(format!("detsim-sweep-{process}-{name}"));
        let _ = std::fs::remove_dir_all(&folder);
        folder
    }

    fn begin(folder: &Path) -> StateFile {
        let folder = Folder::open(Some(folder), "sweep").unwrap();
        StateFile::begin(&folder, &head()).unwrap()
    }

    #[test]
    fn a_sweep_resumes_after_its_last_complete_line() {
        let folder = folder("torn");
        let mut state = begin(&folder);
        let done = [swept(1), swept(2)];
        for swept in &done {
            state.add(swept).unwrap();
        }
        let path = state.path.clone();
        let whole = std::fs::read(&path).unwrap();
        let mut torn = whole.clone();
        torn.extend_from_slice(b"{\"seed\":3,\"scen");
        std::fs::write(&path, torn).unwrap();
        let (mut state, found) = StateFile::resume(&folder, &head()).unwrap();
        assert_eq!(found, done);
        assert_eq!(std::fs::read(&path).unwrap(), whole);
        let third = swept(3);
        state.add(&third).unwrap();
        let (_, found) = StateFile::resume(&folder, &head()).unwrap();
        assert_eq!(found.last(), Some(&third));
        std::fs::remove_dir_all(&folder).unwrap();
    }

    #[test]
    fn shards_are_merged_and_each_seed_counts_once() {
        let (one, other, all) = (folder("one"), folder("other"), folder("all"));
        let done = [swept(1), swept(2), swept(3)];
        for (folder, part) in [(&one, &done[1..]), (&other, &done[..2])] {
            let mut state = begin(folder);
            part.iter().for_each(|swept| state.add(swept).unwrap());
            state.finish().unwrap();
        }
        let into = Folder::open(Some(&all), "sweep").unwrap();
        let (_, _, merged, missing) =
            StateFile::merge(&[one.clone(), other.clone()], &into).unwrap();
        assert_eq!((merged, missing), (done.to_vec(), Vec::new()));
        assert_eq!(read(&all.join(NAME)).unwrap().runs, done);
        let strange = folder("strange");
        let head = Head { faults: "1s".to_owned(), ..head() };
        StateFile::begin(&Folder::open(Some(&strange), "sweep").unwrap(), &head).unwrap();
        let refusal = StateFile::merge(&[one.clone(), strange.clone()], &into).unwrap_err().0;
        assert!(refusal.ends_with("it was started with --faults 1s, not 60s"), "{refusal}");
        for folder in [one, other, all, strange] {
            std::fs::remove_dir_all(&folder).unwrap();
        }
    }

    #[test]
    fn sweeps_that_branch_from_the_same_seed_are_not_merged() {
        let (one, all) = (folder("branched"), folder("branched-twice"));
        let mut run = swept(1);
        run.summary.branch = 4;
        begin(&one).add(&run).unwrap();
        let into = Folder::open(Some(&all), "sweep").unwrap();
        let refusal = StateFile::merge(&[one.clone(), one.clone()], &into).unwrap_err().0;
        assert!(refusal.ends_with("also has branches of seed 1"), "{refusal}");
        std::fs::remove_dir_all(one).unwrap();
    }

    #[test]
    fn a_resumed_sweep_is_unfinished_and_its_later_lines_win() {
        let folder = folder("later");
        let (mut state, mut run) = (begin(&folder), swept(1));
        state.add(&run).and_then(|()| state.finish()).unwrap();
        assert!(read(&state.path).unwrap().is_finished);
        run.summary.explanation = "later".to_owned();
        StateFile::resume(&folder, &head()).unwrap().0.add(&run).unwrap();
        let done = read(&state.path).unwrap();
        assert_eq!((done.runs, done.is_finished), (vec![run], false));
        std::fs::remove_dir_all(&folder).unwrap();
    }

    #[test]
    fn sweeps_of_different_binaries_do_not_mix() {
        let with = |sha256: &str| {
            let story = ["World: sandbox".to_owned(), format!("Server: etcd 3.5.0 {sha256}")];
            Head { environment: crate::header::read(&story).unwrap(), ..head() }
        };
        assert_eq!(with("sha256=aa").difference(&with("sha256=aa")), None);
        let difference = with("sha256=aa").difference(&with("sha256=bb"));
        assert_eq!(difference.unwrap(), "the SHA-256 of etcd 3.5.0 was aa, and is bb");
    }

    #[test]
    fn another_build_or_other_options_are_refused() {
        let folder = folder("refused");
        let refusal = |head: &Head| StateFile::resume(&folder, head).unwrap_err().0;
        assert!(refusal(&head()).contains("sweep.jsonl"));
        begin(&folder);
        let other = Head { binary: "0".to_owned(), ..head() };
        assert!(refusal(&other).ends_with("it was started by another build of this program"));
        let other = Head { faults: "10s".to_owned(), ..head() };
        assert!(refusal(&other).ends_with("it was started with --faults 60s, not 10s"));
        std::fs::remove_dir_all(&folder).unwrap();
    }
}
