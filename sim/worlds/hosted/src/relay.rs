//! The tasks on a cluster's hosts in the other simulator. They own its sockets, and know nothing
//! of what the bytes mean. The world talks to them through queues, between the simulator's steps.

use std::io;

use bytes::Bytes;
use detsim::language::ast::Action;
use detsim::record::MemberIndex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::simulator::{HostResult, Runtime};

/// Where a member's host accepts the application's connections.
pub const CLIENT_PORT: u16 = 2379;
/// Where a host accepts pipes.
const PIPE_PORT: u16 = 2380;
/// The size of one read.
const READ_BYTES: usize = 16 << 10;

/// A TCP connection in the other simulator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Link {
    /// A pipe, with its number. The dialer sends that number as the first eight bytes.
    Pipe(u64),
    /// The nth connection of the application to this member.
    Application(MemberIndex, u64),
}

/// An event that a task in the other simulator reports to the world.
#[derive(Debug)]
pub enum Report {
    /// The application has connected. Dropping the sender of its responses closes the connection.
    Accepted(MemberIndex, Link, UnboundedSender<Bytes>),
    /// These bytes have arrived on the connection.
    Read(Link, Bytes),
    /// The other end has closed the connection, and all its bytes were read.
    Closed(Link),
    /// The connection was refused or reset.
    Broken(Link),
    /// The application asks for a fault.
    Asked(Box<Action>),
}

/// A request to open a pipe to a host. Dropping the sender of `bytes` closes the pipe.
#[derive(Debug)]
pub struct Dial {
    pub pipe: u64,
    pub host: String,
    pub bytes: UnboundedReceiver<Bytes>,
}

/// The queue through which tasks send reports to the world.
#[derive(Clone, Debug)]
pub struct Reporter(pub UnboundedSender<Report>);

impl Reporter {
    /// Sends a report to the world. It is dropped if the run is over.
    pub fn tell(&self, report: Report) {
        let _ = self.0.send(report);
    }
}

/// The software of a member's host, or of the host of the scenario's clients.
pub async fn run<R: Runtime>(
    member: Option<MemberIndex>,
    mut dials: UnboundedReceiver<Dial>,
    world: Reporter,
) -> HostResult {
    R::spawn(accept_pipes::<R>(world.clone()));
    if let Some(member) = member {
        R::spawn(accept_application::<R>(member, world.clone()));
    }
    while let Some(dial) = dials.recv().await {
        let link = Link::Pipe(dial.pipe);
        let world = world.clone();
        R::spawn(async move {
            if fill_pipe::<R>(dial).await.is_err() {
                world.tell(Report::Broken(link));
            }
        });
    }
    Ok(())
}

/// Opens a pipe, and writes its number and then all queued bytes, until the queue is closed.
async fn fill_pipe<R: Runtime>(Dial { pipe, host, mut bytes }: Dial) -> io::Result<()> {
    let mut stream = R::connect(&host, PIPE_PORT).await?;
    let mut output = pipe.to_be_bytes().to_vec();
    loop {
        write_queued(&mut stream, output, &mut bytes).await?;
        let Some(next) = bytes.recv().await else { return Ok(()) };
        output = next.into();
    }
}

/// Writes `output` and all queued bytes as one segment, since a simulator's buffers count segments.
async fn write_queued(
    stream: &mut (impl AsyncWriteExt + Unpin),
    mut output: Vec<u8>,
    queue: &mut UnboundedReceiver<Bytes>,
) -> io::Result<()> {
    while let Ok(more) = queue.try_recv() {
        output.extend_from_slice(&more);
    }
    stream.write_all(&output).await?;
    stream.flush().await
}

/// Reports the bytes of each pipe that another host opens, until the listener fails.
async fn accept_pipes<R: Runtime>(world: Reporter) {
    let listener = R::bind(PIPE_PORT).await.expect("nothing else runs on this host");
    while let Ok(mut stream) = R::accept(&listener).await {
        let world = world.clone();
        R::spawn(async move {
            // If the pipe breaks before its number arrives, the dialing side reports that.
            let Ok(pipe) = stream.read_u64().await else { return };
            // Nothing is sent back through a pipe. The unused sender stays alive, because `serve`
            // returns once its queue is closed.
            let (_open, nothing) = unbounded_channel();
            serve::<R>(stream, Link::Pipe(pipe), nothing, world).await;
        });
    }
}

/// Reports and serves each connection of the application, until the listener fails.
async fn accept_application<R: Runtime>(member: MemberIndex, world: Reporter) {
    let listener = R::bind(CLIENT_PORT).await.expect("nothing else runs on this host");
    for number in 0.. {
        let Ok(stream) = R::accept(&listener).await else { return };
        let link = Link::Application(member, number);
        let (sender, answers) = unbounded_channel();
        world.tell(Report::Accepted(member, link, sender));
        R::spawn(serve::<R>(stream, link, answers, world.clone()));
    }
}

/// Reports what a connection receives, and sends what is queued for it, until either side ends it.
async fn serve<R: Runtime>(
    mut stream: R::Stream,
    link: Link,
    mut queue: UnboundedReceiver<Bytes>,
    world: Reporter,
) {
    let mut input = vec![0; READ_BYTES];
    let end = loop {
        tokio::select! {
            // Without `biased`, tokio orders the branches with a generator that the seed does not
            // control.
            biased;
            read = stream.read(&mut input) => match read {
                Ok(0) => break Report::Closed(link),
                Ok(count) => world.tell(Report::Read(link, input[..count].to_vec().into())),
                Err(_) => break Report::Broken(link),
            },
            next = queue.recv() => {
                let Some(next) = next else { return };
                if write_queued(&mut stream, next.into(), &mut queue).await.is_err() {
                    break Report::Broken(link);
                }
            }
        }
    };
    world.tell(end);
}
