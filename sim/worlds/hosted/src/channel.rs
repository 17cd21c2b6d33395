//! A deterministic gRPC channel. tonic's own channel is not deterministic: its balancer has its own
//! random generator, its timers need tokio, and its HTTP/2 reads the real clock.
#![allow(clippy::disallowed_types, reason = "hyper wants `Instant`, with any clock behind it")]

use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use detsim::seed::{Draw, Stream};
use http::uri::{PathAndQuery, Uri};
use http::{Request, Response};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::sync::Mutex;
use tonic::Status;
use tonic::body::Body;
use tower::util::BoxCloneSyncService;
use tower::{BoxError, service_fn};

use crate::relay::CLIENT_PORT;
use crate::simulator::Runtime;

/// A connection with open calls is pinged after this silence. etcd refuses pings below 5 s apart.
const KEEP_ALIVE: Duration = Duration::from_secs(6);
/// The connection is closed if the ping is not answered in this time.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);

/// A gRPC transport that tonic's generated clients and `etcd_client::Channel::Custom` accept.
///
/// A channel has one connection at a time, which its clones share. After that connection breaks or
/// a call times out, the next call dials a member chosen at random. Calls are never retried: a call
/// without a response fails with `Unavailable` or `DeadlineExceeded`.
pub type Channel = BoxCloneSyncService<Request<Body>, Response<Body>, BoxError>;

/// How a channel behaves.
#[derive(Clone, Debug)]
pub struct ChannelOptions {
    /// The names of the members that the channel may dial. If the list is empty, as by default, it
    /// may dial any member that was started.
    pub members: Vec<String>,
    /// How long a call waits for its response, or a stream for its response headers. The default is
    /// five seconds.
    pub timeout: Duration,
}

impl Default for ChannelOptions {
    fn default() -> ChannelOptions {
        ChannelOptions { members: Vec::new(), timeout: Duration::from_secs(5) }
    }
}

#[derive(Clone)]
struct Connection {
    member: String,
    sender: SendRequest<Body>,
}

struct Dialer<F> {
    options: ChannelOptions,
    /// Returns the names of the members that have been started.
    started: F,
    /// Locked during a dial, so that concurrent calls wait for the same connection.
    state: Mutex<DialerState>,
}

struct DialerState {
    /// The stream that chooses the member to dial.
    random: Stream,
    connection: Option<Connection>,
}

/// A channel that has no connection yet.
pub fn open<R: Runtime>(
    options: ChannelOptions,
    random: Stream,
    started: impl Fn() -> Vec<String> + Send + Sync + 'static,
) -> Channel {
    let dialer = Arc::new(Dialer {
        options,
        started,
        state: Mutex::new(DialerState { random, connection: None }),
    });
    Channel::new(service_fn(move |request| {
        let dialer = Arc::clone(&dialer);
        async move { dialer.call::<R>(request).await.map_err(BoxError::from) }
    }))
}

impl<F: Fn() -> Vec<String>> Dialer<F> {
    async fn call<R: Runtime>(&self, request: Request<Body>) -> Result<Response<Body>, Status> {
        let timeout = self.options.timeout;
        tokio::select! {
            biased;
            answer = self.send::<R>(request) => return answer,
            () = R::sleep(timeout) => {}
        }
        // Drop the connection, so that the next call dials anew. If the lock is taken, another call
        // is dialing already.
        if let Ok(mut state) = self.state.try_lock() {
            state.connection = None;
        }
        Err(Status::deadline_exceeded(format!("no answer within {timeout:?}")))
    }

    async fn send<R: Runtime>(&self, mut request: Request<Body>) -> Result<Response<Body>, Status> {
        let Connection { member, mut sender } = self.connection::<R>().await?;
        let path = request.uri().path_and_query().map_or("/", PathAndQuery::as_str);
        let uri = Uri::try_from(format!("http://{member}:{CLIENT_PORT}{path}"));
        *request.uri_mut() = uri.map_err(|error| unavailable(&member, &error))?;
        let answer = sender.send_request(request).await;
        Ok(answer.map_err(|error| unavailable(&member, &error))?.map(Body::new))
    }

    async fn connection<R: Runtime>(&self) -> Result<Connection, Status> {
        let DialerState { random, connection } = &mut *self.state.lock().await;
        if let Some(open) = connection
            && !open.sender.is_closed()
        {
            return Ok(open.clone());
        }
        let member = self.choose_member(random)?;
        let sender = dial::<R>(&member).await.map_err(|error| unavailable(&member, &*error))?;
        Ok(connection.insert(Connection { member, sender }).clone())
    }

    /// Chooses at random among the configured members, or among all started members if none is
    /// configured.
    fn choose_member(&self, random: &mut Stream) -> Result<String, Status> {
        let started = (self.started)();
        let configured = &self.options.members;
        let candidates = if configured.is_empty() { &started } else { configured };
        if candidates.is_empty() {
            return Err(Status::unavailable("the scenario has not started any member yet"));
        }
        let member = random.pick(candidates);
        if !started.contains(member) {
            let what = format!(
                "the scenario has started no member named `{member}`: check \
                 `ChannelOptions::members`"
            );
            return Err(Status::unavailable(what));
        }
        Ok(member.clone())
    }
}

fn unavailable(member: &str, error: &dyn std::error::Error) -> Status {
    Status::unavailable(format!("{member}: {error}"))
}

async fn dial<R: Runtime>(member: &str) -> Result<SendRequest<Body>, BoxError> {
    let stream = TokioIo::new(R::connect(member, CLIENT_PORT).await?);
    let mut builder = Builder::new(Host::<R>(PhantomData));
    builder.timer(Host::<R>(PhantomData));
    builder.keep_alive_interval(KEEP_ALIVE).keep_alive_timeout(KEEP_ALIVE_TIMEOUT);
    // h2 measures this duration on the real clock, so it must never expire.
    builder.reset_stream_duration(Duration::MAX);
    let (sender, connection) = builder.handshake(stream).await?;
    // The connection's error is ignored here, because its open calls fail with it.
    R::spawn(async move { drop(connection.await) });
    Ok(sender)
}

/// The tasks and timers of the current host, for hyper.
struct Host<R>(PhantomData<fn() -> R>);

impl<R> Clone for Host<R> {
    fn clone(&self) -> Host<R> {
        Host(PhantomData)
    }
}

impl<R: Runtime, F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Host<R> {
    fn execute(&self, task: F) {
        R::spawn(task);
    }
}

impl<R: Runtime> hyper::rt::Timer for Host<R> {
    fn sleep(&self, time: Duration) -> Pin<Box<dyn hyper::rt::Sleep>> {
        Box::pin(Sleep(Box::pin(R::sleep(time))))
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn hyper::rt::Sleep>> {
        self.sleep(deadline.saturating_duration_since(R::now()))
    }

    fn now(&self) -> Instant {
        R::now()
    }
}

struct Sleep(Pin<Box<dyn Future<Output = ()> + Send + Sync>>);

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        self.0.as_mut().poll(context)
    }
}

impl hyper::rt::Sleep for Sleep {}
