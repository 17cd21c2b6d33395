//! Runs the fuzz targets without coverage guidance, which `scripts/fuzz.sh` adds. `cargo test` runs
//! mutations from fixed seeds. To run more of them, or one input:
//!
//! ```sh
//! cargo run -p detcd-wire --example fuzz http2 --damaged 1000000
//! cargo run -p detcd-wire --example fuzz http2 < input
//! ```

mod damage;
mod targets;

use std::io::{self, Read};
use std::panic::{catch_unwind, resume_unwind};

use damage::damaged;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;
use targets::{TARGETS, Target};

impl Target {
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
}

fn main() -> io::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let target = arguments.first().and_then(|name| targets::find(name));
    match (target, arguments.get(1..).unwrap_or_default()) {
        (Some(target), []) => {
            let mut bytes = Vec::new();
            io::stdin().read_to_end(&mut bytes)?;
            target.check(&bytes);
        }
        (Some(target), ["--damaged", count]) => {
            target.check_damaged(count.parse().map_err(io::Error::other)?);
        }
        _ => {
            let names: Vec<&str> = TARGETS.iter().map(|target| target.name).collect();
            let names = names.join("|");
            let usage = format!("usage: fuzz {names} [--damaged COUNT]");
            return Err(io::Error::other(usage));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(name: &str, count: u64) {
        targets::find(name).expect(name).check_damaged(count);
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
