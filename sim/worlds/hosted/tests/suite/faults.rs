//! Tests how faults affect an application's clients, whether the scenario or a client injects them.

use std::time::Duration;

use detcd::proto::etcdserverpb as pb;
use detcd::proto::etcdserverpb::watch_request::RequestUnion;
use detsim::record::{Call, Operation, Outcome};
use tonic::Code;
use tonic::codegen::tokio_stream::{StreamExt, iter, pending};

use super::{Client, calm, one, retry};
use crate::library::{self, Cluster, Draw, Sim, Test};
use crate::time::{sleep, timeout};

const CHAOS: &str = "cluster n1 n2 n3
                     start all
                     nemesis partition every=1s..2s for=1s..2s
                     nemesis power-loss every=1s..3s for=500ms
                     nemesis half-open every=1s..3s clients=50%
                     run 8s
                     heal
                     converge
                     check all";

/// The leader and the followers.
pub async fn find_leader(cluster: &Cluster) -> (String, Vec<String>) {
    loop {
        let mut members = cluster.members();
        for index in 0..members.len() {
            if Client::of(cluster, &members[index]).leads().await.unwrap_or(false) {
                return (members.remove(index), members);
            }
        }
        sleep(Duration::from_millis(100)).await;
    }
}

/// Three clients that read and write one key for eight seconds.
pub fn register(sim: &mut Sim, cluster: &Cluster) {
    for name in ["a", "b", "c"] {
        let mut client = Client::new(cluster);
        let mut random = cluster.random();
        let work = async move {
            for number in 0..u32::MAX {
                sleep(Duration::from_millis(random.below(100))).await;
                match random.below(2) {
                    0 => drop(client.put("key", &format!("{name}{number}")).await),
                    _ => drop(client.get("key").await),
                }
            }
        };
        sim.client(name, async {
            timeout(Duration::from_secs(8), work).await.unwrap_err();
            Ok(())
        });
    }
}

#[test]
fn the_calls_of_clients_are_a_history_that_holds_under_faults() {
    for seed in 1..=2 {
        let history = Test::new(CHAOS).run_seed(seed, register).unwrap().observed.history;
        let is_acknowledged_put = |operation: &&Operation| {
            matches!((&operation.call, &operation.outcome), (Call::Put(_), Some(Outcome::Ok(_))))
        };
        let puts = history.operations.iter().filter(is_acknowledged_put).count();
        assert!(puts > 20, "seed {seed}: {puts} puts");
    }
}

#[test]
fn the_same_seed_gives_the_same_run() {
    Test::new(CHAOS).seeds(3..=3).run_twice(register).unwrap();
}

#[test]
fn writes_that_a_cluster_loses_are_found_though_the_application_checks_nothing() {
    let wiped = "cluster n1\nstart all\nrun 4s\nkill n1\nstart n1 wipe\nrun 5s\ncheck all";
    let record = Test::new(wiped).run(register).unwrap_err().record.unwrap();
    assert_eq!(record.signature, "linearizability/lost-write");
}

#[test]
fn acknowledged_writes_survive_a_power_loss() {
    let scenario = "cluster n1\nstart all\nrun 4s\npower-loss n1\nstart n1\nrun 5s\ncheck all";
    Test::new(scenario).seeds(1..=1).run(register).unwrap();
}

#[test]
fn a_leader_that_is_cut_off_is_replaced_and_catches_up() {
    let client = async |cluster: Cluster| {
        let (leader, others) = find_leader(&cluster).await;
        let mut old = Client::of(&cluster, &leader);
        let mut other = Client::of(&cluster, &others[0]);
        old.put("key", "before").await?;
        cluster.inject("partition leader | rest")?;
        assert_eq!(old.get("key").await.unwrap_err().code(), Code::DeadlineExceeded);
        retry(async || other.put("key", "during").await).await;
        cluster.inject("heal")?;
        assert_eq!(retry(async || old.get("key").await).await.as_deref(), Some("during"));
        Ok(())
    };
    let plan = calm("n1 n2 n3", 12).run_seed(1, one(client)).unwrap().observed.plan;
    assert!(plan.contains(" partition n"), "{plan}");
}

