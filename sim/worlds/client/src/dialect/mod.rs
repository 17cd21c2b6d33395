//! Real clients encode the same request in different ways, which we call dialects. With `option
//! dialects`, each connection gets a random dialect. A member must give the same responses in all
//! of them.
//!
//! A dialect sends only what RFC 9112, RFC 9113, RFC 6455 and gRPC allow, or an invalid request
//! that all etcd releases treat alike. `scenarios/operations/http` checks this against real etcd.

mod framing;
pub(super) mod grpc;
pub(super) mod http;
#[cfg(test)]
mod tests;

use std::time::Duration;

use detsim_kernel::seed::{Draw, Stream};

/// The units of `grpc-timeout`, in nanoseconds.
const UNITS: [(u128, char); 6] = [
    (1, 'n'),
    (1_000, 'u'),
    (1_000_000, 'm'),
    (1_000_000_000, 'S'),
    (60_000_000_000, 'M'),
    (3_600_000_000_000, 'H'),
];

/// The largest number in a `grpc-timeout`, which has at most eight digits.
const TIMEOUT_COUNT_MAX: u128 = 99_999_999;

/// The source of one connection's random choices.
#[derive(Debug)]
pub struct Dialect {
    stream: Stream,
    /// Whether the member treats the connection as one with TLS, and so serves JSON over HTTP/2.
    is_secure: bool,
}

impl Dialect {
    /// Creates the source from which the dialects of all connections are split.
    pub fn new(stream: Stream, is_secure: bool) -> Dialect {
        Dialect { stream, is_secure }
    }

    /// The dialect of the next connection.
    pub(super) fn split(&mut self) -> Dialect {
        Dialect::new(self.stream.split(), self.is_secure)
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.stream.one_in(count)
    }

    /// Splits bytes into one to three parts. No part is empty unless the input is.
    fn parts<'a>(&mut self, mut bytes: &'a [u8]) -> Vec<&'a [u8]> {
        let mut parts = Vec::new();
        while parts.len() < 2 && bytes.len() > 1 && self.one_in(3) {
            let at = self.stream.within(1..=bytes.len() as u64 - 1) as usize;
            parts.push(bytes.split_off(..at).expect("the split point is within the bytes"));
        }
        parts.push(bytes);
        parts
    }

    /// A value for `grpc-timeout` that is 3% less than `left`, so that the member's timer
    /// usually ends the call before the client does. A coarse unit may round it up.
    fn timeout(&mut self, left: Duration) -> String {
        let nanos = (left - left / 32).as_nanos().max(1);
        let fits: Vec<_> =
            UNITS.into_iter().filter(|(unit, _)| nanos / unit < TIMEOUT_COUNT_MAX).collect();
        // The draw favours the finer units, which round less.
        let (unit, letter) = fits[self.stream.by_rank(fits.len() as u64) as usize];
        format!("{}{letter}", nanos.div_ceil(unit))
    }
}
