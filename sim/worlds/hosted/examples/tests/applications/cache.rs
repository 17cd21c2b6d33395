//! An example application that caches a service registry. After a compaction it must list the keys
//! again. The faulty version only resumes its watch, and so misses the compacted changes.

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_client::{Client, Error, GetOptions, WatchOptions};

use super::{connect, fails_with};
use crate::library::{self, Cluster, Failure, Sim, Test};
use crate::time::sleep;

const SCENARIO: &str = "
    cluster n1 n2 n3
    start all
    nemesis kill every=1s..2s for=1s
    run 15s
    heal
    converge
    check all";

const PREFIX: &str = "services/";

/// The services that were registered up to a revision.
struct Cache {
    services: BTreeSet<Vec<u8>>,
    revision: i64,
}

impl Cache {
    /// A new cluster is empty at revision 1.
    fn new() -> Cache {
        Cache { services: BTreeSet::new(), revision: 1 }
    }

    async fn list(etcd: &mut Client) -> Result<Cache, Error> {
        let all = etcd.get(PREFIX, Some(GetOptions::new().with_prefix())).await?;
        let services = all.kvs().iter().map(|pair| pair.key().to_vec()).collect();
        Ok(Cache { services, revision: all.header().unwrap().revision() })
    }

    /// Applies events until the watch ends.
    async fn follow(&mut self, etcd: &mut Client, lists_again: bool) -> Result<(), Error> {
        let options = WatchOptions::new().with_prefix().with_start_revision(self.revision + 1);
        let mut watch = etcd.watch(PREFIX, Some(options)).await?;
        while let Some(message) = watch.message().await? {
            if message.compact_revision() > 0 {
                match lists_again {
                    true => *self = Cache::list(etcd).await?,
                    false => self.revision = message.compact_revision() - 1,
                }
                break;
            }
            for pair in message.events().iter().filter_map(|event| event.kv()) {
                self.services.insert(pair.key().to_vec());
                self.revision = pair.mod_revision();
            }
            self.compare(etcd).await;
        }
        Ok(())
    }

    /// The test's property: the cache has what etcd had at the same revision.
    async fn compare(&self, etcd: &mut Client) {
        let options = GetOptions::new().with_prefix().with_count_only();
        if let Ok(then) = etcd.get(PREFIX, Some(options.with_revision(self.revision))).await {
            let missing = then.count() - self.services.len() as i64;
            assert!(missing == 0, "the cache has missed services: {missing}");
        }
    }
}

async fn serve(cluster: Cluster, lists_again: bool) -> library::Result {
    let mut etcd = connect(&cluster).await?;
    let mut cache = Cache::new();
    loop {
        let _ = cache.follow(&mut etcd, lists_again).await;
        sleep(Duration::from_millis(500)).await;
    }
}

/// Registers ten services a second, and compacts after every twentieth.
async fn register(cluster: Cluster) -> library::Result {
    let mut etcd = connect(&cluster).await?;
    for number in 1..=u32::MAX {
        let put = etcd.put(format!("{PREFIX}{number}"), "up", None).await;
        if let Ok(put) = put
            && number % 20 == 0
        {
            let _ = etcd.compact(put.header().unwrap().revision(), None).await;
        }
        sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

fn registry(lists_again: bool) -> impl Fn(&mut Sim, &Cluster) {
    move |sim, cluster| {
        let one = cluster.clone();
        let other = cluster.clone();
        sim.host("services", move || register(one.clone()));
        sim.host("cache", move || serve(other.clone(), lists_again));
    }
}

#[test]
fn resuming_from_the_compaction() {
    let result = Test::new(SCENARIO).seeds(1..=20).run(registry(false));
    fails_with(result, "the cache has missed services");
}

#[test]
fn listing_again() -> Result<(), Failure> {
    Test::new(SCENARIO).seeds(1..=20).run(registry(true))
}

#[test]
fn repeats_itself() -> Result<(), Failure> {
    Test::new(SCENARIO).seeds(1..=3).run_twice(registry(true))
}
