#!/usr/bin/env bash
# madsim-etcd-client 0.7.0: the simulated etcd takes the other branch, and uses revisions twice.
#
# Expected: the package stands in for a real client and server in simulated tests: "acts like
# etcd-client". So a transaction that compares takes the branch that it takes in etcd, and each
# change of the store has a revision of its own.
# Instead: to etcd the value of a missing key is neither equal to "x" nor different from it; the
# simulation says that it is different. Two keys of one transaction get two revisions there, and the
# next write gets the second of them again.
# Why it matters: "write unless it says x" writes in the tests and does not in production. Code that
# orders or caches by revision sees two writes as one, or one as two.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

RUSTFLAGS='--cfg madsim' rust_program 'madsim = "=0.2.34"' 'madsim-etcd-client = "=0.7.0"' <<'END'
use madsim::runtime::{Handle, Runtime};
use madsim_etcd_client::{Client, Compare, CompareOp, SimServer, Txn, TxnOp};
use std::time::Duration;

async fn converse() -> madsim_etcd_client::Result<()> {
    let mut etcd = Client::connect(["10.0.0.1:2379"], None).await?.kv_client();
    let differs = Compare::value("missing", CompareOp::NotEqual, "x");
    let answer = etcd.txn(Txn::new().when([differs])).await?;
    println!("simulated: a missing value is not x: {}", answer.succeeded());

    let both = [TxnOp::put("a", "", None), TxnOp::put("b", "", None)];
    etcd.txn(Txn::new().and_then(both)).await?;
    etcd.put("c", "", None).await?;
    print!("simulated: a and b written together, then c, at revisions");
    for key in ["a", "b", "c"] {
        print!(" {}", etcd.get(key, None).await?.kvs()[0].mod_revision());
    }
    println!();
    Ok(())
}

fn main() {
    Runtime::with_seed_and_config(7, Default::default()).block_on(async {
        let handle = Handle::current();
        let node = |address: &str| handle.create_node().ip(address.parse().unwrap()).build();
        node("10.0.0.1").spawn(SimServer::builder().serve("10.0.0.1:2379".parse().unwrap()));
        madsim::time::sleep(Duration::from_secs(1)).await;
        node("10.0.0.2").spawn(converse()).await.unwrap().unwrap();
    });
}
END

start_etcd 3.6.17
etcd_tool etcdctl 3.6.17

both() {
    local ask=("$tool" --endpoints "$endpoint") branch
    "$program"
    branch=$(printf 'value("missing") != "x"\n\n\n\n' | "${ask[@]}" txn | head -n 1)
    echo "etcd: a missing value is not x: $([ "$branch" = SUCCESS ] && echo true || echo false)"
    printf '\nput a ""\nput b ""\n\n\n' | "${ask[@]}" txn >"$work/answer"
    "${ask[@]}" put c "" >"$work/answer"
    "${ask[@]}" get a d --write-out=fields | sed -n 's/^"ModRevision" : //p' |
        xargs echo "etcd: a and b written together, then c, at revisions"
}

shows both <<'END'
simulated: a missing value is not x: true
simulated: a and b written together, then c, at revisions 2 3 3
etcd: a missing value is not x: false
etcd: a and b written together, then c, at revisions 2 2 3
END
