//! Benchmarks of the loop world: simulated seconds and operations per CPU second, with recording
//! and checking enabled.
//!
//! Results depend on the machine. Their trace hashes do not, and show whether two results measure
//! the same run.

use std::time::Duration;

use detcd_os::usage::thread_cpu_time;
use detsim_judge::check::{self, Checker, Selection};
use detsim_record::{
    Blob, Call, ClientId, History, Internals, MemberIndex, OpId, Outcome, Put, Range, Time,
};
use detsim_world::{Clients, Hosts, Simulation, World, WorldEvent};

use crate::{LoopWorld, Options};

/// Cluster size.
const MEMBERS: usize = 3;

/// How long a benchmark waits for its cluster to become ready, before it panics.
const READY_WITHIN: Duration = Duration::from_secs(30);

/// Keys that clients use.
const KEYS: u64 = 64;

/// Clients that share a steady load.
const PACED_CLIENTS: u32 = 8;

/// Client timeout.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(5);

/// One measurement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Measurement {
    /// The benchmark's name.
    pub name: String,
    /// Virtual time that passed.
    pub simulated: Duration,
    /// Successful client operations.
    pub operations: u64,
    /// The number of inputs that members have handled.
    pub inputs: u64,
    /// The number of events that were scheduled.
    pub events: u64,
    /// Processor time of the simulation.
    pub cpu: Duration,
    /// Processor time of the checkers.
    pub checking: Duration,
    /// The run's trace hash.
    pub hash: u64,
}

/// An idle cluster.
pub fn idle(seed: u64, simulated: Duration) -> Measurement {
    let mut benchmark = Benchmark::begin("idle", seed);
    let until = benchmark.world.now().after(simulated);
    while benchmark.world.advance(until) != WorldEvent::Reached {}
    benchmark.finish()
}

/// A steady rate of puts, sent by a few clients in turn.
///
/// # Panics
///
/// If `puts_per_s` is zero.
fn paced(seed: u64, simulated: Duration, puts_per_s: u64) -> Measurement {
    let mut benchmark = Benchmark::begin(&format!("{puts_per_s} puts/s"), seed);
    let pause = Duration::from_nanos(1_000_000_000 / puts_per_s);
    let end = benchmark.world.now().after(simulated);
    let mut next = benchmark.world.now();
    while next < end {
        let client = ClientId(benchmark.history.operations.len() as u32 % PACED_CLIENTS);
        benchmark.invoke(client, next.0, Access::Put);
        next = next.after(pause);
        benchmark.advance_to(next.min(end));
    }
    benchmark.finish()
}

/// Runs closed-loop clients until `operations` operations have succeeded. Half of them are puts.
pub fn saturated(seed: u64, operations: u64, clients: u32) -> Measurement {
    let name = format!("{clients} clients, closed loop");
    Benchmark::saturate(&name, seed, operations, clients).finish()
}

/// Times the linearizability check when the members' log serves as its witness, that is, when the
/// log supplies the order of the writes. One operation in twenty has an unknown outcome. Generating
/// the history is not measured.
pub fn witness(seed: u64, operations: u64) -> Measurement {
    let mut benchmark = Benchmark::saturate("witness, 5 % unknown", seed, operations, 256);
    for operation in benchmark.history.operations.iter_mut().step_by(20) {
        operation.outcome = Some(Outcome::Unknown("nobody knows".to_owned()));
        operation.completed = Time::NEVER;
    }
    let Recorded { history, internals, mut measurement } = benchmark.stop();
    measurement.cpu = Duration::ZERO;
    let selection = Selection::of(&[Checker::Linearizability, Checker::Log]);
    measurement.time_checkers(&history, &internals, &selection);
    measurement
}

