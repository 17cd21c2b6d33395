//! Tests the HTTP/2 server against an independent client, the `h2` crate. For random exchanges
//! split into random chunks, each side must receive what the other sent.

use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use detcd_wire::h2::{Connection, ErrorCode, Event, Fields, Head, Limits};
use h2::client::{Builder, SendRequest};
use h2::{Reason, RecvStream};
use http::{HeaderMap, HeaderName, HeaderValue, Request};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf, duplex};
use tokio::task::{LocalSet, spawn_local, yield_now};

const NAMES: [&str; 4] = ["a", "long-name-of-a-field", "user-agent", "grpc-message"];

struct Draws(ChaCha8Rng);

impl Draws {
    fn below(&mut self, end: usize) -> usize {
        self.0.next_u32() as usize % end
    }

    /// True with probability 1 in `times`.
    fn is_one_in(&mut self, times: usize) -> bool {
        self.below(times) == 0
    }

    /// A random size, usually small.
    fn size(&mut self, end: usize) -> usize {
        let end = if self.is_one_in(4) { end } else { 50 };
        self.below(end)
    }

    fn parts(&mut self) -> Vec<Bytes> {
        (0..self.below(5)).map(|part| vec![part as u8; self.size(40_000)].into()).collect()
    }

    fn fields(&mut self) -> Vec<(&'static str, String)> {
        let count = self.below(5);
        let field = |draws: &mut Draws| {
            let letter = char::from(b'a' + draws.below(3) as u8);
            (NAMES[draws.below(4)], letter.to_string().repeat(draws.size(9_000)))
        };
        let mut fields: Vec<_> = (0..count).map(|_| field(self)).collect();
        fields.sort();
        fields
    }
}

/// The contents of a request or a response.
#[derive(Debug)]
struct Message {
    fields: Vec<(&'static str, String)>,
    parts: Vec<Bytes>,
    trailers: Vec<(&'static str, String)>,
}

impl Message {
    fn draw(draws: &mut Draws) -> Message {
        let fields = draws.fields();
        let parts = draws.parts();
        let trailers = if draws.is_one_in(2) { draws.fields() } else { Vec::new() };
        Message { fields, parts, trailers }
    }
}

/// How a call ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    /// Both sides finish normally.
    Whole,
    /// The client resets the stream after its request.
    Client,
    /// The server resets the stream instead of responding.
    Server,
    /// The server responds before the request is complete.
    Early,
}

#[derive(Debug)]
struct Call {
    sent: Message,
    reply: Message,
    ending: Ending,
}

impl Call {
    fn draw(draws: &mut Draws) -> Call {
        let endings = [Ending::Client, Ending::Server, Ending::Early];
        let ending = endings.get(draws.below(9)).copied().unwrap_or(Ending::Whole);
        Call { sent: Message::draw(draws), reply: Message::draw(draws), ending }
    }
}

fn text(bytes: &Bytes) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// A request as the server received it.
struct Received {
    head: Rc<Head>,
    body: Vec<u8>,
    is_whole: bool,
}

impl Received {
    fn number(&self) -> usize {
        text(&self.head.path)[1..].parse().expect("a path is a number")
    }