#[test]
fn a_channel_leaves_a_member_that_has_lost_its_power() {
    let client = async |cluster: Cluster| {
        let mut client = Client::new(&cluster);
        for member in cluster.members() {
            retry(async || client.put(&member, "value").await).await;
            cluster.inject(&format!("power-loss {member}"))?;
            assert!(retry(async || client.get(&member).await).await.is_some());
            cluster.inject("start all")?;
        }
        Ok(())
    };
    calm("n1 n2 n3", 25).run(one(client)).unwrap();
}

#[test]
fn a_member_that_was_down_is_sent_a_snapshot() {
    let client = async |cluster: Cluster| {
        let (leader, others) = find_leader(&cluster).await;
        let mut client = Client::of(&cluster, &leader);
        let late = &*others[0];
        cluster.inject(&format!("kill {late}"))?;
        let value = "v".repeat(1 << 16);
        for number in 0..20 {
            client.put(&format!("key{number}"), &value).await?;
        }
        sleep(Duration::from_secs(1)).await;
        cluster.inject("start all")?;
        let mut late = Client::of(&cluster, late);
        assert!(retry(async || late.get("key19").await).await == Some(value));
        Ok(())
    };
    let scenario = "cluster n1 n2 n3 snapshot-count=5 snapshot-catchup-entries=1
                    start all
                    run 10s
                    let old = leader
                    expect old log=\"sent database snapshot\"";
    Test::new(scenario).seeds(1..=1).run(one(client)).unwrap();
}

#[test]
fn a_stalled_watcher_blocks_no_writes_and_misses_no_events() {
    const EVENTS: usize = 100;
    let client = async |cluster: Cluster| {
        let mut watcher = Client::new(&cluster);
        let mut writer = Client::new(&cluster);
        retry(async || writer.put("other", "value").await).await;
        let create = pb::WatchCreateRequest { key: "key".into(), ..Default::default() };
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let mut events = watcher.watch(iter([request]).chain(pending())).await?;
        assert!(events.next().await.unwrap()?.created);
        // More than all windows and buffers hold.
        let value = "v".repeat(1 << 16);
        for number in 0..EVENTS {
            writer.put("key", &format!("{number} {value}")).await?;
        }
        let mut seen = 0;
        while seen < EVENTS {
            for event in events.next().await.unwrap()?.events {
                let is_next = event.kv.unwrap().value.starts_with(format!("{seen} ").as_bytes());
                assert!(is_next, "event {seen} is missing");
                seen += 1;
            }
        }
        Ok(())
    };
    calm("n1", 5).run(one(client)).unwrap();
}

#[test]
fn a_cancelled_write_may_still_be_applied() {
    let client = async |cluster: Cluster| {
        let mut client = Client::of(&cluster, &find_leader(&cluster).await.0);
        client.put("key", "first").await?;
        // For less than the election timeout.
        cluster.inject("pause follower")?;
        let put = timeout(Duration::from_millis(200), client.put("key", "second")).await;
        assert!(put.is_err(), "nobody could agree to it: {put:?}");
        cluster.inject("resume all")?;
        sleep(Duration::from_millis(100)).await;
        assert_eq!(client.get("key").await?.as_deref(), Some("second"));
        Ok(())
    };
    calm("n1 n2", 4).run(one(client)).unwrap();
}

#[test]
fn the_application_can_restart_its_own_hosts() {
    let application = |sim: &mut Sim, cluster: &Cluster| {
        let client = Client::new(cluster);
        sim.host("server", {
            let cluster = cluster.clone();
            move || count_start(Client::new(&cluster))
        });
        sim.client("operator", restart_server(cluster.clone(), client));
    };
    calm("n1", 4).run(application).unwrap();
}

async fn count_start(mut client: Client) -> library::Result {
    let starts = retry(async || client.get("starts").await).await.unwrap_or_default();
    client.put("starts", &format!("{starts}|")).await?;
    std::future::pending().await
}

async fn restart_server(cluster: Cluster, mut client: Client) -> library::Result {
    sleep(Duration::from_secs(2)).await;
    cluster.with_sim(|sim| sim.bounce("server"));
    sleep(Duration::from_secs(1)).await;
    assert_eq!(client.get("starts").await?.as_deref(), Some("||"));
    Ok(())
}
