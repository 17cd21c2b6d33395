//! Adapts independently written parts of profiles to the scenario that combines them.

use std::time::Duration;

use detsim_language::ast::{Answer, Flag, Named, Request, Statement};
use detsim_language::value::Value;

use super::Swarm;
use super::fit::Stage;
use super::profiles::{ProfileLines, add_flag};

/// The election timeout for which the parts' fault durations are written. With another timeout, the
/// durations are scaled by a factor between 0.5 and 2.
const ELECTION_MS: u64 = 500;
/// The timeout of the requests that a procedure depends on, whatever the clients' timeout is.
const PATIENCE: Duration = Duration::from_secs(60);
/// The time that members get to apply a login. It is a chosen margin of several round trips.
const LOGIN_WAIT: Duration = Duration::from_millis(100);

impl Swarm {
    /// Fits combined parts to the cluster's size and timing, and limits their request rates.
    pub(super) fn adapt(&self, given: &mut ProfileLines, stage: &Stage, election_ms: u64) {
        // This is the factor in halves, rounded up, so that faults last about as many election
        // timeouts as their authors intended. The upper limit keeps a long timeout from filling the
        // fault phase with a single fault.
        let halves = (election_ms * 2).div_ceil(ELECTION_MS).min(4) as u32;
        for nemesis in &mut given.nemeses {
            for (_, value) in nemesis.settings.0.iter_mut().filter(|(name, _)| name == "for") {
                if let Value::Span(low, high) = *value {
                    *value = Value::Span(low * halves / 2, high * halves / 2);
                }
            }
        }
        given.nemeses =
            given.nemeses.drain(..).filter_map(|nemesis| self.fit_stage(nemesis, stage)).collect();
        // Every member handles every write, so a larger cluster gets fewer requests. The budget of
        // requests is divided by the members and by the phase in seconds, which gives a rate.
        let member_ms = stage.members as u64 * stage.phase.as_millis() as u64;
        limit_rates(
            &mut given.workloads,
            self.scale.member_requests_max * 1_000 / member_ms.max(1),
        );
        for statement in given.procedure.iter_mut().chain(&mut given.requests) {
            add_timeout_or_flags(statement, stage.flags);
        }
        await_logins(&mut given.procedure);
        if !given.procedure.is_empty() && given.has_fault_phase() {
            // Check the cluster first. The faults would otherwise excuse, or even fix, what the
            // procedure has broken.
            given.procedure.extend([
                Statement::Settle,
                Statement::Converge { within: None, except: Vec::new() },
            ]);
        }
    }
}

/// Lowers all rates in proportion, until they add up to at most `most` requests per second.
fn limit_rates(workloads: &mut [Named], most: u64) {
    let values = workloads.iter_mut().flat_map(|load| &mut load.settings.0);
    let rates = Vec::from_iter(values.filter_map(|(_, value)| match value {
        Value::Rate(rate) => Some(rate),
        _ => None,
    }));
    let sum = rates.iter().map(|rate| **rate).sum::<u64>().max(most).max(1);
    for rate in rates {
        *rate = (*rate * most / sum).max(1);
    }
}

/// Adds a wait after each login. An etcd member that has not applied the login yet rejects its
/// token.
fn await_logins(statements: &mut Vec<Statement>) {
    for statement in std::mem::take(statements) {
        let is_login = matches!(statement.request(), Some(Request::Login { .. }));
        statements.push(statement);
        if is_login {
            statements.push(Statement::Wait(LOGIN_WAIT));
        }
    }
}

/// Gives a request a long timeout, and gives a new member the cluster's flags. A request that
/// accepts any response keeps its timeout, because it may fail without failing the run.
fn add_timeout_or_flags(statement: &mut Statement, cluster: &[Flag]) {
    match statement {
        Statement::Operation(operation) if operation.expect != [Answer::Any] => {
            operation.timeout.get_or_insert(PATIENCE);
        }
        Statement::Member { flags, .. } => {
            for flag in cluster {
                add_flag(flags, flag.clone());
            }
        }
        _ => {}
    }
}
