//! Fuzzes every parser of network input. For any bytes: nothing panics, the result does not depend
//! on how the input is split, and whatever was parsed survives a round trip.
//!
//! `cargo test` runs mutations from fixed seeds. To run more of them, or to use a coverage-guided
//! fuzzer:
//!
//! ```sh
//! cargo run -p detcd-wire --example fuzz http2 --damaged 1000000
//!
//! cargo afl build -p detcd-wire --example fuzz
//! target/debug/examples/fuzz http2 --seeds in      # messages to begin with
//! cargo afl fuzz -i in -o out target/debug/examples/fuzz http2
//! ```

mod clients;
mod damage;
mod frames;
mod members;
mod tls;
mod tokens;

use std::fs;
use std::io::{self, Read};
use std::panic::{catch_unwind, resume_unwind};
use std::path::Path;

use damage::damaged;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

/// A fuzz target.
struct Target {
    name: &'static str,
    /// Valid messages.
    seeds: fn() -> Vec<Vec<u8>>,
    /// Panics if an invariant is violated.
    check: fn(&[u8]),
}

const TARGETS: &[Target] = &[
    Target { name: "http2", seeds: frames::connections, check: clients::http2 },
    Target { name: "client", seeds: clients::seeds, check: clients::client },
    Target { name: "http1", seeds: members::seeds, check: members::http1 },
    Target { name: "peer", seeds: members::seeds, check: members::peer },
    Target { name: "stream", seeds: members::streams, check: members::stream },
    Target { name: "body", seeds: members::bodies, check: members::body },
    Target { name: "channel", seeds: frames::responses, check: clients::channel },
    Target { name: "token", seeds: tokens::seeds, check: tokens::token },
    Target { name: "tls", seeds: tls::conversations, check: tls::records },
    Target { name: "x509", seeds: tls::certificates, check: tls::certificate },
];

impl Target {
    fn find(name: &str) -> Option<&'static Target> {
        TARGETS.iter().find(|target| target.name == name)
    }

    fn check(&self, bytes: &[u8]) {
        if let Err(panic) = catch_unwind(|| (self.check)(bytes)) {
            println!("{} fails with b\"{}\"", self.name, bytes.escape_ascii());
            resume_unwind(panic);
        }
    }

    /// Checks the valid messages and `count` mutated ones.
    fn check_damaged(&self, count: u64) {
        let seeds = (self.seeds)();
        seeds.iter().for_each(|seed| self.check(seed));
        for seed in 0..count {
            self.check(&damaged(&seeds, &mut ChaCha8Rng::seed_from_u64(seed)));
        }
    }

    /// Writes the valid messages into a directory, one per file.
    fn write_seeds(&self, directory: &Path) -> io::Result<()> {
        fs::create_dir_all(directory)?;
        let mut seeds = (self.seeds)().into_iter().enumerate();
        seeds.try_for_each(|(number, seed)| fs::write(directory.join(number.to_string()), seed))
    }
}

fn main() -> io::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let target = arguments.first().and_then(|name| Target::find(name));
    match (target, arguments.get(1..).unwrap_or_default()) {
        (Some(target), []) => {
            let mut bytes = Vec::new();
            io::stdin().read_to_end(&mut bytes)?;
            target.check(&bytes);
        }
        (Some(target), ["--seeds", directory]) => target.write_seeds(Path::new(directory))?,
        (Some(target), ["--damaged", count]) => {
            target.check_damaged(count.parse().map_err(io::Error::other)?);
        }
        _ => {
            let names: Vec<&str> = TARGETS.iter().map(|target| target.name).collect();
            let names = names.join("|");
            let usage = format!("usage: fuzz {names} [--seeds DIRECTORY | --damaged COUNT]");
            return Err(io::Error::other(usage));
        }
    }
    Ok(())
}

/// Chunk sizes for delivering the input: all at once, byte by byte, and in between.
fn chunk_sizes(bytes: &[u8]) -> [usize; 4] {
    [bytes.len().max(1), 1, 7, 100]
}

/// Appends a newline, since an error in an unterminated line may be detected late.
fn finished(bytes: &[u8]) -> Vec<u8> {
    [bytes, b"\n"].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(name: &str, count: u64) {
        Target::find(name).expect(name).check_damaged(count);
    }

    #[test]
    fn http_2_survives_mutated_input() {
        check("http2", 10_000);
    }

    #[test]
    fn grpc_and_json_survive_mutated_input() {
        check("client", 5_000);
    }

    #[test]
    fn http_1_survives_mutated_input() {
        check("http1", 10_000);
    }

    #[test]
    fn peer_calls_survive_mutated_input() {
        check("peer", 10_000);
    }

    #[test]
    fn peer_streams_survive_mutated_input() {
        check("stream", 10_000);
    }

    #[test]
    fn peer_message_bodies_survive_mutated_input() {
        check("body", 10_000);
    }

    #[test]
    fn token_parsing_survives_mutated_input() {
        check("token", 10_000);
    }

    #[test]
    fn the_grpc_client_survives_mutated_input() {
        check("channel", 10_000);
    }

    #[test]
    fn tls_and_x509_survive_mutated_input() {
        check("tls", 200);
        check("x509", 10_000);
    }
}
