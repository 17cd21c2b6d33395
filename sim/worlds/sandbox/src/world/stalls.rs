//! The fault `stall`. Tells a guest where to delay its threads, and logs each delay that occurs.
//! A stall can also be a crash point.

use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};
use std::path::Path;
use std::time::Duration;

use detsim_guest::protocol::{Event, Stalls};
use detsim_hosts::{Task, host_of};
use detsim_kernel::trace::TraceHasher;
use detsim_language::fault::{CrashPoint, CrashTrigger, FaultEffect, Side, Stall, StallSites};
use detsim_record::{MemberIndex, ThreadStall};
use detsim_servers::Server;
use detsim_world::{World, WorldError, WorldEvent};

use super::SandboxWorld;
use super::members::Running;
use crate::cannot;
use crate::code::{Code, Function};
use crate::symbols::{Symbols, is_etcds, short};

/// The shortest stall that is reported as an event. No request can overtake a thread during a
/// shorter one.
const OVERTAKEN_MIN: Duration = Duration::from_millis(1);

/// Whether a place belongs to a random sample. Places are hashed by name rather than by address, so
/// a salt selects much the same places in another release.
fn is_sampled(place: impl Hash, one_in: u32, salt: u64) -> bool {
    let mut hasher = TraceHasher::default();
    (salt, place).hash(&mut hasher);
    hasher.finish().is_multiple_of(one_in.into())
}

/// Samples one in `one_in` of the addresses that `places` lists for each concurrent function. The
/// result is ascending.
fn sample(program: &Path, places: fn(&Function) -> &[u64], one_in: u32, salt: u64) -> Vec<u64> {
    let mut all = BTreeSet::new();
    for function in Code::of(program).functions.iter().filter(|function| function.is_concurrent) {
        let numbered = (0_u32..).zip(places(function));
        let chosen = numbered.filter(|(nth, _)| is_sampled((function.key, nth), one_in, salt));
        all.extend(chosen.map(|(_, address)| *address));
    }
    all.into_iter().collect()
}

/// Fails if none of the servers has all the functions and places that a stall names. The error is
/// that of the last server. Without servers, there is nothing to check.
pub(super) fn check(stall: &Stall, servers: &[Server]) -> Result<(), WorldError> {
    let results = servers.iter().map(|server| translate(stall, &server.program).map(drop));
    results.reduce(Result::or).unwrap_or(Ok(()))
}

/// Converts a scenario's stall into the addresses and settings for the guest kernel of this
/// program.
fn translate(stall: &Stall, program: &Path) -> Result<Stalls, WorldError> {
    let symbols = Symbols::of(program);
    let require_any = |suffix: &str, addresses: Vec<u64>| {
        if addresses.is_empty() {
            return Err(cannot(format!(
                "stall in `{suffix}`: the server has no such Go function, or has inlined it; check \
                 the name, or name a caller"
            )));
        }
        Ok(addresses)
    };
    let stalls = Stalls {
        one_in: stall.one_in,
        longest: stall.longest.as_nanos() as u64,
        shortest: stall.shortest.as_nanos() as u64,
        ..Stalls::default()
    };
    let functions = |test: &dyn Fn(&str) -> bool| -> Vec<u64> {
        symbols.functions.iter().filter(|(_, name)| test(name)).map(|(at, _)| *at).collect()
    };
    Ok(match stall.sites {
        StallSites::All => Stalls { sites_one_in: 1, ..stalls },
        StallSites::Sample { one_in, salt } => Stalls { sites_one_in: one_in, salt, ..stalls },
        StallSites::Functions { one_in, salt } => {
            let is_chosen = |name: &str| is_etcds(name) && is_sampled(short(name), one_in, salt);
            Stalls { functions: functions(&is_chosen), ..stalls }
        }
        StallSites::Named(ref suffix) => Stalls {
            functions: require_any(suffix, functions(&|name| name.ends_with(suffix)))?,
            ..stalls
        },
        StallSites::Lines { one_in, salt } => Stalls {
            instructions: sample(program, |function| &function.steps, one_in, salt),
            ..stalls
        },
        StallSites::Unlocks { one_in, salt } => Stalls {
            instructions: sample(program, |function| &function.unlocks, one_in, salt),
            ..stalls
        },
        StallSites::Places(ref list) => {
            let code = Code::of(program);
            let mut all = BTreeSet::new();
            for place in list.split(',') {
                let sites = code.sites_on(place);
                if sites.is_empty() {
                    let why = "no function of the server begins there, and no call returns there";
                    return Err(cannot(format!("stall at `{place}`: {why}")));
                }
                all.extend(sites);
            }
            Stalls { instructions: all.into_iter().collect(), ..stalls }
        }
        StallSites::Within(ref suffix) => {
            let code = Code::of(program);
            let named = code.functions.iter().filter(|function| function.is_within(suffix));
            let all = BTreeSet::from_iter(
                named.flat_map(|function| function.steps.iter().chain(&function.unlocks)),
            );
            let dotted = format!("{suffix}.");
            if all.is_empty() && code.functions.iter().any(|function| function.is_within(&dotted)) {
                let hint = format!("for a package or a type, write `within={dotted}`");
                return Err(cannot(format!(
                    "stall in `{suffix}`, which is not a function: {hint}"
                )));
            }
            let instructions = require_any(suffix, all.into_iter().copied().collect())?;
            Stalls { instructions, ..stalls }
        }
    })
}

