//! Resolves host names with the system's resolver, which may block.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};

/// Resolves a host to one address, preferring IPv4 as Go does.
///
/// # Errors
///
/// If the port is not a number, or the host has no address.
pub fn resolve(host: &str, port: &str) -> io::Result<SocketAddr> {
    resolve_all(host, port).map(|all| all[0])
}

/// All addresses of a host, IPv4 first; at least one. An empty host is the IPv4 wildcard address.
///
/// # Errors
///
/// If the port is not a number, or the host has no address.
pub fn resolve_all(host: &str, port: &str) -> io::Result<Vec<SocketAddr>> {
    let host = host.trim_start_matches('[').trim_end_matches(']');
    // A URL escapes the percent sign before the zone of an IPv6 address.
    let host = if host.is_empty() { "0.0.0.0" } else { &host.replace("%25", "%") };
    let port = port.parse().map_err(|_| io::Error::other(format!("invalid port {port}")))?;
    let mut all: Vec<SocketAddr> = (host, port).to_socket_addrs()?.collect();
    if all.is_empty() {
        return Err(io::Error::other(format!("{host} has no address")));
    }
    all.sort_by_key(SocketAddr::is_ipv6);
    Ok(all)
}
