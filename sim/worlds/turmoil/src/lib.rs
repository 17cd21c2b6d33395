//! An etcd cluster that misbehaves, for the tests of applications on [turmoil].
//!
//! A [`Test`] runs a scenario beside the hosts that you add to a turmoil simulation. They reach the
//! members through a [`Channel`], which the crate `etcd-client` and any tonic client take. Their
//! calls are checked with the rest of the history. `docs/applications/rust.md` is the guide.

use std::io;
use std::net::IpAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, UNIX_EPOCH};

pub use detsim_hosted::{Channel, ChannelOptions, Draw, Failure, InvalidAction};
use detsim_hosted::{Runtime, Simulator, panic_message, run_once};
use tokio::task::JoinError;
use turmoil::Builder;
pub use turmoil::Result;
use turmoil::net::{TcpListener, TcpStream};

/// A scenario that runs beside an application on turmoil.
pub type Test = detsim_hosted::Test<Turmoil>;
/// The cluster, as the application's hosts see it.
pub type Cluster = detsim_hosted::Cluster<Turmoil>;
/// The simulation that the application's hosts are added to.
pub type Sim = turmoil::Sim<'static>;

/// The Unix time at which the members' clocks start: 2025-01-01, as in
/// `sim/machine/kernel/src/clock.rs`.
const EPOCH_S: u64 = 1_735_689_600;

/// turmoil, as the host of a cluster.
pub struct Turmoil {
    sim: Sim,
    /// The last step has reported that all of turmoil's clients have completed.
    is_finished: bool,
    /// A step has panicked, so every later step would panic too. With `--cfg tokio_unstable`, a
    /// panic in any task has this effect.
    is_poisoned: bool,
}

impl Runtime for Turmoil {
    type Stream = TcpStream;
    type Listener = TcpListener;

    async fn connect(host: &str, port: u16) -> io::Result<TcpStream> {
        TcpStream::connect((host, port)).await
    }

    async fn bind(port: u16) -> io::Result<TcpListener> {
        TcpListener::bind(("0.0.0.0", port)).await
    }

    async fn accept(listener: &TcpListener) -> io::Result<TcpStream> {
        Ok(listener.accept().await?.0)
    }

    fn spawn(task: impl Future<Output = ()> + Send + 'static) {
        tokio::spawn(task);
    }

    fn sleep(time: Duration) -> impl Future<Output = ()> + Send + Sync + 'static {
        tokio::time::sleep(time)
    }

    #[allow(clippy::disallowed_types, reason = "tokio's clock is simulated")]
    fn now() -> std::time::Instant {
        tokio::time::Instant::now().into_std()
    }
}

impl Simulator for Turmoil {
    const NAME: &'static str = "turmoil";
    type Config = Builder;
    type Sim = Sim;

    fn config() -> Builder {
        let mut builder = Builder::new();
        // turmoil's clock starts at the real time by default.
        builder.epoch(UNIX_EPOCH + Duration::from_secs(EPOCH_S));
        // With zero latency, a connection could arrive in the first step, before its target
        // listens.
        builder.min_message_latency(Duration::from_micros(100));
        builder.max_message_latency(Duration::from_millis(1)).enable_random_order();
        builder
    }

    fn new(mut builder: Builder, seed: u64) -> Turmoil {
        let sim = builder.rng_seed(seed).simulation_duration(Duration::MAX).build();
        Turmoil { sim, is_finished: false, is_poisoned: false }
    }

    fn sim(&mut self) -> &mut Sim {
        &mut self.sim
    }

    fn add_host(&mut self, name: &str, _: IpAddr, task: impl Future<Output = Result> + 'static) {
        self.sim.host(name, run_once(name, task));
    }

    fn step(&mut self) -> std::result::Result<(), String> {
        if self.is_poisoned {
            // The panic was returned once. The caller's own clock goes on until the run ends.
            return Ok(());
        }
        let stepped = catch_unwind(AssertUnwindSafe(|| self.sim.step()));
        self.is_poisoned = stepped.is_err();
        self.is_finished = stepped.map_err(|panic| panic_message(&*panic))?.map_err(describe)?;
        Ok(())
    }

    fn elapsed(&self) -> Duration {
        self.sim.elapsed()
    }

    fn is_finished(&self) -> bool {
        self.is_finished
    }
}

/// A host's error, or its panic without the task's ID, which differs between runs.
fn describe(error: Box<dyn std::error::Error>) -> String {
    match error.downcast::<JoinError>().map(|error| error.try_into_panic()) {
        Ok(Ok(panic)) => panic_message(&*panic),
        Ok(Err(cancelled)) => cancelled.to_string(),
        Err(error) => error.to_string(),
    }
}
