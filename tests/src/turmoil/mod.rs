//! detcd on turmoil: `detcd`'s connection handling and a tonic client on a simulated network. This
//! covers what the loop world cannot: a third-party HTTP/2 implementation, flow control, broken
//! connections and cancelled calls.

mod chaos;
mod client;
#[path = "../hosted/process.rs"]
mod process;
#[path = "../hosted/register.rs"]
mod register;

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use detcd::config::Config;
use detcd::proto::etcdserverpb as pb;
use detcd::proto::etcdserverpb::watch_request::RequestUnion;
use detsim::disk::{DiskTimes, Time, VirtualDisk};
use detsim::seed::Streams;
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::codegen::tokio_stream::{StreamExt, iter, pending};
use turmoil::{Builder, Sim};

use self::client::Client;
use self::process::{Process, config};

/// The host services that members and clients use.
mod host {
    use std::time::Duration;

    use detcd::time::{Monotonic, Now, Wall};
    pub(super) use tokio::time::{Sleep, sleep, timeout};
    pub(super) use turmoil::net::{TcpListener, TcpStream};

    pub(super) fn now() -> Now {
        let since = |duration: Option<Duration>| duration.unwrap_or_default().as_nanos();
        Now {
            monotonic: Monotonic::from_nanos(since(turmoil::sim_elapsed()) as u64),
            wall: Wall::from_unix_nanos(since(turmoil::since_epoch()) as i64),
        }
    }
}

const MEMBERS: [&str; 3] = ["n1", "n2", "n3"];

/// A simulation with link latencies of up to 20 ms and a time limit of one minute.
fn simulation(seed: u64) -> Sim<'static> {
    Builder::new()
        .rng_seed(seed)
        .max_message_latency(Duration::from_millis(20))
        .simulation_duration(Duration::from_secs(60))
        .build()
}

/// Adds a member whose disk survives a kill.
fn add_member(
    sim: &mut Sim<'_>,
    name: &'static str,
    members: &'static [&'static str],
) -> VirtualDisk {
    add_configured(sim, name, config(name, members))
}

fn add_configured(sim: &mut Sim<'_>, name: &'static str, config: Config) -> VirtualDisk {
    let disk = VirtualDisk::new(DiskTimes::SSD, Streams::new(7).stream(name));
    let own = disk.clone();
    sim.host(name, move || {
        let run = Process::run(name, config.clone(), own.mount());
        async move { run.await.map_err(Into::into) }
    });
    disk
}

fn add_cluster(sim: &mut Sim<'_>) {
    for name in MEMBERS {
        add_member(sim, name, &MEMBERS);
    }
}

/// Retries a request until it succeeds.
async fn retry<T>(mut ask: impl AsyncFnMut() -> Result<T, Status>) -> T {
    loop {
        match timeout(Duration::from_secs(3), ask()).await {
            Ok(Ok(answer)) => return answer,
            Ok(Err(_)) | Err(_) => sleep(Duration::from_millis(50)).await,
        }
    }
}

/// The leader and the followers.
async fn find_leader() -> (&'static str, Vec<&'static str>) {
    loop {
        for name in MEMBERS {
            let mut client = Client::of(name);
            if retry(async || client.leads().await).await {
                return (name, MEMBERS.into_iter().filter(|other| *other != name).collect());
            }
        }
        sleep(Duration::from_millis(100)).await;
    }
}

#[test]
fn a_partitioned_leader_is_replaced_and_catches_up() {
    let mut sim = simulation(1);
    add_cluster(&mut sim);
    sim.client("client", async {
        let (leader, others) = find_leader().await;
        let (mut old, mut other) = (Client::of(leader), Client::of(others[0]));
        old.put("key", "before").await?;
        others.iter().for_each(|other| turmoil::partition(leader, *other));
        retry(async || other.put("key", "during").await).await;
        let read = timeout(Duration::from_secs(2), old.get("key")).await;
        assert!(!matches!(read, Ok(Ok(_))), "a leader without a quorum answered {read:?}");
        others.iter().for_each(|other| turmoil::repair(leader, *other));
        assert_eq!(retry(async || old.get("key").await).await.as_deref(), Some("during"));
        Ok(())
    });
    sim.run().unwrap();
}

