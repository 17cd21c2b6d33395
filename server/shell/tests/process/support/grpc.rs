//! A gRPC test client that also reports headers. It uses a third-party HTTP/2 library as an
//! independent check of ours. Long-lived calls have names:
//!
//! ```text
//! begin w /etcdserverpb.Watch/Watch {...}    start a call named `w`
//! say w {...}                     send another message
//! hear w 2                        read the next two messages
//! finish w                        half-close the stream
//! leave w                         cancel the call
//! ```

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::{Buf as _, Bytes, BytesMut};
use detcd::proto::DESCRIPTORS;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::{HeaderMap, Request};
use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor, SerializeOptions};
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;

/// The timeout for expected messages.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The size of the message prefix: compression flag and length.
const PREFIX_BYTES: usize = 5;

/// A connection to a member.
pub struct Client {
    runtime: Runtime,
    sender: SendRequest<Bytes>,
    port: u16,
    methods: DescriptorPool,
    /// Long-lived calls, by name.
    calls: BTreeMap<String, Call>,
}

/// The state of a call's response.
enum Answer {
    Awaited(ResponseFuture),
    Begun(RecvStream),
}

struct Call {
    method: Option<MethodDescriptor>,
    packs: bool,
    sender: SendStream<Bytes>,
    answer: Answer,
    /// Received bytes of an incomplete message.
    rest: BytesMut,
    /// The response headers, until they are reported.
    fields: Option<String>,
}

/// Formats header fields in sorted order. None of them is a date.
fn shown(fields: &HeaderMap) -> String {
    let mut lines: Vec<String> = fields
        .iter()
        .map(|(name, value)| format!("{name}={}", String::from_utf8_lossy(value.as_bytes())))
        .collect();
    lines.sort_unstable();
    lines.join(" ")
}

fn framed(message: &[u8], packs: bool) -> Bytes {
    let mut packed = GzEncoder::new(Vec::new(), Compression::default());
    packed.write_all(message).expect("a vector grows");
    let packed = packed.finish().expect("a vector grows");
    let message = if packs { &packed } else { message };
    let length = (message.len() as u32).to_be_bytes();
    [&[u8::from(packs)], &length[..], message].concat().into()
}

impl Call {
    /// Sends a message given as JSON, or raw bytes given as base64 after `raw:`.
    fn send(&mut self, text: &str, is_last: bool) -> Result<(), String> {
        let bytes = match (text.strip_prefix("raw:"), &self.method) {
            (Some(raw), _) => BASE64.decode(raw).map_err(|error| error.to_string())?.into(),
            (None, None) => framed(&[], self.packs),
            (None, Some(method)) => {
                let mut deserializer = serde_json::Deserializer::from_str(text);
                let message = DynamicMessage::deserialize(method.input(), &mut deserializer);
                framed(&message.map_err(|error| error.to_string())?.encode_to_vec(), self.packs)
            }
        };
        // Sending fails if the server has already rejected the call.
        let _ = self.sender.send_data(bytes, is_last);
        Ok(())
    }

    fn message(&self, is_packed: bool, bytes: &[u8]) -> String {
        let mut unpacked = Vec::new();
        let bytes = match is_packed {
            true => {
                GzDecoder::new(bytes).read_to_end(&mut unpacked).expect("it is compressed");
                &unpacked
            }
            false => bytes,
        };
        let text = match &self.method {
            None => BASE64.encode(bytes),
            Some(method) => {
                let message = DynamicMessage::decode(method.output(), bytes).expect("it is one");
                let options = SerializeOptions::new().use_proto_field_name(true);
                let value = message.serialize_with_options(serde_json::value::Serializer, &options);
                value.expect("it can be JSON").to_string()
            }
        };
        if is_packed { format!("packed {text}") } else { text }
    }

    /// The next message, or the final status as an error once the call has ended.
    async fn next(&mut self) -> Result<String, String> {
        loop {
            if let Some([is_packed, length @ ..]) = self.rest.first_chunk::<PREFIX_BYTES>().copied()
                && let length = u32::from_be_bytes(length) as usize
                && self.rest.len() >= PREFIX_BYTES + length
            {
                self.rest.advance(PREFIX_BYTES);
                let message = self.rest.split_to(length);
                return Ok(self.message(is_packed == 1, &message));
            }
            match &mut self.answer {
                Answer::Awaited(response) => {
                    let response = response.await.map_err(reset)?;
                    let (head, body) = response.into_parts();
                    let status = head.status.as_u16();
                    self.fields = Some(format!("{status} {}", shown(&head.headers)));
                    self.answer = Answer::Begun(body);
                }
                Answer::Begun(body) => match body.data().await {
                    Some(data) => {
                        let data = data.map_err(reset)?;
                        let _ = body.flow_control().release_capacity(data.len());
                        self.rest.extend_from_slice(&data);
                    }
                    None => {
                        let trailers = body.trailers().await.map_err(reset)?;
                        return Err(trailers.map_or_else(|| "end".to_owned(), |all| shown(&all)));
                    }
                },
            }
        }
    }

