//! An etcd cluster that misbehaves, for the tests of applications on [madsim]. The crate is empty
//! unless it is built with `RUSTFLAGS="--cfg madsim"`.
//!
//! A `Test` runs a scenario beside the nodes that you add to a madsim runtime. They reach the
//! members through a `Channel`, which the real crate `etcd-client` and any tonic client take. Their
//! calls are checked with the rest of the history. `docs/applications/rust.md` is the guide.
//!
//! [madsim]: https://docs.rs/madsim
#![cfg(madsim)]

mod hosts;

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

pub use detsim_hosted::{Channel, ChannelOptions, Draw, Failure, InvalidAction};
use detsim_hosted::{Runtime, Simulator, panic_message, run_once};
use madsim::Config;
use madsim::net::{TcpListener, TcpStream};
use madsim::time::TimeHandle;

pub use self::hosts::{Result, Sim};

/// A scenario that runs beside an application on madsim.
pub type Test = detsim_hosted::Test<Madsim>;
/// The cluster, as the application's nodes see it.
pub type Cluster = detsim_hosted::Cluster<Madsim>;

/// madsim, as the host of a cluster.
pub struct Madsim {
    sim: Sim,
    elapsed: Duration,
}

impl Runtime for Madsim {
    type Stream = TcpStream;
    type Listener = TcpListener;

    async fn connect(host: &str, port: u16) -> io::Result<TcpStream> {
        TcpStream::connect((host, port)).await
    }

    async fn bind(port: u16) -> io::Result<TcpListener> {
        TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await
    }

    async fn accept(listener: &TcpListener) -> io::Result<TcpStream> {
        Ok(listener.accept().await?.0)
    }

    fn spawn(task: impl Future<Output = ()> + Send + 'static) {
        madsim::task::spawn(task);
    }

    fn sleep(time: Duration) -> impl Future<Output = ()> + Send + Sync + 'static {
        madsim::time::sleep(time)
    }

    #[allow(clippy::disallowed_types, reason = "madsim's clock is simulated")]
    fn now() -> std::time::Instant {
        TimeHandle::current().now_instant()
    }
}

impl Simulator for Madsim {
    const NAME: &'static str = "madsim";
    type Config = Config;
    type Sim = Sim;

    fn config() -> Config {
        let mut config = Config::default();
        // This equals the default of `option latency`.
        config.net.send_latency = Duration::from_micros(100)..Duration::from_millis(1);
        config
    }

    fn new(config: Config, seed: u64) -> Madsim {
        let runtime = madsim::runtime::Runtime::with_seed_and_config(seed, config);
        Madsim { sim: Sim::new(runtime), elapsed: Duration::ZERO }
    }

    fn sim(&mut self) -> &mut Sim {
        &mut self.sim
    }

    fn add_host(&mut self, name: &str, ip: IpAddr, task: impl Future<Output = Result> + 'static) {
        self.sim.add_node(name, ip, run_once(name, task));
    }

    fn step(&mut self) -> std::result::Result<(), String> {
        let step = async {
            madsim::time::sleep(Duration::from_millis(1)).await;
            TimeHandle::current().elapsed()
        };
        let stepped = catch_unwind(AssertUnwindSafe(|| self.sim.runtime().block_on(step)));
        self.elapsed = stepped.map_err(|panic| panic_message(&*panic))?;
        self.sim.take_error().map_or(Ok(()), Err)
    }

    fn elapsed(&self) -> Duration {
        self.elapsed
    }

    fn is_finished(&self) -> bool {
        !self.sim.has_clients()
    }
}
