//! A serial store of registers, strings, lists and sets, and the workloads that use it.

use detsim_kernel::seed::{Draw, Stream};

use super::{End, Model, Operation, Run, agree, writers};
use crate::import::Imported;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Workload {
    Register,
    CasRegister,
    /// jepsen.etcd's registers, which count their writes.
    Versioned,
    Strings,
    Set,
    ListAppend,
    RwRegister,
    PorcupineRegister,
    PorcupineStore,
}

pub struct Objects {
    pub workload: Workload,
    pub keys: u64,
    /// Whether written values may repeat.
    repeats: bool,
}

/// What an object holds: the elements of a list, a set or a string, or a register's one value.
pub type Content = Vec<u32>;

#[derive(Clone, Copy)]
pub enum Action {
    Read,
    Write(u32),
    Cas(u32, u32),
    Append(u32),
    Add(u32),
    Delete,
}

/// The result of an action.
#[derive(Clone, Default, PartialEq)]
pub struct Seen {
    /// What a read returned.
    pub content: Content,
    /// Whether a compare-and-set found another value.
    pub is_mismatch: bool,
    /// The number of writes so far, if the workload shows it.
    pub version: u32,
}

impl Model for Objects {
    type State = [(Content, u32); 3];
    type Call = Vec<(usize, Action)>;
    type Answer = Vec<Seen>;

    fn draw(&self, rng: &mut Stream, state: &Self::State, serial: u32) -> Self::Call {
        let is_txn = matches!(self.workload, Workload::ListAppend | Workload::RwRegister);
        let steps = if is_txn { rng.within(1..=5) } else { 1 };
        let step = |nth: u64| {
            let key = rng.below(self.keys) as usize;
            let unique = serial * 10 + nth as u32;
            let value = if self.repeats { rng.within(1..=3) as u32 } else { unique };
            let held = state[key].0.first().filter(|_| rng.below(4) > 0).map_or(1, |held| *held);
            let action = match (self.workload, rng.below(10)) {
                // Reads alone do not show that an object is a set.
                (Workload::Set, _) if serial == 1 => Action::Add(value),
                (_, 0..4) => Action::Read,
                (Workload::Set, _) => Action::Add(value),
                (Workload::ListAppend, _) => Action::Append(unique),
                (Workload::Strings | Workload::PorcupineStore, 4..7) => Action::Append(value),
                (Workload::PorcupineStore, 7) => Action::Delete,
                (Workload::PorcupineStore, 8) => Action::Cas(held, value),
                (Workload::CasRegister | Workload::Versioned, 7..) => Action::Cas(held, value),
                _ => Action::Write(value),
            };
            (key, action)
        };
        (0..steps).map(step).collect()
    }

    fn apply(&self, state: &mut Self::State, call: &Self::Call) -> Vec<Seen> {
        let step = |&(key, action): &(usize, Action)| {
            let (content, writes) = &mut state[key];
            let mut seen = Seen::default();
            match action {
                Action::Read => seen.content.clone_from(content),
                Action::Cas(old, _) if *content != [old] => seen.is_mismatch = true,
                Action::Write(new) | Action::Cas(_, new) => {
                    (*content, *writes) = (vec![new], *writes + 1)
                }
                Action::Append(element) => content.push(element),
                Action::Add(element) => {
                    content.push(element);
                    content.sort_unstable();
                    content.dedup();
                }
                Action::Delete => content.clear(),
            }
            seen.version = if self.workload == Workload::Versioned { *writes } else { 0 };
            seen
        };
        call.iter().map(step).collect()
    }

    fn recorded(&self, answer: Vec<Seen>) -> End<Vec<Seen>> {
        if answer[0].is_mismatch && !self.is_porcupine() {
            End::Failed
        } else {
            End::Answered(answer)
        }
    }

    fn rejected(&self) -> End<Vec<Seen>> {
        if self.is_porcupine() { End::Unknown } else { End::Failed }
    }

    fn falsify(&mut self, rng: &mut Stream, run: &mut Run<Self>) -> bool {
        let nth = rng.below(run.operations.len() as u64) as usize;
        let mut other = rng.pick(&run.states).1.clone();
        let Operation { call, end, .. } = &mut run.operations[nth];
        let elsewhere = self.apply(&mut other.clone(), call);
        let false_end = match (&*end, rng.below(8)) {
            (End::Unknown, _) => return false,
            (_, 0) if !self.is_porcupine() => End::Failed,
            (End::Failed, _) | (_, 1..4) => self.recorded(elsewhere),
            (End::Answered(answer), _) => {
                let mut answer = answer.clone();
                let step = rng.below(answer.len() as u64) as usize;
                let (key, action) = call[step];
                let seen = &mut answer[step];
                let foreign = other[key].0.pop();
                match action {
                    Action::Read => self.distort(rng, &mut seen.content, foreign),
                    Action::Cas(..) => seen.is_mismatch ^= true,
                    _ => seen.version += u32::from(self.workload == Workload::Versioned),
                }
                self.recorded(answer)
            }
        };
        std::mem::replace(end, false_end.clone()) != false_end
    }

    fn import(&self, rng: &mut Stream, operations: &[Operation<Self>]) -> (String, Imported) {
        let text = if self.is_porcupine() {
            writers::porcupine(self, rng, operations)
        } else {
            writers::jepsen(self, rng, operations)
        };
        let imported = super::super::imported(&text);
        (text, imported)
    }
}

impl Objects {
    fn is_porcupine(&self) -> bool {
        matches!(self.workload, Workload::PorcupineRegister | Workload::PorcupineStore)
    }

    /// Drops, moves or inserts an element; `foreign` is one that the object held at some time.
    fn distort(&self, rng: &mut Stream, content: &mut Content, foreign: Option<u32>) {
        let index = rng.below(content.len() as u64 + 1) as usize;
        let guess = rng.within(1..=9) * if self.repeats { 1 } else { 10 } + rng.below(2);
        match rng.below(4) {
            0 if index < content.len() => drop(content.remove(index)),
            1 if index + 1 < content.len() => content.swap(index, index + 1),
            2 => content.insert(index, guess as u32),
            _ => content.insert(index, foreign.unwrap_or(1)),
        }
        match self.workload {
            Workload::Strings | Workload::ListAppend | Workload::PorcupineStore => {}
            Workload::Set => {
                content.sort_unstable();
                content.dedup();
            }
            _ => content.truncate(1),
        }
    }
}

fn check(name: &str, workload: Workload) {
    agree(name, |rng| {
        let keys = if workload == Workload::PorcupineRegister { 1 } else { rng.within(1..=3) };
        Objects { workload, keys, repeats: rng.below(2) == 0 }
    });
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn registers() {
    check("register", Workload::Register);
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn cas_registers() {
    check("cas-register", Workload::CasRegister);
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn versioned_registers() {
    check("versioned register", Workload::Versioned);
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn strings() {
    check("strings", Workload::Strings);
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn sets() {
    check("set", Workload::Set);
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn list_append() {
    check("list-append", Workload::ListAppend);
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn rw_registers() {
    check("rw-register", Workload::RwRegister);
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn porcupine_registers() {
    check("Porcupine's register", Workload::PorcupineRegister);
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn porcupine_stores() {
    check("Porcupine's key-value store", Workload::PorcupineStore);
}
