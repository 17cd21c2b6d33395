//! A property test of the archive. Each seed gives a random sequence of real commands: nightly runs
//! and shards are started, resumed, repeated and merged in any order. Most commands are
//! killed, interrupted or given a full disk at a random file operation. [`Model`] checks the
//! archive after each command. In the end, all nightly runs are completed, and must count each run
//! once.
//!
//! `DETSIM_NIGHT_SEEDS=1..500` runs other seeds.

mod model;

use std::collections::BTreeSet;
use std::process::{Child, Output};

use detsim::seed::{Draw, Stream, Streams};
use detsim_jobs::engine::Seeds;
use detsim_jobs::engine::files::copy_tree;
use serde_json::Value;

use self::model::{Model, Reported, Runs};
use super::faults::{ARCHIVE, Fault, Kind};
use super::{FAILS, PASSES, Workdir};
use crate::text;

const STEPS: usize = 12;
const NIGHTS: &str = "detsim-archive/nights/";
const MEASURED: &str = "cluster n1\nstart all\nworkload kv rate=20/s\nrun 300ms\ncheck all\n";

/// A nightly run, as the user who starts it thinks of it.
struct Night {
    /// The arguments that all of its commands share.
    arguments: String,
    /// How many shards it has, or 0.
    shards: u64,
    is_named: bool,
    /// Whether detsim chooses its seeds.
    has_new_seeds: bool,
    attempts: Vec<Attempt>,
}

/// One output directory of a nightly run or of one of its shards.
struct Attempt {
    shard: u64,
    out: String,
    reported: Reported,
}

struct Sequence {
    workdir: Workdir,
    random: Stream,
    nights: Vec<Night>,
    model: Model,
    directories: u32,
    has_faults: bool,
    /// The output directories whose logs may lack runs, because their disk was full.
    full: BTreeSet<String>,
}

