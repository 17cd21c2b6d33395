//! The trait that another simulator, such as turmoil or madsim, implements to host a cluster.

use std::cell::Cell;
use std::error::Error;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};

/// What the software of a host returns.
pub type HostResult<T = ()> = Result<T, Box<dyn Error>>;

/// The network and timers of a simulator. These functions panic unless a task on one of its hosts
/// calls them.
pub trait Runtime: 'static {
    /// A TCP connection.
    type Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static;
    /// A listening TCP socket.
    type Listener: Send + Sync;

    /// Connects to a host by its name.
    fn connect(host: &str, port: u16) -> impl Future<Output = io::Result<Self::Stream>> + Send;
    /// Listens on a port of all the host's addresses.
    fn bind(port: u16) -> impl Future<Output = io::Result<Self::Listener>> + Send;
    /// Takes the next connection.
    fn accept(listener: &Self::Listener) -> impl Future<Output = io::Result<Self::Stream>> + Send;
    /// Starts a task on this host.
    fn spawn(task: impl Future<Output = ()> + Send + 'static);
    /// Waits in simulated time.
    fn sleep(time: Duration) -> impl Future<Output = ()> + Send + Sync + 'static;
    /// Reads the host's simulated monotonic clock.
    #[allow(clippy::disallowed_types, reason = "hyper wants this type, with any clock behind it")]
    fn now() -> std::time::Instant;
}

/// A simulation that can be set up and advanced step by step.
pub trait Simulator: Runtime {
    /// The name of its world.
    const NAME: &'static str;
    /// The simulator's own settings.
    type Config;
    /// The type to which the application adds its hosts.
    type Sim;

    /// The settings of a network within one data centre.
    fn config() -> Self::Config;
    /// A simulation without hosts and without a time limit, at time zero.
    fn new(config: Self::Config, seed: u64) -> Self;
    /// The simulation, for the application.
    fn sim(&mut self) -> &mut Self::Sim;
    /// Adds a host that others find by its name. `ip` is used only by a simulator that does not
    /// assign addresses itself.
    fn add_host(
        &mut self,
        name: &str,
        ip: IpAddr,
        task: impl Future<Output = HostResult> + 'static,
    );
    /// Runs all hosts for a millisecond or more.
    ///
    /// # Errors
    ///
    /// With the error or the panic of one of the application's tasks. The simulation may be stepped
    /// again.
    fn step(&mut self) -> Result<(), String>;
    /// The simulated time so far.
    fn elapsed(&self) -> Duration;
    /// Whether all the application's clients have returned.
    fn is_finished(&self) -> bool;
}

/// Wraps a future as the software of a host. A future runs only once, so restarting the host fails.
pub fn run_once<F: Future<Output = HostResult> + 'static>(
    host: &str,
    task: F,
) -> impl Fn() -> Pin<Box<dyn Future<Output = HostResult>>> + use<F> {
    let task = Cell::new(Some(task));
    let refusal = format!("the host {host} cannot be restarted");
    move || {
        let task = task.take().ok_or_else(|| refusal.clone());
        Box::pin(async move { task?.await })
    }
}