#[test]
fn acknowledged_writes_survive_a_power_loss() {
    let mut sim = simulation(2);
    let disk = add_member(&mut sim, "n1", &["n1"]);
    let (written, is_back) = (Rc::new(Cell::new(0)), Rc::new(Cell::new(false)));
    let (count, has_restarted) = (Rc::clone(&written), Rc::clone(&is_back));
    sim.client("client", async move {
        let mut client = Client::of("n1");
        let mut acknowledged = Vec::new();
        for number in 0..100 {
            let key = format!("key{number}");
            if let Ok(Ok(_)) = timeout(Duration::from_secs(5), client.put(&key, "value")).await {
                acknowledged.push(key);
                count.set(count.get() + 1);
            }
        }
        assert!(has_restarted.get() && acknowledged.len() >= 90, "{}", acknowledged.len());
        for key in acknowledged {
            let value = retry(async || client.get(&key).await).await;
            assert_eq!(value.as_deref(), Some("value"), "{key} is lost");
        }
        Ok(())
    });
    while !sim.step().unwrap() {
        if written.get() == 50 && !is_back.replace(true) {
            sim.crash("n1");
            disk.power_loss(Time(0) + sim.elapsed());
            sim.bounce("n1");
        }
    }
}

#[test]
fn a_lagging_member_is_sent_a_snapshot() {
    /// Enough rows for the database to be sent in about a dozen chunks.
    const ROWS: usize = 50;
    let mut sim = simulation(5);
    for name in MEMBERS {
        let few =
            Config { snapshot_count: 10, snapshot_catchup_entries: 1, ..config(name, &MEMBERS) };
        add_configured(&mut sim, name, few);
    }
    sim.client("client", async {
        let (leader, others) = find_leader().await;
        let (mut client, late) = (Client::of(leader), others[0]);
        [leader, others[1]].iter().for_each(|other| turmoil::partition(late, *other));
        let value = "v".repeat(1 << 16);
        for number in 0..ROWS {
            retry(async || client.put(&format!("key{number}"), &value).await).await;
        }
        [leader, others[1]].iter().for_each(|other| turmoil::repair(late, *other));
        let mut late = Client::of(late);
        for number in 0..ROWS {
            let found = retry(async || late.get(&format!("key{number}")).await).await;
            assert!(found.as_ref() == Some(&value), "key{number} is missing");
        }
        Ok(())
    });
    sim.run().unwrap();
}

#[test]
fn a_stalled_watcher_blocks_no_writes_and_misses_no_events() {
    const EVENTS: usize = 200;
    let mut sim = simulation(3);
    add_member(&mut sim, "n1", &["n1"]);
    sim.client("client", async {
        let (mut watcher, mut writer) = (Client::of("n1"), Client::of("n1"));
        retry(async || writer.put("other", "value").await).await;
        let create = pb::WatchCreateRequest { key: "key".into(), ..Default::default() };
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let mut events = watcher.watch(iter([request]).chain(pending())).await?;
        let created = events.next().await.unwrap()?;
        assert!(created.created);
        // More than all windows and buffers hold.
        let value = "v".repeat(1 << 16);
        for number in 0..EVENTS {
            let value = format!("{number} {value}");
            let put = timeout(Duration::from_secs(1), writer.put("key", &value)).await;
            put.expect("it waits for the watcher")?;
        }
        let mut seen = 0;
        while seen < EVENTS {
            for event in events.next().await.unwrap()?.events {
                let value = event.kv.unwrap().value;
                assert!(
                    value.starts_with(format!("{seen} ").as_bytes()),
                    "event {seen} is missing"
                );
                seen += 1;
            }
        }
        Ok(())
    });
    sim.run().unwrap();
}

#[test]
fn a_cancelled_write_may_still_be_applied() {
    let mut sim = simulation(4);
    add_cluster(&mut sim);
    sim.client("client", async {
        let (leader, others) = find_leader().await;
        let mut client = Client::of(leader);
        client.put("key", "first").await?;
        // Delay the leader's messages by less than the election timeout.
        others.iter().for_each(|other| turmoil::hold(leader, *other));
        let put = timeout(Duration::from_millis(200), client.put("key", "second")).await;
        assert!(put.is_err(), "nobody could agree to it: {put:?}");
        others.iter().for_each(|other| turmoil::release(leader, *other));
        let value = retry(async || client.get("key").await).await;
        assert_eq!(value.as_deref(), Some("second"));
        Ok(())
    });
    sim.run().unwrap();
}
