//! The shared tests on turmoil, and what turmoil's own faults do to a cluster.

#[path = "../../hosted/tests/suite/mod.rs"]
#[cfg(test)]
mod suite;

use std::time::Duration;

use detsim_turmoil::{self as library, Cluster, Draw, Sim, Test};
use tokio::time::{self, sleep};

use self::suite::{Client, calm, find_leader, one, register, retry};

const WORLD: &str = "turmoil";

/// Only if the members' bytes cross turmoil's network can it hold them back.
#[test]
fn a_leader_whose_links_turmoil_holds_is_replaced() {
    let client = async |cluster: Cluster| {
        let (leader, others) = find_leader(&cluster).await;
        others.iter().for_each(|other| turmoil::hold(&*leader, &**other));
        sleep(Duration::from_secs(3)).await;
        assert!(!Client::of(&cluster, &leader).leads().await?);
        others.iter().for_each(|other| turmoil::release(&*leader, &**other));
        let mut old = Client::of(&cluster, &leader);
        retry(async || old.put("key", "value").await).await;
        Ok(())
    };
    calm("n1 n2 n3", 6).run(one(client)).unwrap();
}

/// turmoil's partitions drop the segments of a connection without closing it.
async fn nemesis(cluster: Cluster) -> turmoil::Result {
    let mut random = cluster.random();
    for fault in [turmoil::partition, turmoil::partition_oneway, turmoil::hold] {
        sleep(Duration::from_secs(1)).await;
        let mut others = cluster.members();
        let victim = others.remove(random.below(3) as usize);
        others.iter().for_each(|other| fault(victim.clone(), other.clone()));
        sleep(Duration::from_millis(200 + random.below(1_500))).await;
        for other in others {
            turmoil::release(&*victim, &*other);
            turmoil::repair(&*victim, &*other);
        }
    }
    Ok(())
}

#[test]
fn histories_are_linearizable_under_the_faults_of_turmoil() {
    let application = |sim: &mut Sim, cluster: &Cluster| {
        register(sim, cluster);
        sim.client("nemesis", nemesis(cluster.clone()));
    };
    let test = Test::new("cluster n1 n2 n3\nstart all\nrun 9s\ncheck linearizability log raft");
    let test = test.configure(|it| _ = it.max_message_latency(Duration::from_millis(20)));
    test.seeds(1..=2).run(application).unwrap();
}
