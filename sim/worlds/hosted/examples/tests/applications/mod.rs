//! Applications of the unchanged crate `etcd-client`. They run on either simulator: `library` is
//! `detsim_turmoil` or `detsim_madsim`, and `time` is that of tokio or of madsim.

mod cache;
mod first;
mod worker;

use etcd_client::{Channel, Client};

use crate::library::{Cluster, Failure};

async fn connect(cluster: &Cluster) -> Result<Client, etcd_client::Error> {
    Client::from_channel(Channel::Custom(cluster.channel()), None).await
}

/// Requires that a test fails with these words, and that the guide quotes them.
fn fails_with(result: Result<(), Failure>, words: &str) {
    let failure = result.expect_err("some seed finds the bug").to_string();
    println!("{failure}");
    assert!(failure.contains(words));
    assert!(include_str!("../../../../../../docs/applications/rust.md").contains(words));
}
