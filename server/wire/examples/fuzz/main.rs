//! Everything that reads what a socket brings, held to what must be so whatever the bytes are:
//! nothing panics, it does not matter in which pieces they arrive, and what was read is read again
//! once it was written.
//!
//! `cargo test` does so with messages that are damaged by fixed seeds. There can be more of them,
//! and a fuzzer that looks at what is reached finds more still:
//!
//! ```sh
//! cargo run -p detcd-wire --features tls --example fuzz http2 --damaged 1000000
//!
//! cargo afl build -p detcd-wire --features tls --example fuzz
//! target/debug/examples/fuzz http2 --seeds in      # messages to begin with
//! cargo afl fuzz -i in -o out target/debug/examples/fuzz http2
//! ```

mod clients;
mod damage;
mod frames;
mod members;
#[cfg(feature = "tls")]
mod tls;
mod tokens;

use std::fs;
use std::io::{self, Read};
use std::panic::{catch_unwind, resume_unwind};
use std::path::Path;

use damage::damaged;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

/// Something that reads bytes.
struct Target {
    name: &'static str,
    /// Valid messages.
    seeds: fn() -> Vec<Vec<u8>>,
    /// Panics if something is not as it must be.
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
    #[cfg(feature = "tls")]
    Target { name: "tls", seeds: tls::conversations, check: tls::records },
    #[cfg(feature = "tls")]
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

    /// Checks valid messages, and so many damaged ones.
    fn check_damaged(&self, count: u64) {
        let seeds = (self.seeds)();
        seeds.iter().for_each(|seed| self.check(seed));
        for seed in 0..count {
            self.check(&damaged(&seeds, &mut ChaCha8Rng::seed_from_u64(seed)));
        }
    }

    /// Writes valid messages into a directory, a file each.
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

/// The lengths of pieces in which bytes arrive: all at once, one by one, and in between.
fn pieces(bytes: &[u8]) -> [usize; 4] {
    [bytes.len().max(1), 1, 7, 100]
}

/// Bytes that end with a line: what is wrong in one that has no end may be found later.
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
    fn http_2_bears_whatever_a_client_sends() {
        check("http2", 10_000);
    }

    #[test]
    fn calls_and_json_bear_whatever_a_client_sends() {
        check("client", 5_000);
    }

    #[test]
    fn http_1_bears_whatever_arrives() {
        check("http1", 10_000);
    }

    #[test]
    fn members_bear_whatever_another_asks_or_answers() {
        check("peer", 10_000);
    }

    #[test]
    fn members_bear_whatever_a_stream_brings() {
        check("stream", 10_000);
    }

    #[test]
    fn members_bear_whatever_a_message_holds() {
        check("body", 10_000);
    }

    #[test]
    fn logins_bear_any_token() {
        check("token", 10_000);
    }

    #[test]
    fn a_channel_bears_whatever_a_server_sends() {
        check("channel", 10_000);
    }

    #[test]
    #[cfg(feature = "tls")]
    fn tls_bears_any_record_and_certificate() {
        check("tls", 200);
        check("x509", 10_000);
    }
}
