//! Tests that detcd accepts and rejects the same settings as etcd, with the same effects. Both are
//! started with every flag, environment variable and configuration key, in a network namespace.
//!
//! By default a sample is compared. `DETCD_EVERY_SETTING=1` compares everything, in some minutes.

mod cases;
mod outcome;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;

use detcd::config::CompatVersion;
use detcd::config::flags::{Shape, file_keys, find};
use regex_lite::Regex;
use scripts::peers;

use self::cases::{Case, FILE, Setting, Source};
use self::outcome::{Outcome, start};
use crate::support::member::{Certificates, Scratch, detcd};
use crate::support::namespace;

/// Two servers, and where they have disagreed.
struct Comparison {
    etcd: PathBuf,
    compat: CompatVersion,
    scratch: Scratch,
    is_exhaustive: bool,
    /// How many cases etcd has refused, and how many it has served with.
    counts: [usize; 2],
    differences: usize,
}

impl Comparison {
    /// Runs `compare` in a namespace. It must record no difference.
    fn run(test: &str, compare: impl FnOnce(&mut Comparison)) {
        let etcd = peers::etcd();
        if !namespace::is_inside(&format!("startup::{test}"), &[]) {
            return;
        }
        let versions = [CompatVersion::V3_5, CompatVersion::V3_6, CompatVersion::V3_7];
        let compat = versions.into_iter().find(|compat| compat.name() == peers::minor());
        let scratch = Scratch::new("startup");
        Certificates::new(&scratch);
        let mut comparison = Comparison {
            etcd,
            compat: compat.expect("a supported version"),
            scratch,
            is_exhaustive: std::env::var_os("DETCD_EVERY_SETTING").is_some(),
            counts: [0, 0],
            differences: 0,
        };
        compare(&mut comparison);
        let Comparison { counts: [refused, served], differences, .. } = comparison;
        eprintln!("{test}: etcd served with {served} configurations and refused {refused}");
        assert!(served > 0 && differences == 0, "{differences} differences");
    }

    /// Every `step`th case, or all of them.
    fn sample<T>(&self, cases: Vec<T>, step: usize) -> Vec<T> {
        cases.into_iter().step_by(if self.is_exhaustive { 1 } else { step }).collect()
    }

    fn ask_etcd(&mut self, case: &Case) -> Outcome {
        let theirs = start(&self.etcd, case, &self.scratch);
        self.counts[usize::from(theirs.facts.is_some())] += 1;
        if theirs.is_late || theirs.log.contains("\ngoroutine ") {
            self.differs(
                case,
                "\n  etcd neither serves nor refuses, so there is nothing to compare",
            );
        }
        theirs
    }

    /// Starts detcd and compares. Returns its log if both refuse.
    fn ask_detcd(&mut self, case: &Case, theirs: &Outcome) -> Option<String> {
        let ours = start(&detcd(), case, &self.scratch);
        let difference: String = match (&theirs.facts, &ours.facts) {
            _ if ours.log.contains("panicked") => format!("\n  detcd panics: {}", ours.log),
            _ if ours.is_late => "\n  detcd neither serves nor refuses".to_owned(),
            (None, None) => return Some(ours.log),
            (None, Some(_)) => format!("\n  only etcd refuses: {}", last_error(&theirs.log)),
            (Some(_), None) => format!("\n  only detcd refuses: {}", last_error(&ours.log)),
            (Some(theirs), Some(ours)) => {
                // detcd may log more settings, but may not listen on more ports.
                let ports = ours.keys().filter(|name| name.contains(" at "));
                let names: BTreeSet<&String> = theirs.keys().chain(ports).collect();
                let facts = names.into_iter().map(|name| (name, theirs.get(name), ours.get(name)));
                let unlike = facts.filter(|(_, theirs, ours)| theirs != ours);
                unlike.map(|(name, a, b)| format!("\n  {name}: etcd {a:?}, detcd {b:?}")).collect()
            }
        };
        if !difference.is_empty() {
            self.differs(case, &difference);
        }
        None
    }

    fn differs(&mut self, case: &Case, how: &str) {
        eprintln!("{case}{how}");
        self.differences += 1;
    }

    /// Compares settings given together. If etcd refuses them, compares each half.
    fn together(&mut self, source: Source, settings: &[Setting]) {
        let case = source.case(settings);
        let theirs = self.ask_etcd(&case);
        let refusal = self.ask_detcd(&case, &theirs);
        if let [(path, value)] = settings
            && let Source::File = source
            && let Some(log) = refusal
        {
            // What fails only later, such as opening a file or a port, is named by its value.
            let names =
                [path.rsplit('.').next().unwrap_or(path), value.trim_matches(['[', '"', ']'])];
            let is_named = names.iter().any(|name| !name.is_empty() && log.contains(name));
            if !is_named || !log.contains(FILE) {
                self.differs(&case, &format!("\n  the error is unclear: {}", last_error(&log)));
            }
        }
        if theirs.facts.is_none() && settings.len() > 1 {
            eprintln!("splitting {} settings: {}", settings.len(), last_error(&theirs.log));
            let (first, second) = settings.split_at(settings.len() / 2);
            self.together(source, first);
            self.together(source, second);
        }
    }