    fn check(&self, call: &Call) {
        let fields = self.head.fields.iter().map(|field| (text(&field.name), text(&field.value)));
        let mut fields: Vec<_> = fields.collect();
        fields.sort();
        let expected = call.sent.fields.iter().map(|(name, value)| ((*name).into(), value.clone()));
        assert_eq!(fields, expected.collect::<Vec<(String, String)>>());
        let body = call.sent.parts.concat();
        match call.ending {
            Ending::Whole => assert!(self.is_whole && self.body == body),
            _ => assert!(body.starts_with(&self.body)),
        }
    }
}

/// Tries one write and one read of at most `chunk_bytes` bytes each. Returns false once closed.
fn exchange(
    io: &mut DuplexStream,
    output: &mut Vec<u8>,
    input: &mut BytesMut,
    chunk_bytes: usize,
    context: &mut Context<'_>,
) -> Poll<bool> {
    let mut has_moved = false;
    if !output.is_empty() {
        let size = chunk_bytes.min(output.len());
        match Pin::new(&mut *io).poll_write(context, &output[..size]) {
            Poll::Ready(Ok(size)) => {
                output.drain(..size);
                has_moved = true;
            }
            Poll::Ready(Err(_)) => return Poll::Ready(false),
            Poll::Pending => {}
        }
    }
    let mut buffer = vec![0; chunk_bytes];
    let mut buffer = ReadBuf::new(&mut buffer);
    if let Poll::Ready(result) = Pin::new(io).poll_read(context, &mut buffer) {
        if result.is_err() || buffer.filled().is_empty() {
            return Poll::Ready(false);
        }
        input.extend_from_slice(buffer.filled());
        has_moved = true;
    }
    if has_moved { Poll::Ready(true) } else { Poll::Pending }
}

fn owned(fields: &[(&'static str, String)]) -> Fields {
    fields.iter().map(|(name, value)| (*name, value.clone().into())).collect()
}

fn answer(connection: &mut Connection, stream: u32, call: &Call, events: &mut Vec<Event>) {
    if call.ending == Ending::Server {
        return connection.reset(stream, ErrorCode::InternalError);
    }
    let mut fields: Fields = vec![(":status", "200".into())];
    fields.extend(owned(&call.reply.fields));
    connection.respond(stream, &fields);
    for part in &call.reply.parts {
        connection.send(stream, [part.clone()], events);
    }
    connection.end(stream, owned(&call.reply.trailers), events);
}

/// Serves until the client disconnects. Returns the requests received.
async fn serve(mut io: DuplexStream, calls: Rc<Vec<Call>>, mut draws: Draws) -> Vec<Received> {
    let streams = if draws.is_one_in(2) { 3 } else { 100 };
    let mut connection = Connection::new(Limits { streams, header_bytes: 1 << 20 });
    let mut input = BytesMut::new();
    let mut events = Vec::new();
    let mut received: BTreeMap<u32, Received> = BTreeMap::new();
    loop {
        let chunk_bytes = 1 + draws.size(20_000);
        let output = connection.output();
        if !poll_fn(|context| exchange(&mut io, output, &mut input, chunk_bytes, context)).await {
            break;
        }
        connection.receive(&mut input, &mut events);
        connection.resume(&mut events);
        for event in std::mem::take(&mut events) {
            let (stream, is_new) = match event {
                Event::Request { stream, head, is_whole } => {
                    received.insert(stream, Received { head, body: Vec::new(), is_whole });
                    (stream, true)
                }
                Event::Data { stream, data, is_last } => {
                    let received = received.get_mut(&stream).expect("a request comes first");
                    received.body.extend_from_slice(&data);
                    received.is_whole = is_last;
                    (stream, false)
                }
                Event::Reset { .. } | Event::Sent { .. } | Event::Ping => continue,
            };
            let received = &received[&stream];
            let call = &calls[received.number()];
            if if call.ending == Ending::Early { is_new } else { received.is_whole } {
                answer(&mut connection, stream, call, &mut events);
            }
        }
    }
    assert!(!connection.is_over(), "the client broke no rule");
    assert_eq!((connection.open_streams(), connection.unsent_bytes()), (0, 0));
    received.into_values().collect()
}

fn map(fields: &[(&'static str, String)]) -> HeaderMap {
    let field = |(name, value): &(&'static str, String)| {
        (HeaderName::from_static(name), HeaderValue::from_str(value).expect("it is plain"))
    };
    // `extend` would keep only one value per name.
    let mut map = HeaderMap::new();
    for (name, value) in fields.iter().map(field) {
        map.append(name, value);
    }
    map
}

/// Makes a call, retrying while the server refuses the stream.
async fn ask(sender: SendRequest<Bytes>, calls: Rc<Vec<Call>>, number: usize) {
    while let Err(error) = ask_once(sender.clone(), &calls, number).await {
        let is_cut = calls[number].ending == Ending::Server;
        match error.reason() {
            Some(Reason::REFUSED_STREAM) => yield_now().await,
            Some(Reason::INTERNAL_ERROR) if is_cut => return,
            _ => panic!("{error}"),
        }
    }
}

/// Makes a call and compares the response with the expected one.
async fn ask_once(
    sender: SendRequest<Bytes>,
    calls: &[Call],
    number: usize,
) -> Result<(), h2::Error> {
    let Call { sent, reply, ending } = &calls[number];
    let mut request =
        Request::post(format!("http://a/{number}")).body(()).expect("it is a request");
    *request.headers_mut() = map(&sent.fields);
    let is_whole = sent.parts.is_empty() && sent.trailers.is_empty();
    let (response, mut stream) = sender.ready().await?.send_request(request, is_whole)?;
    for (index, part) in sent.parts.iter().enumerate() {
        let is_last = index + 1 == sent.parts.len() && sent.trailers.is_empty();
        // The server may have closed the stream already; the response reports why.
        let _ = stream.send_data(part.clone(), is_last);
        yield_now().await;
    }
    if !sent.trailers.is_empty() {
        let _ = stream.send_trailers(map(&sent.trailers));
    }
    if *ending == Ending::Client {
        stream.send_reset(Reason::CANCEL);
        return Ok(());
    }
    let response = response.await?;
    assert_eq!(*response.headers(), map(&reply.fields));
    hear(response.into_body(), reply, *ending).await;
    Ok(())
}

async fn hear(mut body: RecvStream, reply: &Message, ending: Ending) {
    let mut received = Vec::new();
    while let Some(part) = body.data().await {
        let part = match part {
            Ok(part) => part,
            // After an early response, the server resets the stream with NO_ERROR.
            Err(error) => {
                assert_eq!((error.reason(), ending), (Some(Reason::NO_ERROR), Ending::Early));
                break;
            }
        };
        received.extend_from_slice(&part);
        yield_now().await;
        let _ = body.flow_control().release_capacity(part.len());
    }
    assert_eq!(received, reply.parts.concat());
    let trailers = body.trailers().await;
    if ending == Ending::Whole {
        assert_eq!(
            trailers.expect("the answer is whole").unwrap_or_default(),
            map(&reply.trailers)
        );
    }
}

async fn converse(seed: u64) {
    let mut draws = Draws(ChaCha8Rng::seed_from_u64(seed));
    let calls: Vec<Call> = (0..=draws.below(20)).map(|_| Call::draw(&mut draws)).collect();
    let calls = Rc::new(calls);
    let (near, far) = duplex(1 + draws.size(50_000));
    let other_draws = Draws(ChaCha8Rng::seed_from_u64(draws.0.next_u64()));
    let served = spawn_local(serve(far, Rc::clone(&calls), other_draws));

    let mut builder = Builder::new();
    builder.initial_window_size(1 + draws.size(100_000) as u32);
    builder.initial_connection_window_size((65_535 + draws.size(100_000)) as u32);
    builder.max_frame_size((16_384 + draws.size(100_000)) as u32);
    builder.header_table_size(draws.size(10_000) as u32);
    let (sender, mut connection) = builder.handshake(near).await.expect("both speak HTTP/2");
    let connected = spawn_local(poll_fn(move |context| {
        if draws.is_one_in(10) {
            // Fails while the previous change is unacknowledged.
            let _ = connection.set_initial_window_size(1 + draws.size(100_000) as u32);
        }
        Pin::new(&mut connection).poll(context)
    }));
    let ask = |number| spawn_local(ask(sender.clone(), Rc::clone(&calls), number));
    let sent: Vec<_> = (0..calls.len()).map(ask).collect();
    drop(sender);
    for call in sent {
        call.await.expect("it is answered");
    }
    connected.await.expect("it ends").expect("the server breaks no rule");
    let received = served.await.expect("the server ends with it");
    received.iter().for_each(|received| received.check(&calls[received.number()]));
    let whole = received.iter().filter(|received| calls[received.number()].ending == Ending::Whole);
    let expected = calls.iter().filter(|call| call.ending == Ending::Whole);
    assert_eq!(whole.count(), expected.count());
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn each_side_receives_what_the_other_sent() {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    for seed in 0..60 {
        println!("seed {seed}");
        runtime.block_on(LocalSet::new().run_until(converse(seed)));
    }
}
