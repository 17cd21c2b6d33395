//! Ids of requests, streams and calls. The upper 32 bits are the connection number; the lower 32
//! bits are a number within that connection.

/// The size of a range of connection numbers. Peers use the first range and clients the second.
pub(crate) const CONNECTIONS: u32 = 1 << 30;

/// The next free connection number after `last`, which is advanced to it. Numbers wrap around
/// within their range, and are never 0.
pub(crate) fn next_connection(last: &mut u32, is_taken: impl Fn(u32) -> bool) -> u32 {
    loop {
        // The quotient keeps the range, and the remainder advances within it.
        *last = *last / CONNECTIONS * CONNECTIONS + (*last + 1) % CONNECTIONS;
        if *last != 0 && !is_taken(*last) {
            return *last;
        }
    }
}

/// Builds an id from a connection number and a number within that connection.
pub fn join(connection: u32, own: u32) -> u64 {
    u64::from(connection) << 32 | u64::from(own)
}

/// The inverse of `join`.
pub fn split(id: u64) -> (u32, u32) {
    ((id >> 32) as u32, id as u32)
}

/// Whether an id belongs to a client's connection. Calls on the peer port are numbered by a plain
/// counter, which can pass 2^32 but never reaches the clients' range at 2^62.
pub(crate) fn is_of_client(id: u64) -> bool {
    id >= join(CONNECTIONS, 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_call_beyond_32_bits_is_not_mistaken_for_a_clients() {
        assert!(!is_of_client(1));
        assert!(!is_of_client(1 << 32));
        assert!(is_of_client(join(CONNECTIONS, 0)));
    }
}
