//! Numbers of requests, streams and calls: in the upper half the connection that one came on, in
//! the lower its own number there.

/// How many numbers there are for the connections of peers, and behind them for those of clients.
pub(crate) const CONNECTIONS: u32 = 1 << 30;

/// The next free number for a connection. A busy process uses them up, and begins again.
pub(crate) fn next_connection(last: &mut u32, is_taken: impl Fn(u32) -> bool) -> u32 {
    loop {
        *last = *last / CONNECTIONS * CONNECTIONS + (*last + 1) % CONNECTIONS;
        if *last != 0 && !is_taken(*last) {
            return *last;
        }
    }
}

/// The number of what came on a connection.
pub fn join(connection: u32, own: u32) -> u64 {
    u64::from(connection) << 32 | u64::from(own)
}

/// Which connection it came on, and its own number there.
pub fn split(id: u64) -> (u32, u32) {
    ((id >> 32) as u32, id as u32)
}
