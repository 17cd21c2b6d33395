//! The tests that `detsim-turmoil` and `detsim-madsim` share. Each crate defines `library`, `time`
//! and `WORLD` before it includes them. Their client is tonic, so they also test detcd against a
//! third-party HTTP/2 implementation.

mod client;
mod faults;
mod reports;

use std::time::Duration;

use tonic::Status;

pub use self::client::Client;
pub use self::faults::{find_leader, register};
use crate::library::{self, Cluster, Sim, Test};
use crate::time::sleep;

/// A scenario that leaves all faults to the application, which has this many seconds.
pub fn calm(cluster: &str, seconds: u32) -> Test {
    let rest = "heal\nconverge\ncheck all";
    Test::new(&format!(
        "option accept=no-effect\ncluster {cluster}\nstart all\nrun {seconds}s\n{rest}"
    ))
    .seeds(1..=1)
}

/// An application of one client.
pub fn one<F: Future<Output = library::Result> + 'static>(
    client: impl Fn(Cluster) -> F + Sync,
) -> impl Fn(&mut Sim, &Cluster) + Sync {
    move |sim, cluster| sim.client("client", client(cluster.clone()))
}

/// Repeats a request until it succeeds.
pub async fn retry<T>(mut ask: impl AsyncFnMut() -> Result<T, Status>) -> T {
    loop {
        match ask().await {
            Ok(answer) => return answer,
            Err(_) => sleep(Duration::from_millis(50)).await,
        }
    }
}
