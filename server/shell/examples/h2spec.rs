//! A server for [h2spec](https://github.com/summerwind/h2spec), which needs responses with bodies,
//! delayed until it has sent all its frames. `scripts/h2spec.sh` runs both.
#![allow(clippy::disallowed_methods, reason = "each connection has a thread here")]

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use detcd_wire::h2::{Connection, Event, Limits};

/// Requests are answered once the client has been idle for this long.
const SILENCE: Duration = Duration::from_millis(40);

fn main() -> io::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    println!("{}", listener.local_addr()?.port());
    for stream in listener.incoming() {
        let stream = stream?;
        // Some tests break the connection on purpose.
        thread::spawn(move || drop(serve(stream)));
    }
    Ok(())
}

fn serve(mut stream: TcpStream) -> io::Result<()> {
    stream.set_read_timeout(Some(SILENCE))?;
    let mut connection = Connection::new(Limits { streams: 100, header_bytes: 1 << 16 });
    let mut input = BytesMut::new();
    let mut events = Vec::new();
    let mut requests = Vec::new();
    let mut buffer = [0; 4096];
    loop {
        stream.write_all(&std::mem::take(connection.output()))?;
        if connection.is_over() {
            return Ok(());
        }
        match stream.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(size) => {
                input.extend_from_slice(&buffer[..size]);
                connection.receive(&mut input, &mut events);
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                for stream in requests.drain(..) {
                    connection.respond(stream, &vec![(":status", "200".into())]);
                    connection.send(stream, [Bytes::from_static(b"an answer")], &mut events);
                    connection.end(stream, Vec::new(), &mut events);
                }
            }
            Err(error) => return Err(error),
        }
        requests.extend(events.drain(..).filter_map(|event| match event {
            Event::Request { stream, is_whole: true, .. }
            | Event::Data { stream, is_last: true, .. } => Some(stream),
            _ => None,
        }));
    }
}
