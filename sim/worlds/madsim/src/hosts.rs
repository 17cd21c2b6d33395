//! Builds turmoil-style hosts and clients from madsim's nodes and tasks.

use std::cell::Cell;
use std::net::{IpAddr, Ipv4Addr};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::time::Duration;

use detsim_hosted::{HostResult, run_once};
use madsim::net::NetSim;
use madsim::runtime::{Handle, Runtime};
use madsim::task::NodeId;
use send_wrapper::SendWrapper;

/// What the software of a host or a client returns. An error fails the run.
pub type Result<T = ()> = HostResult<T>;

/// An application's host gets this address, plus the number of nodes that were added before it.
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 128, 0);

/// A madsim runtime, with the application's hosts. They share `10.0.0.0/16` with the cluster.
pub struct Sim {
    runtime: Runtime,
    nodes: Vec<NodeId>,
    /// How many clients have not returned.
    clients: Rc<Cell<u32>>,
    /// The first error of a host since the last step.
    error: Rc<Cell<Option<String>>>,
}

impl Sim {
    /// Adds a node that others find by its name, and whose task must succeed before the scenario
    /// ends.
    pub fn client(&mut self, name: impl AsRef<str>, task: impl Future<Output = Result> + 'static) {
        let clients = Rc::clone(&self.clients);
        clients.set(clients.get() + 1);
        let task = run_once(name.as_ref(), task);
        self.host(name, move || {
            let task = task();
            let clients = Rc::clone(&clients);
            async move {
                task.await?;
                clients.set(clients.get() - 1);
                Ok(())
            }
        });
    }

    /// Adds a node that others find by its name. Its software need not return, and is called anew
    /// at each restart.
    pub fn host<F: Future<Output = Result> + 'static>(
        &mut self,
        name: impl AsRef<str>,
        software: impl Fn() -> F + 'static,
    ) {
        let ip = Ipv4Addr::from_bits(FIRST_ADDRESS.to_bits() + self.nodes.len() as u32);
        self.add_node(name.as_ref(), ip.into(), software);
    }

    /// Kills a host's tasks, and resets its connections.
    pub fn crash(&mut self, name: &str) {
        self.runtime.block_on(async { Handle::current().kill(name) });
    }

    /// Crashes a host, and starts its software again.
    pub fn bounce(&mut self, name: &str) {
        self.crash(name);
        self.runtime.block_on(async { Handle::current().restart(name) });
    }

    /// The runtime, for all else that madsim can do: to pause a node, for instance.
    pub fn runtime(&self) -> &Runtime {
        &self.runtime
    }

    pub(crate) fn new(runtime: Runtime) -> Sim {
        Sim { runtime, nodes: Vec::new(), clients: Rc::default(), error: Rc::default() }
    }

    pub(crate) fn add_node<F: Future<Output = Result> + 'static>(
        &mut self,
        name: &str,
        ip: IpAddr,
        software: impl Fn() -> F + 'static,
    ) {
        // madsim asks for `Send`, but runs all nodes on this thread.
        let shared = SendWrapper::new(Rc::new((name.to_owned(), software, Rc::clone(&self.error))));
        let node = self.runtime.create_node().name(name).ip(ip).init(move || {
            let shared = Rc::clone(&shared);
            async move {
                let (name, software, first_error) = &*shared;
                // The name is registered here, because only a task can reach madsim's network.
                NetSim::current().add_dns_record(name, ip);
                // Yield once, so that every node has registered its name before any software runs.
                madsim::time::sleep(Duration::ZERO).await;
                if let Err(error) = software().await {
                    first_error.set(first_error.take().or(Some(error.to_string())));
                }
            }
        });
        self.nodes.push(node.build().id());
    }

    pub(crate) fn take_error(&self) -> Option<String> {
        self.error.take()
    }

    pub(crate) fn has_clients(&self) -> bool {
        self.clients.get() > 0
    }
}

impl Drop for Sim {
    /// Kills all nodes. A waiting task and its waker keep each other alive, so each run would
    /// otherwise leak them.
    fn drop(&mut self) {
        // A panic of a task that is still running is of no interest any more.
        let _ = catch_unwind(AssertUnwindSafe(|| {
            self.runtime.block_on(async {
                self.nodes.iter().for_each(|node| Handle::current().kill(*node));
                madsim::time::sleep(Duration::ZERO).await;
            });
        }));
    }
}
