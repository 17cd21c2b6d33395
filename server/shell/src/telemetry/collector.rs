//! Exports spans to an OpenTelemetry collector over plaintext gRPC, as etcd does
//! (`--distributed-tracing-address`).

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use detcd_wire::grpc::{Channel, ChannelEvent, Ending};

const EXPORT: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";

/// The read and write timeout. After a timeout the next export reconnects.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The receive window for the collector's responses.
const WINDOW_BYTES: u32 = 1 << 16;

/// A collector, and the connection to it once there is one.
pub struct Collector {
    address: String,
    connection: Option<(TcpStream, Channel)>,
}

impl Collector {
    /// Creates a client that connects on first use.
    pub fn new(address: String) -> Collector {
        Collector { address, connection: None }
    }

    /// Sends a length-prefixed export request and waits for the result.
    ///
    /// # Errors
    ///
    /// If the collector is unreachable, breaks the connection or refuses the call; the next call
    /// connects anew.
    pub fn send(&mut self, spans: &[u8]) -> io::Result<()> {
        let result = self.try_export(spans);
        if result.is_err() {
            self.connection = None;
        }
        result
    }

    fn try_export(&mut self, spans: &[u8]) -> io::Result<()> {
        let (stream, channel) = match &mut self.connection {
            Some(connection) => connection,
            none => none.insert(connect(&self.address)?),
        };
        while !channel.is_ready() {
            exchange(stream, channel)?;
        }
        let call = channel.call(EXPORT, Vec::new());
        channel.send(call, spans, true);
        loop {
            for event in exchange(stream, channel)? {
                if let ChannelEvent::Ended { stream, ending } = event
                    && stream == call
                {
                    return match ending {
                        Ending::Done => Ok(()),
                        Ending::Unprocessed => {
                            Err(io::Error::other("the trace collector did not process the call"))
                        }
                        Ending::Failed(_, text) => Err(io::Error::other(text)),
                    };
                }
            }
        }
    }
}

fn connect(address: &str) -> io::Result<(TcpStream, Channel)> {
    let stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    Ok((stream, Channel::new(WINDOW_BYTES)))
}

/// Writes pending output, then reads once and returns the resulting events.
fn exchange(stream: &mut TcpStream, channel: &mut Channel) -> io::Result<Vec<ChannelEvent>> {
    let mut buffer = [0; 4096];
    stream.write_all(&channel.take_output())?;
    let size = stream.read(&mut buffer)?;
    if size == 0 {
        return Err(io::Error::other("the collector closed the connection"));
    }
    let mut events = Vec::new();
    channel.receive(&buffer[..size], &mut events).map_err(io::Error::other)?;
    Ok(events)
}