    /// Compares the good values in rounds, one value of each setting at a time, and the bad ones
    /// alone. 3.6 refuses an `experimental-` flag next to its successor, so they are kept apart.
    fn every_setting(&mut self, source: Source) {
        let all = cases::settings(source, self.compat);
        let mut rounds = Vec::new();
        for round in 0..all.iter().map(|(_, values)| values.good.len()).max().unwrap_or(0) {
            let good = all
                .iter()
                .filter_map(|(name, values)| Some((name.clone(), values.good.get(round)?.clone())));
            let (old, new): (Vec<_>, _) = good.partition(|(name, _)| name.contains("experimental"));
            rounds.extend([new, old].into_iter().filter(|settings| !settings.is_empty()));
        }
        let bad = all.iter().flat_map(|(name, values)| {
            values.bad.iter().map(|value| vec![(name.clone(), value.clone())])
        });
        for settings in [self.sample(rounds, 100), self.sample(bad.collect(), 50)].concat() {
            self.together(source, &settings);
        }
    }
}

fn last_error(log: &str) -> &str {
    let last = log.lines().rfind(|line| line.contains(r#""error":"#));
    last.or(log.lines().next()).unwrap_or_default()
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn every_flag_means_what_it_means_to_etcd() {
    let name = "every_flag_means_what_it_means_to_etcd";
    Comparison::run(name, |both| both.every_setting(Source::Flag));
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn every_variable_means_what_it_means_to_etcd() {
    let name = "every_variable_means_what_it_means_to_etcd";
    Comparison::run(name, |both| both.every_setting(Source::Variable));
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn every_key_means_what_it_means_to_etcd() {
    let name = "every_key_means_what_it_means_to_etcd";
    Comparison::run(name, |both| both.every_setting(Source::File));
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn whole_configurations_mean_what_they_mean_to_etcd() {
    Comparison::run("whole_configurations_mean_what_they_mean_to_etcd", |both| {
        let count = if both.is_exhaustive { usize::MAX } else { 3 };
        for case in cases::written().into_iter().take(count) {
            let theirs = both.ask_etcd(&case);
            both.ask_detcd(&case, &theirs);
        }
    });
}

/// The JSON tag or the exported field whose entry in a Go binary begins with these bytes.
fn tag_or_field(bytes: &[u8]) -> Option<String> {
    let is_of_name = |byte: &u8| byte.is_ascii_alphanumeric() || b"_-".contains(byte);
    let name = match bytes {
        // An exported name follows a byte of flags and its length.
        [1 | 3, length @ 2..32, b'A'..=b'Z', ..] => bytes.get(2..2 + usize::from(*length))?,
        _ => bytes.strip_prefix(b"json:\"")?.split(|byte| !is_of_name(byte)).next()?,
    };
    let is_name = !name.is_empty() && name.iter().all(is_of_name);
    is_name.then(|| String::from_utf8_lossy(name).into_owned())
}

/// The names of Go's struct fields and JSON tags are in the binary. Those that detcd does not take
/// for keys get a value that fits no type, in every section, and etcd must not mind.
#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn etcd_has_no_flag_or_key_that_detcd_lacks() {
    Comparison::run("etcd_has_no_flag_or_key_that_detcd_lacks", |both| {
        let help = Command::new(&both.etcd).arg("--help").output().expect("etcd runs").stdout;
        let help = String::from_utf8(help).expect("it is text");
        let flag = Regex::new(r"(?m)^\s+--([a-z][a-z0-9-]+)").expect("it is one");
        let mut names = BTreeSet::from_iter(flag.captures_iter(&help).map(|it| it[1].to_owned()));
        assert!(names.len() > 80, "{names:?}");
        let compat = both.compat;
        for name in names.iter().filter(|name| find(name, compat).is_none()) {
            let case = Source::Flag.case(&[(name.clone(), "0".to_owned())]);
            assert!(both.ask_etcd(&case).log.contains("not defined"), "detcd lacks --{name}");
        }
        if both.is_exhaustive {
            let binary = std::fs::read(&both.etcd).expect("it is a file");
            names.extend((0..binary.len()).filter_map(|at| tag_or_field(&binary[at..])));
            assert!(names.contains("ClientTLSInfo") && names.contains("allowed-cn"));
        }
        let keys = file_keys(compat);
        let known: BTreeSet<String> = keys.iter().map(|key| key.path.to_lowercase()).collect();
        let sections = keys.iter().filter(|key| key.shape == Shape::Section);
        let prefixes = sections.map(|key| format!("{}.", key.path)).chain([String::new()]);
        for prefix in both.sample(prefixes.rev().collect(), 100) {
            let paths = names.iter().map(|name| format!("{prefix}{name}"));
            let unknown = paths.filter(|path| !known.contains(&path.to_lowercase()));
            // YAML would not read these as strings.
            let unknown = unknown.filter(|path| !path.to_lowercase().ends_with("null"));
            let settings: Vec<Setting> = unknown.map(|path| (path, "[[1]]".to_owned())).collect();
            let theirs = both.ask_etcd(&Source::File.case(&settings));
            assert!(theirs.facts.is_some(), "detcd lacks a key: {}", theirs.log);
        }
    });
}