impl SandboxWorld {
    /// Tells a member's server, if it runs, which stalls it has. A process without a monitor is a
    /// tool, and is not told.
    pub(super) fn apply_stall(&mut self, member: MemberIndex) -> Result<(), WorldError> {
        let host = &mut self.members[member];
        let Some(Running { process, monitor: Some(_), .. }) = &mut host.running else {
            return Ok(());
        };
        let stalls = match &host.stall {
            Some(stall) => translate(stall, &process.program)?,
            None => Stalls::default(),
        };
        process.post(&Event::Stall { stalls });
        Ok(())
    }

    /// Records a stall that has occurred: logs where the thread was, and schedules a crash if the
    /// stall is the member's crash point.
    pub(super) fn stalled(
        &mut self,
        member: MemberIndex,
        thread: u32,
        span: Duration,
        stack: &[u64],
    ) {
        self.testbed.kernel.count_on_host(host_of(member), FaultEffect::ThreadStalled, 1);
        let now = self.now();
        let host = &mut self.members[member];
        let program = &host.running.as_ref().expect("it has reported").process.program;
        let symbols = Symbols::of(program);
        // Go's runtime and libraries say little about what the thread was doing, so their innermost
        // frames are skipped, unless the stack has no others.
        let frames: Vec<&str> = symbols.names(stack).collect();
        let skipped = frames.iter().position(|name| is_etcds(name)).unwrap_or(0);
        // Three frames fit a line of the log.
        let names: Vec<&str> = frames.into_iter().skip(skipped).take(3).map(short).collect();
        let mut place =
            if names.is_empty() { String::new() } else { format!(" in {}", names.join(" < ")) };
        let code = Code::of(program);
        // A return address follows its call, so the byte before it belongs to the calling line.
        let line =
            stack.iter().find_map(|at| code.site_near(at.checked_sub(1)?, symbols.name(*at)?));
        if let Some(line) = line {
            place = format!(" near {}{place}", line.place());
            self.evidence.stalls.push(ThreadStall {
                at: now,
                until: now.after(span),
                place: line.place(),
                function: short(&code.functions[line.function].name).to_owned(),
            });
        }
        if span >= OVERTAKEN_MIN {
            self.testbed.happened.push_back(WorldEvent::Stalled { member });
        }
        host.log.push_stall(now, format!("detsim: thread {thread} stalls for {span:.1?}{place}"));
        self.count_towards_crash(member, span);
    }

    /// Counts a stall of this length towards a member's crash point, if that waits for stalls.
    fn count_towards_crash(&mut self, member: MemberIndex, span: Duration) {
        if let Some(CrashPoint {
            occasion: CrashTrigger::Stall, count: count @ 1.., side, ..
        }) = &mut self.testbed.hosts[member].crash_point
        {
            *count -= 1;
            if *count == 0 {
                let delay = if *side == Side::Before { Duration::ZERO } else { span };
                self.testbed.kernel.schedule(host_of(member), delay, Task::Crash);
            }
        }
    }

    /// Handles `Task::Crash`, which is due at the start or the end of the chosen stall. A crash
    /// point whose count is not 0 has replaced the one that scheduled the task, so nothing happens.
    pub(super) fn crash_at_stall(&mut self, member: MemberIndex) {
        if let Some(CrashPoint { count: 0, .. }) = self.testbed.hosts[member].crash_point {
            self.testbed.crash(member);
            self.handle(member, detsim_hosts::Event::Crashed);
        }
    }
}
