//! The fault `stall`. Tells a guest where to delay its threads, and logs each delay that occurs.

use std::hash::{Hash, Hasher};
use std::time::Duration;

use detsim_guest::protocol::{Event, Stalls};
use detsim_harness::world::{World, WorldError};
use detsim_hosts::host_of;
use detsim_kernel::trace::TraceHasher;
use detsim_language::fault::{FaultEffect, Stall, StallSites};
use detsim_record::MemberIndex;
use detsim_servers::Server;

use super::SandboxWorld;
use crate::cannot;
use crate::symbols::{Symbols, is_etcds};

/// Whether a function is in a sample. It depends on the name, so a salt means much the same in
/// another release.
fn is_sampled(name: &str, one_in: u32, salt: u64) -> bool {
    let mut hasher = TraceHasher::default();
    (salt, short(name)).hash(&mut hasher);
    hasher.finish().is_multiple_of(one_in.into())
}

/// A Go function's name without the directories of its package.
fn short(name: &str) -> &str {
    let path = name.find(['(', '[']).map_or(name, |end| &name[..end]);
    &name[path.rfind('/').map_or(0, |slash| slash + 1)..]
}

/// Fails if a stall names a function that none of the servers has.
pub(super) fn check(stall: &Stall, servers: &[Server]) -> Result<(), WorldError> {
    let results = servers.iter().map(|it| translate(stall, &Symbols::of(&it.program)).map(drop));
    results.reduce(Result::or).unwrap_or(Ok(()))
}

fn translate(stall: &Stall, symbols: &Symbols) -> Result<Stalls, WorldError> {
    let stalls = Stalls {
        one_in: stall.one_in,
        longest: stall.longest.as_nanos() as u64,
        ..Stalls::default()
    };
    let functions = |test: &dyn Fn(&str) -> bool| -> Vec<u64> {
        symbols.functions.iter().filter(|(_, name)| test(name)).map(|(at, _)| *at).collect()
    };
    Ok(match stall.sites {
        StallSites::All => Stalls { sites_one_in: 1, ..stalls },
        StallSites::Sample { one_in, salt } => Stalls { sites_one_in: one_in, salt, ..stalls },
        StallSites::Functions { one_in, salt } => {
            let is_chosen = |name: &str| is_etcds(name) && is_sampled(name, one_in, salt);
            Stalls { functions: functions(&is_chosen), ..stalls }
        }
        StallSites::Named(ref end) => match functions(&|name| name.ends_with(end)) {
            none if none.is_empty() => {
                return Err(cannot(format!(
                    "stall in `{end}`: the server has no such Go function, or has inlined it"
                )));
            }
            functions => Stalls { functions, ..stalls },
        },
    })
}

impl SandboxWorld {
    /// Tells a member's server, if it runs, which stalls it has.
    pub(super) fn apply_stall(&mut self, member: MemberIndex) -> Result<(), WorldError> {
        let host = &mut self.members[member];
        let server = host.running.as_mut().filter(|it| it.monitor.is_some());
        let Some(running) = server else { return Ok(()) };
        let stalls = match &host.stall {
            Some(stall) => translate(stall, &Symbols::of(&running.process.program))?,
            None => Stalls::default(),
        };
        running.process.post(&Event::Stall { stalls });
        Ok(())
    }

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
        let symbols = Symbols::of(&host.running.as_ref().expect("it has reported").process.program);
        // Go's runtime and libraries say little about what the thread was doing.
        let mut names: Vec<&str> = symbols.names(stack).collect();
        names.drain(..names.iter().position(|name| is_etcds(name)).unwrap_or(0));
        let names: Vec<&str> = names.into_iter().take(3).map(short).collect();
        let place =
            if names.is_empty() { String::new() } else { format!(" in {}", names.join(" < ")) };
        host.log.push_stall(now, format!("detsim: thread {thread} stalls for {span:.1?}{place}"));
    }
}