/// Formats measurements as a table.
pub fn table(measurements: &[Measurement]) -> String {
    let mut table = format!(
        "{:<24} {:>12} {:>12} {:>10} {:>10} {:>8} {:>18}\n",
        "three members", "sim s/CPU s", "op/CPU s", "ns/input", "check %", "CPU s", "trace hash"
    );
    for measurement in measurements {
        let total = measurement.cpu + measurement.checking;
        let per_cpu = |amount: u128| amount * 1_000_000_000 / total.as_nanos().max(1);
        let per_input = measurement.cpu.as_nanos() / u128::from(measurement.inputs.max(1));
        let checking = measurement.checking.as_nanos() * 100 / total.as_nanos().max(1);
        table += &format!(
            "{:<24} {:>12.2} {:>12} {:>10} {:>10} {:>8.2} {:>18}\n",
            measurement.name,
            measurement.simulated.as_secs_f64() / total.as_secs_f64(),
            per_cpu(u128::from(measurement.operations)),
            per_input,
            checking,
            total.as_secs_f64(),
            format!("{:016x}", measurement.hash),
        );
    }
    table
}

enum Access {
    Put,
    Get,
}

/// A measurement under way.
struct Benchmark {
    name: String,
    world: LoopWorld,
    keys: Vec<Blob>,
    history: History,
    /// How many operations have succeeded.
    succeeded: u64,
    /// The virtual time and the counters when the measurement began.
    began: Time,
    inputs_before: u64,
    events_before: u64,
    cpu_before: Duration,
}

impl Benchmark {
    fn begin(name: &str, seed: u64) -> Benchmark {
        let mut world = LoopWorld::cluster(Options::new(seed), MEMBERS);
        let limit = world.now().after(READY_WITHIN);
        while MemberIndex::below(MEMBERS).any(|member| !world.status(member).ready) {
            assert!(world.now() < limit, "a cluster without faults becomes ready");
            world.advance(world.now().after(Duration::from_millis(100)));
        }
        Benchmark {
            name: name.to_owned(),
            keys: (0..KEYS).map(|key| Blob::text(&format!("key-{key}"))).collect(),
            history: History { members: world.members().to_vec(), ..History::default() },
            succeeded: 0,
            began: world.now(),
            inputs_before: world.shared.steps,
            events_before: world.shared.testbed.kernel.scheduled(),
            world,
            cpu_before: thread_cpu_time(),
        }
    }

    /// Runs a closed loop: each client sends its next request when the previous one completes.
    fn saturate(name: &str, seed: u64, operations: u64, clients: u32) -> Benchmark {
        let mut benchmark = Benchmark::begin(name, seed);
        for client in 0..clients {
            benchmark.invoke_put_or_get(ClientId(client), u64::from(client));
        }
        while benchmark.succeeded < operations {
            match benchmark.world.advance(Time::NEVER) {
                WorldEvent::Completed { op, outcome } => {
                    benchmark.complete(op, outcome);
                    let client = benchmark.history.operations[op.0 as usize].client;
                    benchmark.invoke_put_or_get(client, u64::from(op.0));
                }
                // No event is left, so the measurement has fewer operations than were asked for.
                WorldEvent::Reached => break,
                // The other events need no reaction, because they do not end an operation.
                _ => {}
            }
        }
        benchmark
    }

    /// Invokes a client's next operation. Puts and gets alternate across all clients.
    fn invoke_put_or_get(&mut self, client: ClientId, key_offset: u64) {
        let is_even = self.history.operations.len().is_multiple_of(2);
        self.invoke(client, key_offset, if is_even { Access::Put } else { Access::Get });
    }

    /// Invokes the next operation of a client. `key_offset` is any number, and varies the key.
    fn invoke(&mut self, client: ClientId, key_offset: u64, access: Access) {
        let number = self.history.operations.len() as u32;
        // Multiplying by a prime scatters consecutive operations over the keys.
        let key = self.keys[((u64::from(number) * 7919 + key_offset) % KEYS) as usize].clone();
        let call = match access {
            Access::Put => Call::Put(Put::new(key, Blob(number.to_string().into()))),
            Access::Get => Call::Range(Range::get(key)),
        };
        let op = OpId(number);
        let member = MemberIndex(number as usize % MEMBERS);
        self.world.invoke(op, member, &call, CLIENT_TIMEOUT);
        self.history.invoke(client, member, call, self.world.now());
    }

