//! TLS on a blocking socket, for the requests that are made before the event loop has a member.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;

use bytes::{Buf, BytesMut};
use detcd_tls::Session;

/// A TLS session on a blocking socket.
pub struct BlockingStream {
    session: Session,
    socket: TcpStream,
    /// Plaintext that is decrypted but not yet read.
    input: BytesMut,
}

impl BlockingStream {
    /// Completes the handshake.
    ///
    /// # Errors
    ///
    /// If the connection breaks or closes first, or either end rejects the other.
    pub fn open(session: Session, socket: TcpStream) -> io::Result<BlockingStream> {
        let mut stream = BlockingStream { session, socket, input: BytesMut::new() };
        while stream.session.is_handshaking() {
            stream.flush()?;
            if stream.receive()? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(stream)
    }

    /// Reads and decrypts once. Returns the number of bytes received, which is 0 at EOF.
    fn receive(&mut self) -> io::Result<usize> {
        let mut buffer = [0; 4096];
        let size = self.socket.read(&mut buffer)?;
        self.session.decrypt(&buffer[..size], &mut self.input)?;
        Ok(size)
    }
}

impl Read for BlockingStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // A record may arrive in several parts, or hold no plaintext.
        while self.input.is_empty() {
            if self.receive()? == 0 {
                break;
            }
        }
        (&mut self.input).reader().read(buffer)
    }
}

impl Write for BlockingStream {
    fn write(&mut self, plaintext: &[u8]) -> io::Result<usize> {
        let mut ciphertext = Vec::new();
        let taken = self.session.encrypt(plaintext, &mut ciphertext)?;
        self.socket.write_all(&ciphertext)?;
        Ok(taken)
    }

    /// Sends the records that the session has queued, which `encrypt` yields even for no plaintext.
    fn flush(&mut self) -> io::Result<()> {
        self.write(&[]).map(drop)
    }
}
