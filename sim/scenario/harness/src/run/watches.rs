//! Manages the scenario's watches that stay open while it continues: named watches, and those of
//! `at` lines.

use std::collections::BTreeSet;
use std::time::Duration;

use detsim_language::ast::WatchEnd;
use detsim_record::{Body, Call, Header, History, MemberIndex, OpId, Outcome, Reply, Time};
use detsim_spec::model::Refusal;
use litemap::LiteMap;

use super::runner::{Ended, Runner};
use crate::stop::Stop;

/// The number of the scenario's first watch stream. The streams of workloads have lower numbers.
const FIRST_STREAM: u32 = 1 << 30;

/// The scenario's open watches and their streams.
#[derive(Debug, Default)]
pub struct Watches {
    named: LiteMap<String, OpId>,
    /// When each watch without a name is closed.
    ends: BTreeSet<(Time, OpId)>,
    /// The names of the streams, in the order of their numbers.
    streams: Vec<String>,
}

impl Watches {
    /// The watch with this name.
    pub fn named(&self, name: &str) -> Result<OpId, Stop> {
        let why = "`watch-cancel`, `settle`, `converge` and `check` close watches";
        let closed = || Stop::Impossible(format!("the watch {name} is not open; {why}"));
        self.named.get(name).copied().ok_or_else(closed)
    }

    /// Forgets all names, because all watches are closed. A later expectation on a closed watch is
    /// then an error, instead of passing because no events arrive.
    pub fn forget_names(&mut self) {
        self.named.clear();
    }

    /// When the next watch is closed.
    pub fn next_end(&self) -> Time {
        self.ends.first().map_or(Time::NEVER, |(at, _)| *at)
    }

    /// The number of the stream with this name, as `Watch::stream` takes it. A new name gets the
    /// next number.
    pub fn stream(&mut self, name: &str) -> u32 {
        let index = self.streams.iter().position(|known| known == name).unwrap_or_else(|| {
            self.streams.push(name.to_owned());
            self.streams.len() - 1
        });
        FIRST_STREAM + index as u32
    }
}

/// Opens a watch as a new client. `timeout` limits the wait for its creation. A name must not be in
/// use, which `calls` checks when it builds the call.
pub fn open(
    runner: &mut Runner<'_>,
    via: MemberIndex,
    call: Call,
    end: &WatchEnd,
    timeout: Option<Duration>,
) -> OpId {
    let op = runner.invoke_detached(via, call, timeout);
    match end {
        WatchEnd::After(lasts) => {
            runner.watches.ends.insert((runner.world.now().after(*lasts), op));
        }
        WatchEnd::Named(name) => {
            runner.watches.named.insert(name.clone(), op);
        }
    }
    op
}

/// Cancels a named watch. Like etcd's client, it does not wait for the member.
pub fn cancel(runner: &mut Runner<'_>, name: &str) -> Result<OpId, Stop> {
    let op = runner.watches.named(name)?;
    runner.watches.named.remove(name);
    runner.world.close(op);
    Ok(op)
}

/// Closes the watches whose time is up.
pub fn close_due(runner: &mut Runner<'_>) {
    while runner.watches.next_end() <= runner.world.now()
        && let Some((_, op)) = runner.watches.ends.pop_first()
    {
        runner.world.close(op);
    }
}

/// The outcome of a watch so far. For a scenario, a watch has failed if the member has canceled it
/// or has never confirmed it, even though its gRPC stream then ends without an error.
pub fn result(history: &History, op: OpId) -> Ended {
    let mut messages =
        history.watched.iter().filter(|watched| watched.op == op).map(|watched| &watched.message);
    let canceled = messages.clone().find_map(|message| match message.compact_revision {
        0 if message.cancel_reason.is_empty() => None,
        0 => Some(message.cancel_reason.as_str()),
        // This is the error that etcd's Go client reports.
        _ => Some(Refusal::Compacted.text()),
    });
    // The arms cover a watch that was canceled, was never confirmed, has ended, or is still open.
    // An open watch is reported as if it were closed now, at the revision of its last message.
    let outcome = match (canceled, &history.operation(op).outcome, messages.next_back()) {
        (Some(reason), ..) => Outcome::Fail(reason.to_owned()),
        (_, None | Some(Outcome::Ok(_)), None) => {
            Outcome::Fail("the watch was not created".to_owned())
        }
        (_, Some(outcome), _) => outcome.clone(),
        (_, None, Some(last)) => {
            let header = Header { revision: last.revision, ..Header::default() };
            Outcome::Ok(Reply { header, body: Body::WatchClosed })
        }
    };
    Ended { op: Some(op), outcome }
}
