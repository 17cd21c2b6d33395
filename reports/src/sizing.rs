//! How a cluster serves its clients, in figures: how long requests take, what they cost, and how
//! long nobody writes after something broke.

pub mod report;

use std::collections::BTreeMap;

use crate::record::{Call, Mark, Operation, Outcome, RaftRole, ResourceSample, RunRecord, Time};

/// The figures of a run; times are in nanoseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Measurements {
    /// From the run's fault to the first write that was asked later and succeeded; nothing if there
    /// was no fault, or no such write.
    pub recovers: Option<u64>,
    /// From the start of a member that the fault had ended to the first request that it answered
    /// for the cluster.
    pub returns: Option<u64>,
    /// How long writes took that were answered, before the fault.
    pub writes: Vec<u64>,
    /// The same of reads that the cluster must agree on.
    pub reads: Vec<u64>,
    /// From the request for a write to its event at a client that watched, before the fault.
    pub events: Vec<u64>,
    /// Raft messages between members for a thousand requests, before the fault, where that is seen.
    pub messages: Option<u64>,
    /// Syncs of all disks for a thousand writes.
    pub syncs: Option<u64>,
    /// How often the cluster elected another leader before the fault, where that is seen.
    pub elections: u64,
}

impl Measurements {
    /// Of a run in which one thing broke, or none.
    pub fn of(run: &RunRecord) -> Measurements {
        let fault = broken_at(run);
        let until = fault.unwrap_or(Time::NEVER);
        let mut figures = Measurements { events: events(run, until), ..Measurements::default() };
        let returned = returned(run, until);
        for operation in run.history.operations.iter().filter(|it| succeeded(it)) {
            let took = operation.completed.since(operation.invoked).as_nanos() as u64;
            let is_earlier = operation.completed < until;
            let is_agreed = match &operation.call {
                Call::Put(_) | Call::DeleteRange(_) => {
                    if is_earlier {
                        figures.writes.push(took);
                    } else if operation.invoked >= until {
                        first(&mut figures.recovers, operation, until);
                    }
                    true
                }
                Call::Range(range) if !range.serializable => {
                    if is_earlier {
                        figures.reads.push(took);
                    }
                    true
                }
                _ => false,
            };
            if let Some((member, since)) = returned
                && is_agreed
                && operation.member == member
                && operation.invoked >= since
            {
                first(&mut figures.returns, operation, since);
            }
        }
        let writes = figures.writes.len();
        figures.messages = cost(run, until, writes + figures.reads.len(), |it| it.sent);
        figures.syncs = cost(run, until, writes, |it| it.syncs);
        let led = run.internals.raft.iter();
        let led = led.filter(|state| state.role == RaftRole::Leader && state.at < until);
        let mut terms: Vec<u64> = led.map(|state| state.term).collect();
        terms.sort_unstable();
        terms.dedup();
        figures.elections = terms.len().saturating_sub(1) as u64;
        figures
    }
}

/// Keeps how long after a moment the first operation ended.
fn first(soonest: &mut Option<u64>, operation: &Operation, since: Time) {
    let after = operation.completed.since(since).as_nanos() as u64;
    *soonest = Some(soonest.map_or(after, |it| it.min(after)));
}

/// How long writes took to reach those who watched already when they were asked.
fn events(run: &RunRecord, until: Time) -> Vec<u64> {
    let operations = run.history.operations.iter();
    let written = operations.filter_map(|it| match (&it.call, &it.outcome) {
        (Call::Put(_), Some(Outcome::Ok(reply))) => Some((reply.header.revision, it.invoked)),
        _ => None,
    });
    let written: BTreeMap<i64, Time> = written.collect();
    let (mut created, mut took) = (BTreeMap::new(), Vec::new());
    for watched in run.history.watched.iter().filter(|it| it.at < until) {
        let since = *created.entry(watched.op).or_insert(watched.at);
        let asked = watched.message.events.iter();
        let asked = asked.filter_map(|event| written.get(&event.kv.mod_revision));
        let asked = asked.filter(|asked| **asked > since);
        took.extend(asked.map(|asked| watched.at.since(*asked).as_nanos() as u64));
    }
    took
}

/// The member that was started after the fault, and when.
fn returned(run: &RunRecord, fault: Time) -> Option<(usize, Time)> {
    let later = run.history.incidents.iter().filter(|incident| incident.at > fault);
    later.flat_map(|it| it.marks.iter().map(|mark| (it.at, mark))).find_map(|(at, mark)| match mark
    {
        Mark::Started(member) => Some((*member, at)),
        _ => None,
    })
}

/// What members did for a thousand requests, from what was counted of each while there were any.
fn cost(
    run: &RunRecord,
    until: Time,
    requests: usize,
    counted: fn(&ResourceSample) -> u64,
) -> Option<u64> {
    let asked = run.history.operations.first()?.invoked;
    let lasts = until.min(run.history.ended).since(asked).as_nanos();
    let mut ends: BTreeMap<usize, (&ResourceSample, &ResourceSample)> = BTreeMap::new();
    let within = run.internals.measured.iter().filter(|it| asked <= it.at && it.at < until);
    for measured in within {
        ends.entry(measured.member).or_insert((measured, measured)).1 = measured;
    }
    let each = ends.values().filter(|(first, last)| first.at < last.at).map(|(first, last)| {
        let many = u128::from(counted(last).saturating_sub(counted(first)));
        many * lasts / last.at.since(first.at).as_nanos()
    });
    let each: Vec<u128> = each.collect();
    let requests = u128::try_from(requests).ok().filter(|many| *many > 0 && !each.is_empty())?;
    Some((each.iter().sum::<u128>() * 1_000 / requests) as u64)
}

