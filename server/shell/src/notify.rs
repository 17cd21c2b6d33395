//! Tells the init daemon that the process is ready (contract-cluster.md, section 9.1).

use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use detcd::report::LogLine;

/// Sends the notification if `NOTIFY_SOCKET` is set. Returns the lines to log.
pub fn ready() -> Vec<LogLine> {
    let Ok(path) = std::env::var("NOTIFY_SOCKET") else { return Vec::new() };
    let mut lines = vec![LogLine::info("notifying init daemon")];
    lines.push(match notify(&path) {
        Ok(()) => LogLine::info("successfully notified init daemon"),
        Err(error) => LogLine::error("failed to notify systemd for readiness").with("error", error),
    });
    lines
}

fn notify(path: &str) -> io::Result<()> {
    let address = match path.strip_prefix('@') {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(path)?,
    };
    UnixDatagram::unbound()?.send_to_addr(b"READY=1", &address).map(drop)
}
