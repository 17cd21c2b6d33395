//! The shared tests on madsim, and what madsim's own faults do to a cluster.
#![cfg(madsim)]

#[path = "../../hosted/tests/suite/mod.rs"]
#[cfg(test)]
mod suite;

use std::time::Duration;

use detsim_madsim::{self as library, Cluster, Test};
use madsim::net::NetSim;
use madsim::runtime::Handle;
use madsim::time::{self, sleep};

use self::suite::{Client, calm, find_leader, one, register, retry};

const WORLD: &str = "madsim";

/// Only if the members' bytes cross madsim's network can it hold them back.
#[test]
fn a_leader_whose_node_madsim_clogs_is_replaced() {
    let client = async |cluster: Cluster| {
        let (leader, others) = find_leader(&cluster).await;
        let node = Handle::current().get_node(&*leader).unwrap().id();
        NetSim::current().clog_node(node);
        sleep(Duration::from_secs(3)).await;
        let [mut one, mut other] = [0, 1].map(|index| Client::of(&cluster, &others[index]));
        assert!(one.leads().await? || other.leads().await?);
        NetSim::current().unclog_node(node);
        let mut old = Client::of(&cluster, &leader);
        retry(async || old.put("key", "value").await).await;
        Ok(())
    };
    calm("n1 n2 n3", 15).run(one(client)).unwrap();
}

#[test]
fn histories_are_linearizable_on_slow_links() {
    let slow = Duration::from_millis(1)..Duration::from_millis(20);
    let test = Test::new("cluster n1 n2 n3\nstart all\nrun 9s\ncheck linearizability log raft");
    test.configure(move |it| it.net.send_latency = slow.clone()).run(register).unwrap();
}
