//! Banned names, each with its exceptions and a suggested replacement.

use super::{Findings, Tree};

/// A name that is banned.
struct Ban {
    /// The name of the rule that a finding reports. Several bans may share one.
    rule: &'static str,
    /// The banned strings. An alphanumeric start or end matches only at a word boundary.
    words: &'static [&'static str],
    /// Path prefixes where the ban applies.
    within: &'static [&'static str],
    /// The beginnings or ends of paths that are exempt.
    except: &'static [&'static str],
    /// The advice that a finding gives.
    instead: &'static str,
}

const EVERYWHERE: &[&str] = &[""];

/// The code that may use real time and threads. It runs or manages real servers, schedules whole
/// runs, or serves developers and tests. The worlds on turmoil and madsim are listed too, because
/// they must give simulated time to hyper as an `Instant`. There, clippy requires a reason for it.
const REAL_TIME: &[&str] = &[
    "server/shell/",
    "server/os/",
    "sim/worlds/process/",
    "sim/worlds/servers/",
    "sim/jobs/",
    "sim/cli/",
    "sim/worlds/hosted/",
    "sim/worlds/madsim/",
    "sim/worlds/turmoil/",
    "scripts/",
    "tests/",
];

const BANS: &[Ban] = &[
    Ban {
        rule: "clock",
        words: &["Instant", "SystemTime"],
        within: EVERYWHERE,
        except: REAL_TIME,
        instead: "time is a parameter: take `Now`, or the world's `now()`",
    },
    Ban {
        rule: "thread",
        words: &["std::thread", "thread::spawn", "thread::sleep", "thread::scope"],
        within: EVERYWHERE,
        except: REAL_TIME,
        instead: "the member and the loop world are single-threaded: schedule an event, or ask for \
                  `Output::Work`",
    },
    Ban {
        rule: "hash-order",
        words: &["HashMap", "HashSet", "RandomState"],
        within: EVERYWHERE,
        except: &[],
        instead: "iteration order differs between runs: use BTreeMap, BTreeSet, Vec or imbl::OrdMap",
    },
    Ban {
        rule: "entropy",
        words: &["thread_rng", "rand::rng", "rand::random", "OsRng", "getrandom", "from_entropy"],
        within: EVERYWHERE,
        except: &["server/shell/", "server/os/", "sim/jobs/src/engine/", "sim/cli/"],
        instead: "entropy is a seed: derive a ChaCha stream by name from the run's seed",
    },
    Ban {
        rule: "float",
        words: &["f32", "f64"],
        within: &["sim/scenario/harness/src/faults/"],
        except: &[],
        instead: "rates are integers per 10,000: floats differ between machines",
    },
    Ban {
        rule: "independence",
        words: &["etcd", "raft"],
        within: &["sim/machine/kernel/"],
        except: &[],
        instead: "the kernel knows no guest: move the code to the guest",
    },
    Ban {
        rule: "judgement",
        words: &["Severity", "Verdict", "diagnosis"],
        within: &["sim/scenario/harness/"],
        except: &[],
        instead: "the runner only records: add a fact to the record, and a rule to sim/check/judge",
    },
    Ban {
        rule: "judgement",
        words: &[".verdict = ", ".overruled = "],
        within: &["sim/jobs/src/", "sim/cli/src/"],
        // A step of a rehearsal is no run, and has a verdict of its own.
        except: &["/tests.rs", "sim/jobs/src/rehearse/round.rs"],
        instead: "only the judge and `UserPolicy` set a run's verdict: add the rule to one of them",
    },
    Ban {
        rule: "prose",
        words: &["event.what"],
        within: &["sim/check/judge/", "sim/scenario/search/src/swarm/"],
        except: &[],
        instead: "a nemesis event's text is for humans: use `History::facts`, and add one if none fits",
    },
    Ban {
        rule: "facts",
        words: &["nemesis_events", "fault_events"],
        within: &[
            "sim/check/judge/",
            "sim/check/outcomes/",
            "sim/scenario/search/",
            "sim/jobs/",
            "sim/cli/src/",
            "sim/check/measure/",
            "reports/",
        ],
        except: &[
            // These write events.
            "/tests.rs",
            "sim/check/judge/src/check/tests/script.rs",
            // These show each event with its own text.
            "reports/src/run_report/view.rs",
            "reports/src/story/bands.rs",
            "reports/src/story/events.rs",
            "reports/src/story/moments.rs",
            "sim/jobs/src/bench/scenarios.rs",
        ],
        instead: "one place works out what happened: use `History::facts`, and add one if none fits",
    },
    Ban {
        rule: "direction",
        words: &["clap", "print!", "println!", "eprint!", "eprintln!", "stdin", "env::args"],
        within: &["sim/jobs/src/"],
        except: &[],
        instead: "only sim/cli parses arguments and prints: take options, and return what to say",
    },
    Ban {
        rule: "direction",
        words: &["mio", "rustix"],
        within: &["server/config/", "server/core/src/", "server/tls/", "server/wire/"],
        except: &[],
        instead: "only the shell and `detcd-os` make system calls: move the code there",
    },
];

/// Looks for banned names.
pub fn check(tree: &Tree, findings: &mut Findings) {
    for (path, source) in tree.ending(".rs") {
        // Most files contain no banned string at all, so their lines need no search.
        let is_suspect = |ban: &&Ban| ban.words.iter().any(|word| source.code.contains(word));
        let bans = Vec::from_iter(BANS.iter().filter(|ban| ban.applies(path)).filter(is_suspect));
        for (at, line) in source.code.lines().enumerate() {
            for ban in &bans {
                if let Some(word) = ban.words.iter().find(|word| has_word(line, word)) {
                    findings.add(path, at + 1, ban.rule, format!("`{word}`: {}", ban.instead));
                }
            }
        }
    }
}

impl Ban {
    fn applies(&self, path: &str) -> bool {
        self.within.iter().any(|prefix| path.starts_with(prefix))
            && !self.except.iter().any(|part| path.starts_with(part) || path.ends_with(part))
    }
}

/// Whether a character can be part of an identifier.
pub fn is_in_word(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// Whether the line contains `word` other than as part of a longer identifier. An end of `word`
/// that is punctuation, such as the `!` of a macro, may be followed or preceded by anything.
pub fn has_word(line: &str, word: &str) -> bool {
    line.match_indices(word).any(|(at, _)| {
        let extends_left = word.starts_with(is_in_word) && line[..at].ends_with(is_in_word);
        let extends_right =
            word.ends_with(is_in_word) && line[at + word.len()..].starts_with(is_in_word);
        !extends_left && !extends_right
    })
}
