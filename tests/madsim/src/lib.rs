//! detcd on madsim: members and clients are tasks scheduled in a seed-determined order, and time
//! and randomness are simulated too. Connections are handled by `detcd`'s production code.
//!
//! `cargo test` in this folder runs it.

#![cfg(test)]

mod client;
#[path = "../../src/hosted/process.rs"]
mod process;
#[path = "../../src/hosted/register.rs"]
mod register;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use detsim::disk::{DiskTimes, Time, VirtualDisk};
use detsim::objects::Judgement;
use detsim::seed::{Draw, Stream, Streams};
use madsim::net::NetSim;
use madsim::runtime::{Handle, NodeHandle, Runtime};
use madsim::time::sleep;

use self::client::Client;
use self::host::now;
use self::process::{Process, config};
use self::register::{ClientHistory, work};

/// The host services that members and clients use.
mod host {
    use std::time::{Duration, SystemTime};

    use detcd::time::{Monotonic, Now, Wall};
    pub(super) use madsim::net::{TcpListener, TcpStream};
    pub(super) use madsim::time::{Sleep, TimeHandle, sleep, timeout};

    pub(super) fn now() -> Now {
        let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        let nanos = |duration: Duration| duration.as_nanos();
        Now {
            monotonic: Monotonic::from_nanos(nanos(TimeHandle::current().elapsed()) as u64),
            wall: Wall::from_unix_nanos(nanos(since_epoch.unwrap_or_default()) as i64),
        }
    }
}

const MEMBERS: [&str; 3] = ["n1", "n2", "n3"];
const CLIENTS: u32 = 4;

struct Member {
    node: NodeHandle,
    disk: VirtualDisk,
}

/// Starts a member whose disk survives a kill.
fn add_member(index: usize) -> Member {
    let name = MEMBERS[index];
    let address = format!("10.0.0.{}", index + 1).parse().expect("it is an address");
    NetSim::current().add_dns_record(name, address);
    let disk = VirtualDisk::new(DiskTimes::SSD, Streams::new(7).stream(name));
    let own = disk.clone();
    let run = move || {
        let run = Process::run(name, config(name, &MEMBERS), own.mount());
        async move { run.await.expect("a member has no reason to end") }
    };
    let node = Handle::current().create_node().name(name).ip(address).init(run).build();
    Member { node, disk }
}

/// Starts a client of one member, and merges its history into `history`.
fn add_client(process: u32, streams: &Streams, history: &Arc<Mutex<ClientHistory>>) -> NodeHandle {
    let (streams, history) = (streams.clone(), Arc::clone(history));
    let run = move || {
        let client = Client::of(MEMBERS[process as usize % MEMBERS.len()]);
        let own = work(process, client, streams.stream(&format!("workload/{process}")));
        let history = Arc::clone(&history);
        async move {
            let own = own.await;
            history.lock().expect("nobody panics").join(own);
        }
    };
    let address = format!("10.0.1.{}", process + 1).parse().expect("it is an address");
    Handle::current().create_node().ip(address).init(run).build()
}

/// Injects a random fault, then heals it after a while.
async fn inject_fault(members: &[Member], rng: &mut Stream) {
    let victim = &members[rng.below(3) as usize];
    let (id, network, runtime) = (victim.node.id(), NetSim::current(), Handle::current());
    let lasts = Duration::from_millis(200 + rng.below(2_500));
    match rng.below(4) {
        0 => {
            runtime.kill(id);
            let at = Time(now().monotonic.as_nanos());
            if rng.below(2) == 0 {
                victim.disk.kill(at)
            } else {
                victim.disk.power_loss(at)
            }
            sleep(lasts).await;
            runtime.restart(id);
        }
        1 => {
            runtime.pause(id);
            sleep(lasts).await;
            runtime.resume(id);
        }
        2 => {
            network.clog_node(id);
            sleep(lasts).await;
            network.unclog_node(id);
        }
        _ => {
            network.clog_node_in(id);
            sleep(lasts).await;
            network.unclog_node_in(id);
        }
    }
}

/// Runs the clients under a sequence of faults, and returns their history.
fn run(seed: u64) -> ClientHistory {
    let runtime = Runtime::with_seed_and_config(seed, madsim::Config::default());
    runtime.block_on(async move {
        let members: Vec<Member> = (0..MEMBERS.len()).map(add_member).collect();
        let (streams, history) =
            (Streams::new(seed), Arc::new(Mutex::new(ClientHistory::default())));
        let clients = (0..CLIENTS).map(|process| add_client(process, &streams, &history));
        let clients: Vec<NodeHandle> = clients.collect();
        let mut rng = streams.stream("nemesis");
        sleep(Duration::from_secs(3)).await;
        while !clients.iter().all(|client| Handle::current().is_exit(client.id())) {
            inject_fault(&members, &mut rng).await;
            sleep(Duration::from_millis(200 + rng.below(2_500))).await;
        }
        std::mem::take(&mut *history.lock().expect("nobody panics"))
    })
}

#[test]
fn histories_are_linearizable_under_random_scheduling() {
    let seeds = std::env::var("DETCD_MADSIM_SEEDS").map_or(5, |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        let history = run(seed);
        let (done, all) = (history.done(), history.operations.len());
        println!("seed {seed}: {done} of {all} operations were answered");
        assert!(done >= all / 3, "seed {seed}: {done} of {all} operations were answered");
        assert_eq!(history.check(), Judgement::Linearizable, "seed {seed}");
    }
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let run = || {
        let history = run(7);
        assert!(history.done() > 0);
        history.operations.into_iter().map(|it| (it.text, it.times)).collect::<Vec<_>>()
    };
    assert!(run() == run(), "two runs of one seed differ");
}