    fn complete(&mut self, op: OpId, outcome: Outcome) {
        self.succeeded += u64::from(outcome.is_ok());
        self.history.complete(op, outcome, self.world.now());
    }

    /// Advances time, and records the operations that complete meanwhile.
    fn advance_to(&mut self, until: Time) {
        loop {
            match self.world.advance(until) {
                WorldEvent::Completed { op, outcome } => self.complete(op, outcome),
                WorldEvent::Reached => return,
                _ => {}
            }
        }
    }

    /// Ends the run and checks it in full.
    fn finish(mut self) -> Measurement {
        let Recorded { history, internals, mut measurement } = self.stop();
        measurement.time_checkers(&history, &internals, &Selection::all());
        measurement
    }

    /// Ends the run but keeps the world: dropping it would evict the checkers' data from the
    /// caches.
    fn stop(&mut self) -> Recorded {
        let simulated = self.world.now().since(self.began);
        let hash = self.world.trace_hash();
        self.history.ended = self.world.now();
        let internals = self.world.internals();
        let measurement = Measurement {
            name: self.name.clone(),
            simulated,
            operations: self.succeeded,
            inputs: self.world.shared.steps - self.inputs_before,
            events: self.world.shared.testbed.kernel.scheduled() - self.events_before,
            cpu: thread_cpu_time().saturating_sub(self.cpu_before),
            checking: Duration::ZERO,
            hash,
        };
        Recorded { history: std::mem::take(&mut self.history), internals, measurement }
    }
}

/// The history, internals and measurement of a run that has ended.
struct Recorded {
    history: History,
    internals: Internals,
    measurement: Measurement,
}

impl Measurement {
    /// Times the checkers and asserts that they find nothing.
    fn time_checkers(&mut self, history: &History, internals: &Internals, selection: &Selection) {
        let before = thread_cpu_time();
        let reports = check::all(history, Some(internals), selection);
        self.checking = thread_cpu_time().saturating_sub(before);
        let found = reports.iter().find_map(|report| report.findings.first());
        assert!(found.is_none(), "a healthy run has no findings: {found:?}");
    }
}

/// The benchmarks' names.
pub const MEASURES: [&str; 5] = ["idle", "paced", "saturated", "crowded", "witness"];

/// Runs the named benchmarks, or all if `names` is empty. A name that is not in [`MEASURES`] is
/// ignored. `scale` is 1 for tests and 100 for comparable results.
pub fn measure(names: &[String], scale: u64) -> Vec<Measurement> {
    let is_requested =
        |measure: &&str| names.is_empty() || names.iter().any(|name| name == measure);
    let take = |measure: &str| match measure {
        "idle" => idle(1, Duration::from_secs(200 * scale)),
        "paced" => paced(1, Duration::from_secs(10 * scale), 100),
        "saturated" => saturated(1, 1_000 * scale, 32),
        "crowded" => saturated(1, 1_000 * scale, 256),
        "witness" => witness(1, 10_000 * scale),
        _ => unreachable!("each name in `MEASURES` has an arm"),
    };
    MEASURES.into_iter().filter(is_requested).map(take).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn measured_runs_repeat_and_every_operation_is_checked() {
        let one = saturated(1, 200, 8);
        let other = saturated(1, 200, 8);
        assert_eq!((one.hash, one.operations), (other.hash, other.operations));
        assert_eq!(paced(1, Duration::from_secs(1), 100).operations, 100);
        let idle = idle(1, Duration::from_secs(10));
        assert!((500..1_200).contains(&idle.events), "{idle:?}");
        let witness = witness(1, 400);
        assert!(witness.operations >= 400 && !witness.checking.is_zero(), "{witness:?}");
        assert_eq!(table(&[one, idle, witness]).lines().count(), 4);
    }
}
