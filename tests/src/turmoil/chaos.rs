//! Kills, partitions and stalled links while tonic clients read and write one register. The history
//! must be linearizable. `DETCD_TURMOIL_SEEDS` sets the number of seeds.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use detsim::disk::Time;
use detsim::objects::Judgement;
use detsim::seed::{Draw, Stream, Streams};

use super::client::Client;
use super::register::{ClientHistory, Lost, Register, work};
use super::{MEMBERS, add_member, retry, simulation};

const CLIENTS: u32 = 4;

/// The consistency level of reads.
#[derive(Clone, Copy)]
enum Reads {
    /// Confirmed by a quorum.
    Linearizable,
    /// Served locally by one member, and possibly stale.
    Serializable,
}

/// A key on one member, read at the given consistency level.
struct Key(Client, Reads);

impl Register for Key {
    async fn write(&mut self, value: &str) -> Result<(), Lost> {
        self.0.put("key", value).await.map(drop).map_err(|_| Lost)
    }

    async fn read(&mut self) -> Result<Option<String>, Lost> {
        let value = match self.1 {
            Reads::Linearizable => self.0.get("key").await,
            Reads::Serializable => self.0.get_serializable("key").await,
        };
        value.map_err(|_| Lost)
    }
}

/// Injects a random fault.
fn inject_fault(sim: &mut turmoil::Sim<'_>, disks: &[detsim::disk::VirtualDisk], rng: &mut Stream) {
    let victim = rng.below(3) as usize;
    let others = MEMBERS.iter().filter(|name| **name != MEMBERS[victim]);
    match rng.below(4) {
        0 => {
            sim.crash(MEMBERS[victim]);
            let at = Time(0) + sim.elapsed();
            if rng.below(2) == 0 { disks[victim].kill(at) } else { disks[victim].power_loss(at) }
        }
        1 => others.for_each(|other| sim.partition(MEMBERS[victim], *other)),
        2 => others.for_each(|other| sim.partition_oneway(MEMBERS[victim], *other)),
        _ => others.for_each(|other| sim.hold(MEMBERS[victim], *other)),
    }
}

/// Heals all links and restarts crashed members.
fn heal(sim: &mut turmoil::Sim<'_>) {
    for (index, one) in MEMBERS.into_iter().enumerate() {
        for other in &MEMBERS[index + 1..] {
            sim.release(one, *other);
            sim.repair(one, *other);
        }
        if !sim.is_host_running(one) {
            sim.bounce(one);
        }
    }
}

fn run(seed: u64, reads: Reads) -> ClientHistory {
    let mut sim = simulation(seed);
    let disks = MEMBERS.map(|name| add_member(&mut sim, name, &MEMBERS));
    let (streams, history) = (Streams::new(seed), Rc::new(RefCell::new(ClientHistory::default())));
    for process in 0..CLIENTS {
        let rng = streams.stream(&format!("workload/{process}"));
        let history = Rc::clone(&history);
        sim.client(format!("client{process}"), async move {
            let mut client = Client::of(MEMBERS[process as usize % MEMBERS.len()]);
            retry(async || client.get("key").await).await;
            let own = work(process, Key(client, reads), rng).await;
            history.borrow_mut().join(own);
            Ok(())
        });
    }
    let mut rng = streams.stream("nemesis");
    let (mut next, mut is_well) = (Duration::from_secs(3), true);
    while !sim.step().unwrap() {
        if sim.elapsed() >= next {
            if is_well {
                inject_fault(&mut sim, &disks, &mut rng)
            } else {
                heal(&mut sim)
            }
            is_well = !is_well;
            next += Duration::from_millis(200 + rng.below(2_500));
        }
    }
    history.take()
}

#[test]
fn histories_are_linearizable_under_faults() {
    let seeds = std::env::var("DETCD_TURMOIL_SEEDS").map_or(3, |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        let history = run(seed, Reads::Linearizable);
        let done = history.done();
        println!("seed {seed}: {done} of {} operations were answered", history.operations.len());
        assert!(done >= history.operations.len() / 3);
        assert_eq!(history.check(), Judgement::Linearizable, "seed {seed}");
    }
}

/// A negative control: the workload must be able to expose a violation.
#[test]
fn stale_reads_are_detected() {
    let is_noticed =
        |seed| matches!(run(seed, Reads::Serializable).check(), Judgement::NotLinearizable(_));
    assert!((0..3).any(is_noticed));
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let trace = |history: ClientHistory| {
        history.operations.iter().map(|it| (it.text.clone(), it.times, it.end)).collect::<Vec<_>>()
    };
    let run = || trace(run(7, Reads::Linearizable));
    assert!(run() == run(), "two runs of one seed differ");
}