fn succeeded(operation: &Operation) -> bool {
    matches!(operation.outcome, Some(Outcome::Ok(_)))
}

/// When something broke while clients asked: what is wrong from the beginning is how things are.
fn broken_at(run: &RunRecord) -> Option<Time> {
    let asked = run.history.operations.first()?.invoked;
    let breaks = |mark: &Mark| {
        matches!(mark, Mark::Ended(_) | Mark::PowerLost(_) | Mark::Begins(_) | Mark::Happens { .. })
    };
    let mut later = run.history.incidents.iter().filter(|incident| incident.at > asked);
    later.find(|incident| incident.marks.iter().any(breaks)).map(|incident| incident.at)
}

/// Figures of many runs: the middle one, the one below which 95 of 100 are, and the highest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Percentiles {
    /// Half of them are not above it.
    pub median: u64,
    /// 95 of 100 are not.
    pub p95: u64,
    /// None is.
    pub all: u64,
}

impl Percentiles {
    /// Of some figures, if there are any.
    pub fn of(mut figures: Vec<u64>) -> Option<Percentiles> {
        figures.sort_unstable();
        let last = figures.len().checked_sub(1)?;
        let at =
            |share: usize| figures[(figures.len() * share).div_ceil(100).clamp(1, last + 1) - 1];
        Some(Percentiles { median: at(50), p95: at(95), all: figures[last] })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{Event, Incident, KeyValue, WatchMessage, Watched};
    use crate::tests::{History, ms};

    #[test]
    fn a_cluster_recovers_with_the_first_write_that_was_asked_after_the_fault() {
        let mut history = History::new(1);
        let before = history.put(0, 1_000, "k", "before");
        history.wrote(before, 1_004, 2);
        let after = history.put(0, 2_500, "k", "after");
        history.wrote(after, 3_000, 3);
        let mut run = history.run;
        assert_eq!(Measurements::of(&run).recovers, None, "nothing broke");
        let (at, marks) = (ms(2_000), vec![Mark::Ended(0)]);
        run.history.incidents.push(Incident { at, members: vec![0], what: String::new(), marks });
        let figures = Measurements::of(&run);
        assert_eq!((figures.recovers, figures.writes), (Some(1_000_000_000), vec![4_000_000]));
    }

    #[test]
    fn watchers_members_that_return_and_what_requests_cost_are_measured() {
        let mut history = History::new(2);
        let watch = history.invoke(9, 0, 900, Call::AlarmList);
        let early = history.put(0, 950, "k", "early");
        history.wrote(early, 960, 2);
        let write = history.put(0, 1_100, "k", "v");
        history.wrote(write, 1_110, 3);
        let mut told = |at, revisions: &[i64]| {
            let kv = |mod_revision| KeyValue { mod_revision, ..KeyValue::default() };
            let event = |it: &i64| Event { is_delete: false, kv: kv(*it), prev_kv: None };
            let events = revisions.iter().map(event).collect();
            let message = WatchMessage { events, ..WatchMessage::default() };
            history.run.history.watched.push(Watched { op: watch, at: ms(at), message });
        };
        told(1_000, &[]);
        told(1_106, &[2, 3]);
        for (at, sent, syncs) in [(1_000, 10, 0), (2_000, 40, 8)] {
            let at = ms(at);
            history.run.internals.measured.push(ResourceSample {
                at,
                sent,
                syncs,
                ..ResourceSample::default()
            });
        }
        history.stops(3_000, &[1], "kill n2");
        history.starts(5_000, &[1], "start n2");
        for (at, member) in [(5_010, 0), (5_300, 1)] {
            let call = history.run.history.operations[write.0 as usize].call.clone();
            let again = history.invoke(member as u32, member, at, call);
            history.wrote(again, at + 20, 4);
        }
        let mut run = history.run;
        run.history.ended = ms(6_000);
        let figures = Measurements::of(&run);
        // Who watches later than a write was asked for learns of the past.
        assert_eq!(figures.events, [6_000_000]);
        assert_eq!(figures.returns, Some(320_000_000));
        // 30 messages and 8 syncs a second, for two writes in 2.1 s.
        assert_eq!((figures.messages, figures.syncs), (Some(31_500), Some(8_000)));
    }

    #[test]
    fn a_spread_names_figures_that_were_measured() {
        assert_eq!(
            Percentiles::of((1..=100).rev().collect()),
            Some(Percentiles { median: 50, p95: 95, all: 100 })
        );
        assert_eq!(Percentiles::of(vec![7]), Some(Percentiles { median: 7, p95: 7, all: 7 }));
        assert_eq!(Percentiles::of(Vec::new()), None);
    }
}
