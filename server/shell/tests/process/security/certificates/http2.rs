//! Tests of the pages and the gateway over HTTP/2, which a client chooses in the TLS handshake.

use std::collections::BTreeMap;
use std::io::{Read, Write, read_to_string};
use std::net::TcpStream;

use detcd_wire::h2::{Answer, Caller};
use rustls::{ClientConnection, StreamOwned};

use super::{HERE, Holder, serve};
use crate::support::member::{Scratch, both_servers};

/// Requests on one HTTP/2 connection.
struct Http2 {
    socket: StreamOwned<ClientConnection, TcpStream>,
    caller: Caller,
    /// By stream: the values of the header fields, the body, and `<end>`.
    received: BTreeMap<u32, String>,
}

impl Http2 {
    fn ask(&mut self, method: &'static str, path: &'static str, body: &str) -> u32 {
        let fields =
            [(":method", method), (":scheme", "https"), (":path", path), (":authority", "a")];
        let stream = self.caller.begin(&fields.map(|(name, value)| (name, value.into())).to_vec());
        self.caller.send(stream, body.as_bytes(), true);
        stream
    }

    fn expect(&mut self, stream: u32, status: &str, text: &str) {
        while !self.received.entry(stream).or_default().contains(text) {
            assert!(
                !self.received[&stream].ends_with("<end>"),
                "{text}: {}",
                self.received[&stream]
            );
            self.socket.write_all(&self.caller.take_output()).expect(text);
            let mut bytes = [0; 1 << 14];
            let mut answers = Vec::new();
            let size = self.socket.read(&mut bytes).expect(text);
            assert_ne!(size, 0, "{text}");
            self.caller.receive(&bytes[..size], &mut answers).expect(text);
            for answer in answers {
                let (stream, part, is_last) = match answer {
                    Answer::Fields { stream, fields, is_last } => {
                        (stream, fields.into_iter().flat_map(|it| it.value).collect(), is_last)
                    }
                    Answer::Data { stream, data, is_last } => {
                        self.caller.send_window_update(stream, data.len() as u32);
                        (stream, data, is_last)
                    }
                    _ => continue,
                };
                let end = if is_last { "<end>" } else { "" };
                self.received
                    .entry(stream)
                    .or_default()
                    .extend([&String::from_utf8_lossy(&part), end]);
            }
        }
        assert!(self.received[&stream].starts_with(status), "{}", self.received[&stream]);
    }
}

#[test]
fn the_gateway_refuses_a_common_name_once_auth_is_enabled() {
    let scratch = Scratch::new("gateway-name");
    let root = Holder::root();
    for program in both_servers() {
        let member = serve(&scratch, &root, &program, &["--client-cert-auth", "--bcrypt-cost=4"]);
        let named = root.sign(3, &[HERE]);
        let socket = named.connect_with(member.client_port, vec![b"h2".into()]);
        let mut client = Http2 { socket, caller: Caller::new(20_000), received: BTreeMap::new() };
        for (method, path, body, status, text) in [
            ("POST", "/v3/auth/user/add", r#"{"name":"root"}"#, "200", "header"),
            ("POST", "/v3/auth/user/grant", r#"{"user":"root","role":"root"}"#, "200", "header"),
            ("POST", "/v3/auth/enable", "{}", "200", "header"),
            ("POST", "/v3/kv/range", r#"{"key":"YQ=="}"#, "400", "CommonName of client"),
            ("GET", "/version", "", "200", "etcdcluster"),
            ("GET", "//version", "", "307", "Temporary Redirect"),
        ] {
            let stream = client.ask(method, path, body);
            client.expect(stream, status, text);
        }
        let mut socket = named.connect(member.client_port);
        socket.write_all(b"POST /v3beta/kv/range HTTP/1.0\r\n\r\n").expect("it is open");
        assert!(read_to_string(socket).expect("it answers").contains("CommonName of client"));
    }
}

#[test]
fn pages_and_the_gateway_are_served_over_http_2() {
    let scratch = Scratch::new("http2-pages");
    let root = Holder::root();
    for program in both_servers() {
        let member = serve(&scratch, &root, &program, &["--enable-pprof"]);
        let socket = root.sign(3, &[HERE]).connect_with(member.client_port, vec![b"h2".into()]);
        let mut client = Http2 { socket, caller: Caller::new(20_000), received: BTreeMap::new() };
        let watch = client.ask("POST", "/v3/watch", r#"{"create_request":{"key":"YQ=="}}"#);
        client.expect(watch, "200", "created");
        let put = format!(r#"{{"key":"YQ==","value":"{}Yg=="}}"#, "A".repeat(400_000));
        let sent = [
            (client.ask("GET", "/debug/pprof/profile?seconds=1", ""), "200", "attachment"),
            (client.ask("GET", "/metrics", ""), "200", "etcd_server_has_leader 1"),
            (client.ask("GET", "/debug/vars", ""), "200", "raft.status"),
            (client.ask("GET", "/version", ""), "200", "etcdcluster"),
            (client.ask("GET", "/readyz?verbose", ""), "200", "[+]linearizable_read ok"),
            (client.ask("GET", "/nothing", ""), "404", "page not found"),
            (client.ask("POST", "/v3/kv/put", "{}"), "400", "key is not provided"),
            (client.ask("POST", "/v3/kv/put", &put), "200", "revision"),
        ];
        for (stream, status, text) in sent {
            client.expect(stream, status, text);
            client.expect(stream, status, "<end>");
        }
        client.expect(watch, "200", "AYg==");
        let range = client.ask("POST", "/v3/kv/range", r#"{"key":"YQ=="}"#);
        client.expect(range, "200", r#""count":"1"}<end>"#);
        client.caller.cancel(watch);
        client.socket.write_all(&client.caller.take_output()).expect("it is open");
        let is_cancelled = (0..200).any(|_| {
            let page = client.ask("GET", "/metrics", "");
            client.expect(page, "200", "<end>");
            client.received[&page].contains("etcd_debugging_mvcc_watcher_total 0")
        });
        assert!(is_cancelled, "{program:?}");
    }
}