#[test]
fn no_sequence_of_commands_and_kills_loses_or_repeats_a_result() {
    check_seeds(&std::env::var("DETSIM_NIGHT_SEEDS").unwrap_or("1..7".to_owned()));
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn sixty_more_sequences_lose_and_repeat_nothing() {
    check_seeds("8..67");
}

fn check_seeds(seeds: &str) {
    for seed in seeds.parse::<Seeds>().unwrap().iter() {
        println!("DETSIM_NIGHT_SEEDS={seed}..{seed}");
        let mut sequence = Sequence::new(seed);
        for _ in 0..STEPS {
            sequence.step();
        }
        sequence.complete_all();
    }
}

impl Sequence {
    fn new(seed: u64) -> Sequence {
        let workdir = Workdir::new(&format!("night-sequence-{seed}")).with_faults();
        workdir.write("good", PASSES);
        workdir.write("bad", FAILS);
        workdir.write("rare", &PASSES.replace("put k v", "put k {v|v|w}"));
        workdir.write("measured", MEASURED);
        let random = Streams::new(seed).stream("commands");
        let (nights, model, full) = Default::default();
        Sequence { workdir, random, nights, model, directories: 0, has_faults: true, full }
    }

    fn step(&mut self) {
        if self.nights.is_empty() || self.random.one_in(4) {
            return self.begin();
        }
        if self.random.one_in(15) {
            return self.begin_two_at_once();
        }
        let index = self.random.below(self.nights.len() as u64) as usize;
        let Night { shards, is_named, ref attempts, .. } = self.nights[index];
        let unfinished = self.unfinished(index);
        if shards > 0 && self.random.one_in(2) {
            let mut some = Vec::from_iter(0..attempts.len());
            self.random.shuffle(&mut some);
            some.truncate(self.random.within(1..=some.len() as u64) as usize);
            self.merge(index, &some);
        } else if !unfinished.is_empty() && !self.random.one_in(4) {
            let attempt = *self.random.pick(&unfinished);
            self.run(index, attempt);
        } else if shards > 0 || is_named {
            let shard = self.random.within(1..=shards.max(1));
            self.run_anew(index, shard);
        } else {
            self.begin();
        }
    }

    /// Draws a nightly run, and returns its index.
    fn draw(&mut self, shards: u64) -> usize {
        let index = self.nights.len();
        let scenarios = ["good", "rare", "good bad", "rare measured", "measured"];
        let mut arguments = format!("nightly {} --shrink 0s -j1", self.random.pick(&scenarios));
        let first = self.random.within(1..=12);
        let count = self.random.within(3..=5);
        let has_new_seeds = !self.random.one_in(5);
        let range = format!("{first}..{}", first + count - 1);
        arguments += &format!(" --seeds {}", if has_new_seeds { count.to_string() } else { range });
        let is_named = self.random.one_in(2);
        if is_named {
            arguments += &format!(" --resume=id-{index}");
        } else if shards > 0 {
            // Without an ID, shards need copies of one archive. Equal commands on equal copies are
            // the same nightly run, so these get a scenario of their own.
            let archive = self.workdir.0.join(ARCHIVE);
            let copy = format!("copy-{index}");
            if archive.exists() {
                copy_tree(&archive, &self.workdir.0.join(&copy), &[]).unwrap();
            }
            self.workdir.write(&format!("own-{index}"), PASSES);
            arguments += &format!(" own-{index} --archive {copy}");
        }
        self.nights.push(Night {
            arguments,
            shards,
            is_named,
            has_new_seeds,
            attempts: Vec::new(),
        });
        index
    }

    fn begin(&mut self) {
        let shards = *self.random.pick(&[0, 0, 1, 2, 3]);
        let index = self.draw(shards);
        self.run_anew(index, 1);
        // The archive does not know of shards, so another nightly run can overtake them.
        if shards > 0 && self.random.one_in(2) {
            let other = self.draw(0);
            self.run_anew(other, 1);
            self.merge(index, &[0]);
        }
    }

    fn begin_two_at_once(&mut self) {
        let both = [self.draw(0), self.draw(0)];
        let children = both.map(|index| {
            let attempt = self.add_attempt(index, 1);
            self.spawn(&self.line(index, attempt), None)
        });
        for (index, child) in both.into_iter().zip(children) {
            let report = report_of(&child.wait_with_output().unwrap(), None);
            self.model.report(index, &report.unwrap());
        }
        self.check(&both);
    }

    fn add_attempt(&mut self, index: usize, shard: u64) -> usize {
        let out = self.new_directory();
        self.nights[index].attempts.push(Attempt { shard, out, reported: Reported::default() });
        self.nights[index].attempts.len() - 1
    }

    fn new_directory(&mut self) -> String {
        self.directories += 1;
        format!("out-{:03}", self.directories)
    }

    fn line(&self, index: usize, attempt: usize) -> String {
        let Night { arguments, shards, attempts, .. } = &self.nights[index];
        let Attempt { shard, out, .. } = &attempts[attempt];
        let shard = if *shards > 0 { format!(" --shard {shard}/{shards}") } else { String::new() };
        format!("{arguments}{shard} --out {out}")
    }

    fn run_anew(&mut self, index: usize, shard: u64) {
        let attempt = self.add_attempt(index, shard);
        self.run(index, attempt);
    }

    /// Starts or resumes an attempt.
    fn run(&mut self, index: usize, attempt: usize) {
        let is_whole = self.nights[index].shards == 0;
        let out = self.nights[index].attempts[attempt].out.clone();
        let is_new = self.runs(index).is_empty() && !self.model.numbers.contains_key(&index);
        let is_archived = |(index, _): &(usize, _)| self.model.numbers.contains_key(index);
        let complete = self.model.reported.clone().into_iter().filter(is_archived);
        let complete = complete.filter(|(_, reported)| reported.was_complete);
        let used = BTreeSet::from_iter(complete.flat_map(|(other, _)| self.seeds(other)));
        let report = self.execute(&self.line(index, attempt), &out, is_whole);
        match report {
            Some(report) if is_whole => self.model.report(index, &report),
            Some(report) => {
                self.nights[index].attempts[attempt].reported.add(Reported::of(&report))
            }
            None => {}
        }
        self.check(if is_whole { std::slice::from_ref(&index) } else { &[] });
        if is_new && is_whole && self.nights[index].has_new_seeds {
            assert!(self.seeds(index).is_disjoint(&used), "a seed was used before");
        }
    }

    fn merge(&mut self, index: usize, attempts: &[usize]) {
        let exists = |out: &String, file| self.workdir.0.join(out).join(file).exists();
        let all = attempts.iter().map(|attempt| &self.nights[index].attempts[*attempt]);
        let given = Vec::from_iter(all.filter(|attempt| exists(&attempt.out, ".")));
        if !given.iter().any(|attempt| exists(&attempt.out, "night-shard.json")) {
            return;
        }
        let directories = Vec::from_iter(given.iter().map(|attempt| &*attempt.out)).join(" ");
        let reported = Vec::from_iter(given.iter().map(|attempt| attempt.reported.clone()));
        let out = self.new_directory();
        if let Some(report) = self.execute(&format!("merge {directories} --out {out}"), &out, true)
        {
            self.model.report(index, &report);
            for mut of_shard in reported {
                of_shard.was_complete = false;
                self.model.reported.get_mut(&index).unwrap().add(of_shard);
            }
        }
        self.check(&[index]);
    }

    /// Runs a command, perhaps with a fault. Returns the nightly run that it has reported.
    fn execute(&mut self, line: &str, out: &str, writes_archive: bool) -> Option<Value> {
        let fault = (self.has_faults && !self.random.one_in(3)).then(|| {
            let kinds = [Kind::Kill, Kind::Kill, Kind::Kill, Kind::Interrupt, Kind::FullDisk];
            // Each place comes with about as many operations as a command has there.
            let places = [(out, 20), (out, 70), (ARCHIVE, 30), (ARCHIVE, 15), (NIGHTS, 10)];
            let (below, most) = *self.random.pick(&places[..if writes_archive { 5 } else { 2 }]);
            let at = self.random.within(1..=most);
            Fault { kind: *self.random.pick(&kinds), below: below.to_owned(), at }
        });
        if fault.as_ref().is_some_and(|fault| fault.kind == Kind::FullDisk && fault.below == out) {
            self.full.insert(out.to_owned());
        } else if fault.is_none() {
            self.full.remove(out);
        }
        report_of(&self.spawn(line, fault.as_ref()).wait_with_output().unwrap(), fault.as_ref())
    }

    fn spawn(&self, line: &str, fault: Option<&Fault>) -> Child {
        println!("  {line}: {fault:?}");
        let mut command = self.workdir.detsim(&Vec::from_iter(line.split(' ').chain(["--json"])));
        if let Some(fault) = fault {
            self.workdir.inject(&mut command, fault);
        }
        command.spawn().unwrap()
    }

    fn check(&mut self, writers: &[usize]) {
        let mut model = std::mem::take(&mut self.model);
        model.check(&self.workdir, writers, |index| {
            let lacks_runs =
                self.nights[index].attempts.iter().any(|it| self.full.contains(&it.out));
            if lacks_runs { u64::MAX } else { self.runs(index).len() as u64 }
        });
        self.model = model;
    }

    fn runs(&self, index: usize) -> Runs {
        self.nights[index].attempts.iter().flat_map(|it| self.workdir.logged(&it.out)).collect()
    }

    fn seeds(&self, index: usize) -> BTreeSet<u64> {
        self.runs(index).into_keys().map(|(seed, _)| seed).collect()
    }

    fn unfinished(&self, index: usize) -> Vec<usize> {
        let attempts = &self.nights[index].attempts;
        let is_unfinished = |attempt: &usize| {
            let has = |file| self.workdir.0.join(&attempts[*attempt].out).join(file).exists();
            has("unfinished.json") || !has("night.json")
        };
        (0..attempts.len()).filter(is_unfinished).collect()
    }

    /// Finishes all nightly runs in a random order, and checks what one more makes of them.
    fn complete_all(&mut self) {
        self.has_faults = false;
        let mut order = Vec::from_iter(0..self.nights.len());
        self.random.shuffle(&mut order);
        for &index in &order {
            for attempt in self.unfinished(index) {
                self.run(index, attempt);
            }
            for shard in 1..=self.nights[index].shards {
                if self.nights[index].attempts.iter().all(|attempt| attempt.shard != shard) {
                    self.run_anew(index, shard);
                }
            }
            self.merge(index, &Vec::from_iter(0..self.nights[index].attempts.len()));
            self.model.check_totals(index, &self.runs(index));
        }
        let output = self.spawn("nightly good --seeds 1", None).wait_with_output().unwrap();
        let last: Value = serde_json::from_slice(&output.stdout).unwrap();
        let known = last["failures"].as_array().unwrap().iter();
        let known =
            BTreeSet::from_iter(known.map(|failure| failure["signature"].as_str().unwrap()));
        // The last nightly run adds its own failures for the scenarios that it leaves out.
        let lasting = |all: BTreeSet<&str>| {
            Vec::from_iter(all.into_iter().filter(|it| !it.starts_with("gone ")).map(str::to_owned))
        };
        assert!(known.is_superset(&self.model.failures()), "{known:?}");
        assert_eq!(lasting(known), lasting(self.model.failures()));
        assert_eq!(last["night"]["number"], self.nights.len() + 1);
        let highest = order.iter().flat_map(|index| self.seeds(*index)).max();
        assert!(last["night"]["first_seed"].as_u64() > highest);
        for index in order {
            let ((seed, scenario), _) = self.runs(index).pop_last().unwrap();
            let line = format!("replay {scenario} --seed {seed} --archive {ARCHIVE}");
            let output = self.workdir.run(&Vec::from_iter(line.split(' ')));
            let printed = text(&output.stdout) + &text(&output.stderr);
            assert!(printed.contains("this reproduces the run"), "{line}: {printed}");
        }
    }
}

/// The nightly run that a command has printed. Without a fault, every command must print one.
fn report_of(output: &Output, fault: Option<&Fault>) -> Option<Value> {
    // Such a command prints its results too, with the error that they could not be stored.
    if fault.is_some_and(|fault| fault.kind == Kind::FullDisk)
        && text(&output.stderr).contains("No space left")
    {
        return None;
    }
    let report = serde_json::from_slice::<Value>(&output.stdout).ok();
    let is_killed = fault.is_some() && output.status.code().is_none();
    assert!(report.is_some() || is_killed, "{}", text(&output.stderr));
    report.map(|mut report| report["night"].take())
}