    /// Reads `count` messages, sorted by watch id since order across watchers is unspecified. The
    /// headers precede the call's first message, and the final status follows its last.
    async fn hear(&mut self, count: usize) -> Vec<String> {
        let mut response: Vec<(String, String)> = Vec::new();
        let mut ending = None;
        while response.len() < count && ending.is_none() {
            match timeout(TIMEOUT, self.next()).await {
                Ok(Ok(message)) => {
                    let value: Value = serde_json::from_str(&message).unwrap_or_default();
                    response.push((value["watch_id"].to_string(), message));
                }
                Ok(Err(end)) => ending = Some(end),
                Err(_) => ending = Some("nothing more".to_owned()),
            }
        }
        response.sort_by(|(one, _), (other, _)| one.cmp(other));
        let fields = std::mem::take(&mut self.fields);
        let messages = response.into_iter().map(|(_, message)| message);
        fields.into_iter().chain(messages).chain(ending).collect()
    }
}

fn reset(error: h2::Error) -> String {
    let reason = error.reason().map_or_else(|| error.to_string(), |reason| format!("{reason:?}"));
    format!("reset {reason}")
}

impl Client {
    pub fn connect(port: u16) -> Client {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a thread can be started");
        let sender = runtime.block_on(async {
            let socket = TcpStream::connect(("127.0.0.1", port)).await.expect("it listens");
            let (sender, connection) = h2::client::handshake(socket).await.expect("it speaks");
            tokio::spawn(connection);
            sender
        });
        let methods = DescriptorPool::decode(DESCRIPTORS).expect("they are definitions");
        Client { runtime, sender, port, methods, calls: BTreeMap::new() }
    }

    /// Starts a call from a line with headers (`name=value`), a path and messages.
    fn begin(&self, line: &str) -> Result<(Call, Vec<String>), String> {
        let start = if line.starts_with('/') { Some(0) } else { line.find(" /") };
        let (fields, rest) = line.split_at(start.expect("a path"));
        let rest = rest.trim_start();
        let (path, messages) = rest.split_once(' ').unwrap_or((rest, ""));
        let uri = format!("http://127.0.0.1:{}{path}", self.port);
        let mut fields: BTreeMap<&str, &str> =
            fields.split_whitespace().filter_map(|field| field.split_once('=')).collect();
        fields.entry("content-type").or_insert("application/grpc");
        fields.entry("te").or_insert("trailers");
        let mut request = Request::builder().uri(uri);
        request = request.method(fields.remove("method").unwrap_or("POST"));
        for (name, value) in fields.iter().filter(|(_, value)| !value.is_empty()) {
            request = request.header(*name, *value);
        }
        let request = request.body(()).map_err(|error| error.to_string())?;
        let (answer, sender) = self
            .runtime
            .block_on(async { self.sender.clone().ready().await?.send_request(request, false) })
            .map_err(reset)?;
        let (service, name) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
        let service = self.methods.get_service_by_name(service);
        let method = service.and_then(|service| service.methods().find(|is| is.name() == name));
        let packs = fields.get("grpc-encoding") == Some(&"gzip");
        let call = Call {
            method,
            packs,
            sender,
            answer: Answer::Awaited(answer),
            rest: BytesMut::new(),
            fields: None,
        };
        let messages = match messages.starts_with("raw:") {
            true => vec![messages.to_owned()],
            false => {
                let all = serde_json::Deserializer::from_str(messages).into_iter::<Value>();
                all.map_while(Result::ok).map(|message| message.to_string()).collect()
            }
        };
        Ok((call, messages))
    }

    /// Runs a complete call. Returns its headers, messages and final status.
    pub fn call(&self, line: &str) -> String {
        let response = self.begin(line).and_then(|(mut call, messages)| {
            for (index, message) in messages.iter().enumerate() {
                call.send(message, index + 1 == messages.len())?;
            }
            Ok(self.runtime.block_on(call.hear(usize::MAX)).join("\n  "))
        });
        response.unwrap_or_else(|error| error)
    }

    /// Runs a command on a long-lived call and returns its output; `None` for other lines.
    pub fn converse(&mut self, line: &str) -> Option<String> {
        let (verb, rest) = line.split_once(' ')?;
        let (name, rest) = rest.split_once(' ').unwrap_or((rest, ""));
        let mut response = String::new();
        match verb {
            "begin" => {
                let (mut call, messages) = match self.begin(rest) {
                    Ok(begun) => begun,
                    Err(error) => return Some(error),
                };
                for message in messages {
                    call.send(&message, false).unwrap_or_else(|error| response += &error);
                }
                self.calls.insert(name.to_owned(), call);
            }
            "say" => {
                let call = self.calls.get_mut(name).expect("it was begun");
                call.send(rest, false).unwrap_or_else(|error| response += &error);
            }
            "finish" => {
                let call = self.calls.get_mut(name).expect("it was begun");
                let _ = call.sender.send_data(Bytes::new(), true);
            }
            "hear" => {
                let call = self.calls.get_mut(name).expect("it was begun");
                let count = rest.parse().expect("a number");
                response = self.runtime.block_on(call.hear(count)).join("\n  ");
            }
            "leave" => drop(self.calls.remove(name).expect("it was begun")),
            _ => return None,
        }
        Some(response)
    }
}
