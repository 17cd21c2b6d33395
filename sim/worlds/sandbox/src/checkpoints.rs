//! Lets runs that begin alike share their guests' work, as the attempts of a shrink do.
//!
//! In each **turn**, a guest receives a batch of events, and answers with its calls. The answer is
//! a function of the batches that the guest has received. So while a run sends a guest the same
//! batches as an earlier run did, it gets the recorded answers, and no process runs. At the first
//! new batch, the guest is forked from its latest **checkpoint**: a process that waits after one of
//! those batches. It catches up from there, and leaves more checkpoints on the way. None of this
//! changes a run. Only batches are compared, so the runs need not have the same scenario.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use detsim_guest::protocol::{Batch, Call, Event};

use crate::child::{Child, Unavailable, calls};
use crate::lock;

/// A guest that catches up leaves a checkpoint after this many turns. A checkpoint is estimated to
/// cost as much CPU time as a hundred turns of a busy etcd.
const INTERVAL: usize = 1_000;
/// A guest also leaves a checkpoint at the end of catching up, if it has made at least this many
/// turns since the last one. Other runs often diverge at the same turn.
const LAST_INTERVAL: usize = 100;
/// The most checkpoints that are kept. A checkpoint of etcd has about 15 MB of private memory.
const CHECKPOINTS_MAX: usize = 64;
/// The size above which `Answers::young` counts as full. The answers take about twice this much
/// memory in all, and a higher limit would let more runs reuse them.
const GENERATION_BYTES: usize = 64 << 20;
/// The estimated memory that a stored answer needs besides its own bytes.
const OVERHEAD_BYTES: usize = 64;

/// A hash of all batches that a guest has received, which identifies its state.
type State = u64;

/// The answers and checkpoints of earlier runs. Threads may share them. Dropping them ends the
/// processes.
#[derive(Debug, Default)]
pub struct Checkpoints {
    answers: Mutex<Answers>,
    /// The checkpoints, with the most recently used one at the end.
    processes: Mutex<Vec<(State, Child)>>,
}

/// The answer that a guest gave in each state. When `young` is full, it replaces `old`, so answers
/// that were unused for a whole generation are forgotten.
#[derive(Debug, Default)]
struct Answers {
    young: BTreeMap<State, Arc<[u8]>>,
    young_bytes: usize,
    old: BTreeMap<State, Arc<[u8]>>,
}

impl Answers {
    fn get(&mut self, state: State) -> Option<Arc<[u8]>> {
        if let Some(answer) = self.young.get(&state) {
            return Some(answer.clone());
        }
        let answer = self.old.remove(&state)?;
        self.insert(state, answer.clone());
        Some(answer)
    }

    fn insert(&mut self, state: State, answer: Arc<[u8]>) {
        if self.young_bytes > GENERATION_BYTES {
            self.old = std::mem::take(&mut self.young);
            self.young_bytes = 0;
        }
        self.young_bytes += answer.len() + OVERHEAD_BYTES;
        self.young.insert(state, answer);
    }
}

impl Checkpoints {
    /// How many processes it keeps.
    #[cfg(test)]
    pub fn count(&self) -> usize {
        lock(&self.processes).len()
    }

    /// Forks the checkpoint of the latest of these turns that has one. Also returns how many of the
    /// turns that process has already made.
    fn fork(&self, turns: &[Turn]) -> Option<(Child, usize)> {
        let mut processes = lock(&self.processes);
        let indices = BTreeMap::from_iter(processes.iter().map(|(state, _)| *state).zip(0..));
        let latest = turns.iter().rposition(|turn| indices.contains_key(&turn.state))?;
        // Move it to the end, as the most recently used.
        processes[indices[&turns[latest].state]..].rotate_left(1);
        let (_, checkpoint) = processes.last_mut()?;
        Some((checkpoint.fork()?, latest + 1))
    }

