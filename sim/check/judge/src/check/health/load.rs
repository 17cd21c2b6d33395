//! Finds the periods of overload, in which clients asked for more than a healthy member must serve.
//!
//! A `usual` link or disk is one whose speed the scenario sets with that keyword. Such a speed is
//! part of the hardware, and is not a fault.

use std::time::Duration;

use detsim_record::{Body, Exemption, History, KeyValue, Operation, Time};
use detsim_spec::deadlines::{OVERLOAD_BYTES, OVERLOAD_REQUESTS};
use detsim_spec::requests::payloads;

use super::{Health, Scope, Window};

/// The windows in which clients had too many bytes or requests in flight, or in which the
/// scenario's `usual` links and disks, or detsim's own clients, were too slow.
pub(super) fn overloads(health: &Health<'_>) -> Vec<Window> {
    // Each request weighs at least this much, so that one limit covers both bytes and requests.
    let weight_min = OVERLOAD_BYTES.div_ceil(OVERLOAD_REQUESTS);
    let with_deadline =
        health.history.operations.iter().filter(|op| health.bounds.response(&op.call).is_some());
    let weighted =
        with_deadline.map(|op| (op, payloads(&op.call).iter().sum::<usize>().max(weight_min)));
    let mut all = in_flight(weighted, OVERLOAD_BYTES, Scope::Cluster);
    let slow = match health.history.hardware.fits(health.bounds.election()) {
        Ok(()) => health.backlogs(),
        // Hardware that is too slow for the election timeout excuses the whole run.
        Err(_) => &[(Time::ZERO, Time::NEVER)],
    };
    let busy = &health.history.harness_busy[..];
    for (exemption, periods) in [(Exemption::SlowHardware, slow), (Exemption::BusyHarness, busy)] {
        for &(from, until) in periods {
            all.push(Window::new(exemption, Scope::Cluster, from, until));
        }
    }
    all
}

/// The periods in which the slowest `usual` link or disk is so busy with the run's values that it
/// delays heartbeats. A written value is counted once for each member.
fn find_backlogs(health: &Health<'_>) -> Vec<(Time, Time)> {
    let Some(bytes_per_s) = health.history.hardware.bandwidth else { return Vec::new() };
    let History { operations, watched, members, .. } = health.history;
    let transfer_time =
        |bytes: usize| Duration::from_micros(bytes as u64 * 1_000_000 / bytes_per_s.max(1));
    let size = |kv: &KeyValue| kv.key.0.len() + kv.value.0.len();
    let requests = operations.iter().map(|request| {
        let read = match request.body() {
            Some(Body::Range(range)) => range.kvs.iter().map(size).sum(),
            Some(Body::Snapshot { size_bytes, .. }) => *size_bytes as usize,
            _ => 0,
        };
        let written: usize = payloads(&request.call).iter().sum();
        (request.invoked, transfer_time(written * members.len() + read))
    });
    let events = watched.iter().map(|response| {
        let took = transfer_time(response.message.events.iter().map(|event| size(&event.kv)).sum());
        (response.at.before(took), took)
    });
    let mut transfers = Vec::from_iter(requests.chain(events));
    transfers.sort_unstable();
    let mut busy: Vec<(Time, Time)> = Vec::new();
    for (at, took) in transfers {
        match busy.last_mut() {
            // A transfer that begins during a busy period queues behind it, and extends it.
            Some((_, until)) if at <= *until => *until = until.after(took),
            _ => busy.push((at, at.after(took))),
        }
    }
    // A shorter backlog cannot delay heartbeats enough to cause an election.
    busy.retain(|(from, until)| until.since(*from) >= health.bounds.election() / 2);
    busy
}

impl Health<'_> {
    /// The periods in which a slow `usual` link or disk had a backlog.
    pub(in crate::check) fn backlogs(&self) -> &[(Time, Time)] {
        self.backlogs.get_or_init(|| find_backlogs(self))
    }

    /// The windows in which a member had more calls open than its `--max-concurrent-streams`
    /// allows.
    pub(in crate::check) fn full_streams(&self) -> &[Window] {
        let history = self.history;
        self.full_streams.get_or_init(|| {
            let mut windows = Vec::new();
            for process in &history.processes {
                let Some(limit) = process.features.streams_max else { continue };
                let calls =
                    history.operations.iter().filter(|op| history.process_of(op) == Some(process));
                let scope = Scope::Member(process.member);
                windows.extend(in_flight(calls.map(|op| (op, 1)), limit as usize + 1, scope));
            }
            windows
        })
    }
}

/// The windows in which the weights of the operations in flight add up to at least `limit`.
fn in_flight<'a>(
    operations: impl Iterator<Item = (&'a Operation, usize)>,
    limit: usize,
    scope: Scope,
) -> Vec<Window> {
    // Each change is a time, and the weight that is added then. Ends sort before beginnings.
    let mut changes = Vec::new();
    for (operation, weight) in operations {
        changes
            .extend([(operation.invoked, weight as i64), (operation.completed, -(weight as i64))]);
    }
    changes.sort_unstable();
    let mut all = Vec::new();
    let mut load = 0;
    let mut since = None;
    for (at, change) in changes {
        load += change;
        if load >= limit as i64 {
            since.get_or_insert(at);
        } else if let Some(from) = since.take() {
            all.push(Window::new(Exemption::Overload, scope, from, at));
        }
    }
    all
}
