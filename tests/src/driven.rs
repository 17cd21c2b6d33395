//! A minimal host for one node: writes are durable immediately, and time jumps to the next
//! deadline when the member is idle. There are no peers, and the test is the only client.

use std::sync::Arc;

use detcd::api::{Request, Response};
use detcd::config::{CompatVersion, Config};
use detcd::driver::disk::{DiskEvent, LogDone};
use detcd::driver::node::{Context, Node, NodeAction, Transport};
use detcd::driver::open::{self, OpenError, OpenSettings};
use detcd::driver::workers::DatabaseWorker;
use detcd::id::RequestId;
use detcd::member::io::{CallOptions, Input, Output};
use detcd::report::LogLine;
use detcd::storage::backend::{BoltEngine, Failure, LogStore};
use detcd::storage::bolt::BoltOptions;
use detcd::storage::disk::Disk;
use detcd::storage::wal::WalSettings;
use detcd::time::{Monotonic, Now, Wall};

/// A member that needs more steps than this to reach a condition is considered hung.
const STEPS_MAX: usize = 400;

/// Why the member is not serving.
#[derive(Clone, Debug)]
pub(crate) enum Refusal {
    /// The member exited. Holds its last log line, with all fields.
    Exits(String),
    /// The member makes no progress.
    Stalls,
}

/// A node with its disk: every write is durable at once.
pub(crate) struct Driven {
    node: Node,
    client: Client,
    log: Option<LogStore>,
    database: DatabaseWorker,
    now: u64,
    last_line: String,
    /// Indexes of the snapshots that it saved.
    pub(crate) saved: Vec<u64>,
}

/// The node's transport, which keeps the last reply.
struct Client(Option<Response>);

impl Transport for Client {
    fn send(&mut self, output: Output, _: &mut Context<'_>) {
        match output {
            Output::Reply { result, .. } => self.0 = (*result).ok(),
            Output::Peers(_) => {}
            other => panic!("a member alone does not ask for {other:?}"),
        }
    }

    fn on_disk_event(&mut self, event: DiskEvent, _: &mut Context<'_>) {
        panic!("it has no peers: {event:?}");
    }
}

fn format_line(line: &LogLine) -> String {
    let fields = line.fields.iter().map(|(name, value)| format!(" {name}={value}"));
    line.message.clone() + &fields.collect::<String>()
}

fn refusal(failure: Failure) -> Refusal {
    Refusal::Exits(format_line(&failure.line(CompatVersion::V3_6)))
}

impl Driven {
    /// Starts a member from the data directory and waits until it serves.
    pub(crate) fn start(
        disk: &Arc<dyn Disk>,
        config: Config,
        pages: BoltOptions,
        wal: WalSettings,
    ) -> Result<Driven, Refusal> {
        let engine = BoltEngine::new(pages);
        let settings = OpenSettings { engine, wal, locate: str::to_owned };
        let opened = match open::open(disk, &config, &settings, &mut Vec::new()) {
            Ok(opened) => opened,
            Err(OpenError::Failed(failure)) => return Err(refusal(failure)),
            Err(OpenError::Refused(stop)) => return Err(Refusal::Exits(stop.reason)),
        };
        let mut node = Node::new(config);
        node.opened(Ok(opened.image), [7; 32], at(0));
        let mut driven = Driven {
            node,
            client: Client(None),
            log: Some(opened.log),
            database: opened.database,
            now: 0,
            last_line: String::new(),
            saved: Vec::new(),
        };
        driven.settle(|driven| driven.node.is_serving())?;
        Ok(driven)
    }

    fn perform(&mut self, action: NodeAction) -> Result<(), Failure> {
        match action {
            NodeAction::Log(job) => {
                let done = self.log.as_mut().expect("it is open").perform(job)?;
                if let LogDone::Saved(mark) = &done {
                    self.saved.push(mark.index);
                }
                self.node.log_done(Ok(done));
            }
            NodeAction::Database(job) => self.node.database_done(Ok(self.database.perform(job)?)),
            NodeAction::CloseLog => {
                self.node.log_closed(self.log.take().expect("it is open").close().map(drop));
            }
            NodeAction::Work(work) => self.node.submit(Input::WorkDone(Box::new(work.run()))),
            NodeAction::LogLine(line) => self.last_line = format_line(&line),
            NodeAction::Ready => {}
            other => panic!("a member alone does not ask for {other:?}"),
        }
        Ok(())
    }

    /// Steps the node until the condition holds. Fails if it exits first.
    fn settle(&mut self, holds: impl Fn(&Driven) -> bool) -> Result<(), Refusal> {
        for _ in 0..STEPS_MAX {
            self.node.step(at(self.now), &mut self.client);
            for action in std::mem::take(&mut self.node.queues.actions) {
                self.perform(action).map_err(refusal)?;
            }
            if let Some(stop) = self.node.exit() {
                return Err(Refusal::Exits(format!("{} {}", self.last_line, stop.reason)));
            }
            if !self.node.has_work(0) {
                if holds(self) {
                    return Ok(());
                }
                self.now = self.now.max(self.node.next_deadline().as_nanos());
            }
        }
        Err(Refusal::Stalls)
    }

    /// Advances time by one second.
    pub(crate) fn rest(&mut self) {
        let until = self.now + 1_000_000_000;
        self.settle(|driven| driven.now >= until).unwrap();
    }

    pub(crate) fn ask(&mut self, request: Request) -> Result<Response, Refusal> {
        let id = RequestId(self.now);
        let options = CallOptions::default();
        let request = Box::new(request);
        self.node.submit(Input::Request { id, request, options });
        self.settle(|driven| driven.client.0.is_some())?;
        Ok(self.client.0.take().expect("it was waited for"))
    }

    /// Shuts the member down gracefully, flushing all its writes.
    pub(crate) fn stop(mut self) {
        self.rest();
        self.node.shut_down(at(self.now), &mut self.client);
        self.settle(|_| false).expect_err("it never settles");
        assert_eq!(self.node.exit().map(|stop| stop.exit_code), Some(0), "{}", self.last_line);
    }
}

fn at(now: u64) -> Now {
    Now { monotonic: Monotonic::from_nanos(now), wall: Wall::from_unix_nanos(1 << 60) }
}