    /// Keeps a fork of a process that is in this state.
    fn add(&self, state: State, process: &mut Child) {
        let Some(fork) = process.fork() else { return };
        let mut processes = lock(&self.processes);
        processes.push((state, fork));
        if processes.len() > CHECKPOINTS_MAX {
            processes.remove(0);
        }
    }
}

/// A turn whose answer was known.
#[derive(Debug)]
struct Turn {
    batch: Vec<u8>,
    answer: Arc<[u8]>,
    state: State,
}

/// A guest as its world sees it. Dropping it ends its process.
#[derive(Debug)]
pub struct Guest {
    /// The events for the next exchange.
    events: Batch,
    /// The real process. It is `None` as long as all answers have come from earlier runs.
    process: Option<Child>,
    checkpoints: Option<Arc<Checkpoints>>,
    state: State,
    /// The turns that were answered from earlier runs. A new process must catch up on them.
    skipped: Vec<Turn>,
}

impl Guest {
    pub fn start(checkpoints: Option<Arc<Checkpoints>>) -> Result<Guest, Unavailable> {
        let process = if checkpoints.is_none() { Some(Child::start()?) } else { None };
        Ok(Guest { events: Batch::default(), process, checkpoints, state: 0, skipped: Vec::new() })
    }

    /// Adds an event to those of the next exchange.
    pub fn post(&mut self, event: &Event) {
        self.events.push(event);
    }

    /// Sends the posted events followed by `last`, and returns the guest's calls with their times.
    /// A failure of the real process is returned as `Call::Unsupported`.
    pub fn exchange(&mut self, last: &Event) -> Vec<(u64, Call)> {
        self.post(last);
        let mut events = std::mem::take(&mut self.events);
        let answer = events.send(|batch| self.answer(batch));
        self.events = events;
        let unsupported = |Unavailable(what)| Call::Unsupported { what, stack: Vec::new() };
        answer.unwrap_or_else(|why| vec![(0, unsupported(why))])
    }

    fn answer(&mut self, batch: &[u8]) -> Result<Vec<(u64, Call)>, Unavailable> {
        if let Some(checkpoints) = &self.checkpoints {
            let mut hasher = DefaultHasher::new();
            (self.state, batch).hash(&mut hasher);
            self.state = hasher.finish();
            if self.process.is_none() {
                let known = lock(&checkpoints.answers).get(self.state);
                if let Some(answer) = known {
                    let answered = calls(&answer).collect();
                    self.skipped.push(Turn { batch: batch.to_vec(), answer, state: self.state });
                    return Ok(answered);
                }
                self.process = Some(catch_up(checkpoints, &std::mem::take(&mut self.skipped))?);
            }
        }
        let answer = self.process.as_mut().expect("it has been started").exchange(batch)?;
        if let Some(checkpoints) = &self.checkpoints {
            lock(&checkpoints.answers).insert(self.state, answer.into());
        }
        Ok(calls(answer).collect())
    }

    /// Its process on this machine, if it has needed one.
    pub fn id(&self) -> Option<u32> {
        self.process.as_ref().map(Child::id)
    }

    /// The processor time that it has used.
    pub fn cpu_time(&self) -> Duration {
        self.process.as_ref().map_or(Duration::ZERO, Child::cpu_time)
    }
}

/// Returns a process that has made these turns. It starts from the latest checkpoint, or from the
/// beginning if there is none, and checks that each answer is the recorded one.
fn catch_up(checkpoints: &Checkpoints, turns: &[Turn]) -> Result<Child, Unavailable> {
    let (mut process, mut saved) = match checkpoints.fork(turns) {
        Some(forked) => forked,
        None => (Child::start()?, 0),
    };
    for (index, turn) in turns.iter().enumerate().skip(saved) {
        if *process.exchange(&turn.batch)? != *turn.answer {
            return Err(Unavailable(
                "replay a run, because the program behaved differently".to_owned(),
            ));
        }
        let done = index + 1;
        let interval = if done == turns.len() { LAST_INTERVAL } else { INTERVAL };
        if done - saved >= interval {
            checkpoints.add(turn.state, &mut process);
            saved = done;
        }
    }
    Ok(process)
}
