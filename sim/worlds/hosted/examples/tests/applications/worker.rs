//! Workers that number invoices under a lock. Without a fencing token, one whose lease has expired
//! still writes.

use std::time::Duration;

use etcd_client::TxnOpResponse;
use etcd_client::{Client, Compare, CompareOp, Error, LockOptions, PutOptions, Txn, TxnOp};

use super::{connect, fails_with};
use crate::library::{self, Cluster, Failure, Sim, Test};
use crate::time::sleep;

const SCENARIO: &str = "
    cluster n1 n2 n3
    start all
    nemesis pause every=1s..2s for=3s..4s
    run 15s
    heal
    converge
    check all";

/// Takes the lock, and draws the next number.
async fn draw_number(etcd: &mut Client, lease: i64, is_fenced: bool) -> Result<(), Error> {
    let lock = etcd.lock("lock", Some(LockOptions::new().with_lease(lease))).await?;
    let last = etcd.get("number", None).await?.kvs().first().map_or(0, number);
    let put = TxnOp::put("number", (last + 1).to_string(), Some(PutOptions::new().with_prev_key()));
    let mut write = Txn::new();
    if is_fenced {
        // The lock's key is the token: it goes with the lease, and is never created again.
        write = write.when([Compare::create_revision(lock.key(), CompareOp::Greater, 0)]);
    }
    if let [TxnOpResponse::Put(put)] = &*etcd.txn(write.and_then([put])).await?.op_responses() {
        let replaced = put.prev_key().map_or(0, number);
        assert!(replaced == last, "invoice {} was issued twice", last + 1);
    }
    Ok(())
}

fn number(pair: &etcd_client::KeyValue) -> u64 {
    pair.value_str().unwrap().parse().unwrap()
}

async fn work(cluster: Cluster, is_fenced: bool) -> library::Result {
    let mut etcd = connect(&cluster).await?;
    loop {
        if let Ok(lease) = etcd.lease_grant(2, None).await {
            // A failed attempt issues nothing, and its lease expires.
            let _ = draw_number(&mut etcd, lease.id(), is_fenced).await;
            let _ = etcd.lease_revoke(lease.id()).await;
        }
        sleep(Duration::from_millis(20)).await;
    }
}

fn workers(is_fenced: bool) -> impl Fn(&mut Sim, &Cluster) {
    move |sim, cluster| {
        for name in ["a", "b", "c"] {
            let cluster = cluster.clone();
            sim.host(name, move || work(cluster.clone(), is_fenced));
        }
    }
}

#[test]
fn without_a_fencing_token() {
    fails_with(Test::new(SCENARIO).seeds(1..=20).run(workers(false)), "was issued twice");
}

#[test]
fn with_a_fencing_token() -> Result<(), Failure> {
    Test::new(SCENARIO).seeds(1..=20).run(workers(true))
}

#[test]
fn repeats_itself() -> Result<(), Failure> {
    Test::new(SCENARIO).seeds(1..=3).run_twice(workers(true))
}
