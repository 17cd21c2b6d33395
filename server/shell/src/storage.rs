//! Prepares a process for reading databases and snapshots.
#![allow(unsafe_code, reason = "a signal handler cannot be checked by the compiler")]

use aws_lc_rs::digest::{Context, SHA256};
use detcd::backup::{Sha256, install_sha256};
use signal_hook::consts::SIGBUS;
use signal_hook::low_level;

/// A handler cannot use the log, so the line has no time.
const UNREADABLE: &str = concat!(
    r#"{"level":"fatal","msg":"failed to read the database","#,
    r#""error":"the disk has failed, or another process has truncated the file"}"#,
    "\n"
);

struct Hasher(Context);

impl Sha256 for Hasher {
    fn add(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    fn finish(self: Box<Self>) -> [u8; 32] {
        self.0.finish().as_ref().try_into().expect("a SHA-256 has 32 bytes")
    }
}

/// Installs the fastest SHA-256, and makes a failed read of a mapped file end with a message.
pub fn prepare() {
    install_sha256(|| Box::new(Hasher(Context::new(&SHA256))));
    let stop = || {
        let _ = rustix::io::write(std::io::stderr(), UNREADABLE.as_bytes());
        low_level::exit(1);
    };
    // SAFETY: the handler only calls `write` and `_exit`, and takes no lock. If registering fails,
    // the signal ends the process without a message.
    let _ = unsafe { low_level::register(SIGBUS, stop) };
}
