//! The TLS operations that simulated clients need. Only worlds with real servers implement them, so
//! the other worlds need no TLS library.

use std::fmt::Debug;
use std::io;
use std::time::Duration;

/// The certificates with which clients begin sessions.
pub trait Connector: Debug + Send + Sync {
    /// A session with the server of this name or address, at this Unix time. `protocol` is offered
    /// by ALPN: "h2" or "http/1.1".
    fn connect(&self, host: &str, now: Duration, protocol: &str) -> Box<dyn Encryption>;
}

/// The client side of a session.
pub trait Encryption: Debug + Send {
    /// The alert with which a failed session tells the server why.
    fn alert(&mut self) -> Vec<u8>;
    /// Appends the records for `plain`, and those of the handshake, to `records`.
    ///
    /// # Errors
    ///
    /// If the session has failed.
    fn encrypt(&mut self, plain: &[u8], records: &mut Vec<u8>) -> io::Result<()>;
    /// Decrypts `records`, and appends the plaintext to `plain`.
    ///
    /// # Errors
    ///
    /// If the server has sent an alert, including `close_notify`.
    fn decrypt(&mut self, records: &[u8], plain: &mut Vec<u8>) -> io::Result<()>;
}
