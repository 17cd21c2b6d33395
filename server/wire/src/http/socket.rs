//! The WebSocket protocol, without I/O.

use std::io::{self, ErrorKind, Read, Write};

use bytes::{Buf, Bytes, BytesMut};
use tungstenite::Message;
use tungstenite::handshake::derive_accept_key;
use tungstenite::protocol::{Role, WebSocketConfig, WebSocketContext};

use crate::h1::Head;

/// The size of the read and write buffers, which are allocated even when idle.
const BUFFER_BYTES: usize = 4096;

/// Adapts the input and output buffers to `Read` and `Write`.
struct Pipe<'a> {
    input: &'a mut BytesMut,
    output: &'a mut Vec<u8>,
}

impl Read for Pipe<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.input.is_empty() {
            return Err(ErrorKind::WouldBlock.into());
        }
        let size = buffer.len().min(self.input.len());
        self.input.copy_to_slice(&mut buffer[..size]);
        Ok(size)
    }
}

impl Write for Pipe<'_> {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        self.output.extend_from_slice(buffer);
        Ok(buffer.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The server's end of a WebSocket.
#[derive(Debug)]
pub(super) struct WebSocket(WebSocketContext);

/// The client closed the WebSocket or violated the protocol.
#[derive(Debug)]
pub(super) struct Closed;

impl WebSocket {
    /// Creates a WebSocket that accepts messages of up to `max_bytes`.
    pub fn new(max_bytes: usize) -> WebSocket {
        let config = WebSocketConfig::default()
            .read_buffer_size(BUFFER_BYTES)
            .write_buffer_size(BUFFER_BYTES)
            .max_message_size(Some(max_bytes))
            .max_frame_size(Some(max_bytes));
        WebSocket(WebSocketContext::new(Role::Server, Some(config)))
    }

    /// Writes the response that upgrades the connection.
    pub fn accept(key: &str, head: &Head, output: &mut Vec<u8>) {
        let accepted = derive_accept_key(key.as_bytes());
        // A browser disconnects unless the server selects one of the offered subprotocols.
        let protocol = match head.field("Sec-WebSocket-Protocol") {
            Some(named) if named.starts_with("Bearer") => "Sec-WebSocket-Protocol: Bearer\r\n",
            _ => "",
        };
        write!(
            output,
            "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
             Sec-WebSocket-Accept: {accepted}\r\n{protocol}\r\n"
        )
        .expect("a vector grows");
    }

    /// The next message, if it is complete.
    ///
    /// # Errors
    ///
    /// `Closed` if the client has closed the socket or violated the protocol.
    pub fn read(
        &mut self,
        input: &mut BytesMut,
        output: &mut Vec<u8>,
    ) -> Result<Option<Bytes>, Closed> {
        let mut pipe = Pipe { input, output };
        loop {
            match self.0.read(&mut pipe) {
                Ok(message @ (Message::Text(_) | Message::Binary(_))) => {
                    return Ok(Some(message.into_data()));
                }
                // The library itself answers pings and close frames.
                Ok(_) => {}
                Err(tungstenite::Error::Io(error)) if error.kind() == ErrorKind::WouldBlock => {
                    return Ok(None);
                }
                Err(_) => return Err(Closed),
            }
        }
    }

    /// Sends a close frame.
    pub fn close(&mut self, output: &mut Vec<u8>) {
        let mut pipe = Pipe { input: &mut BytesMut::new(), output };
        // The pipe cannot fail, so an error means that the WebSocket is closed already.
        let _ = self.0.close(&mut pipe, None);
    }
}
