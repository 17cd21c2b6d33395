//! Exports spans to an OpenTelemetry collector over plaintext gRPC, as etcd does
//! (`--distributed-tracing-address`).

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use detcd_wire::grpc::{Channel, ChannelEvent, Ending};

const EXPORT: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";

/// The timeout of each read and write. Connecting has only the timeout of the operating system.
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
    /// If the collector is unreachable, times out, refuses the call, or has closed the connection
    /// since the last export. The spans are not sent again, and the next export connects anew.
    pub fn send(&mut self, spans: &[u8]) -> io::Result<()> {
        self.try_export(spans).inspect_err(|_| self.connection = None)
    }

    fn try_export(&mut self, spans: &[u8]) -> io::Result<()> {
        let (socket, channel) = match &mut self.connection {
            Some(connection) => connection,
            none => none.insert(connect(&self.address)?),
        };
        while !channel.is_ready() {
            exchange(socket, channel)?;
        }
        let call = channel.call(EXPORT, Vec::new());
        let ends_request = true;
        channel.send(call, spans, ends_request);
        loop {
            for event in exchange(socket, channel)? {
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
    let socket = TcpStream::connect(address)?;
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.set_write_timeout(Some(TIMEOUT))?;
    Ok((socket, Channel::new(WINDOW_BYTES)))
}

/// Writes pending output, then reads once and returns the resulting events.
fn exchange(socket: &mut TcpStream, channel: &mut Channel) -> io::Result<Vec<ChannelEvent>> {
    let mut buffer = [0; 4096];
    socket.write_all(&channel.take_output())?;
    let size = socket.read(&mut buffer)?;
    if size == 0 {
        return Err(io::Error::other("the collector closed the connection"));
    }
    let mut events = Vec::new();
    channel.receive(&buffer[..size], &mut events).map_err(io::Error::other)?;
    Ok(events)
}
