//! The history: client operations with their times and outcomes, and the harness's actions.

mod app;
mod facts;
pub mod kubernetes;
mod load;
mod nemesis_event;
mod process;
mod served;
mod settings;
mod situation;

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::app::*;
pub use self::facts::*;
pub use self::load::{HostUsage, LinkUsage, Load, Usage};
pub use self::nemesis_event::*;
pub use self::process::*;
pub use self::settings::*;
pub use self::situation::Situation;
use super::{Body, Call, MemberIndex, OpId, Outcome, Reply, Time, WatchMessage};
use crate::{ConcurrencyCall, Imported, PerMember, Watch};

/// A logical client, which sends one request at a time, like a process in Jepsen. After an unknown
/// outcome the client is retired, and its successor gets a new number.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct ClientId(pub u32);

/// A member's name in the scenario: `n1`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MemberName(pub String);

/// A client operation from invocation to completion.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Operation {
    /// Its number.
    pub id: OpId,
    /// The invoking client.
    pub client: ClientId,
    /// The target member, as an index into `History::members`.
    pub member: MemberIndex,
    /// When it was invoked.
    pub invoked: Time,
    /// The request.
    pub call: Call,
    /// When it completed; `Time::NEVER` while pending.
    pub completed: Time,
    /// The outcome; `None` while pending, which counts as unknown.
    pub outcome: Option<Outcome>,
    /// The `Authenticate` operation whose token this request uses; that operation refers to itself.
    /// `None` if the client has no login of its own and uses the scenario's latest one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<OpId>,
    /// Orders the operation's invocation and completion among other events with the same time.
    #[serde(default)]
    pub sequence: Sequence,
}

/// Orders events with equal timestamps. It counts the operations invoked up to an operation's
/// invocation (inclusive), and up to its completion. Both counts are 0 if unknown, and events with
/// equal timestamps are then concurrent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sequence(
    /// The count at the invocation.
    pub u32,
    /// The count at the completion; `u32::MAX` while the operation is pending.
    pub u32,
);

/// An invocation or a completion in the order of a history: its time, and its part of a
/// [`Sequence`]. Virtual time stands still between an answer and the client's next request, so time
/// alone does not order them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment {
    /// Its time.
    pub at: Time,
    number: u32,
}

impl Moment {
    /// A moment after all others.
    pub const NEVER: Moment = Moment { at: Time::NEVER, number: u32::MAX };

    /// The first moment at a time.
    pub const fn first(at: Time) -> Moment {
        Moment { at, number: 0 }
    }
}

impl Operation {
    /// The moment of its invocation.
    pub const fn invocation(&self) -> Moment {
        Moment { at: self.invoked, number: self.sequence.0 }
    }

    /// The moment of its completion.
    pub const fn completion(&self) -> Moment {
        Moment { at: self.completed, number: self.sequence.1 }
    }

    /// Whether it completed before another was invoked (Herlihy and Wing 1990, section 2.2).
    pub fn precedes(&self, other: &Operation) -> bool {
        self.completion() < other.invocation()
    }

    /// If the operation has granted or renewed a lease, that lease's ID and TTL.
    pub fn renewal(&self) -> Option<(i64, Duration)> {
        let (Body::LeaseGrant { id, ttl_s } | Body::LeaseKeepAlive { id, ttl_s }) = *self.body()?
        else {
            return None;
        };
        (ttl_s > 0).then(|| (id, Duration::from_secs(ttl_s.unsigned_abs())))
    }

    /// Whether it has succeeded.
    pub fn has_succeeded(&self) -> bool {
        self.reply().is_some()
    }

    /// Whether it has failed for certain, and so has had no effect.
    pub fn has_failed(&self) -> bool {
        matches!(self.outcome, Some(Outcome::Fail(_)))
    }

    /// Whether it may or may not take effect: it is pending, or its outcome is unknown.
    pub fn is_indefinite(&self) -> bool {
        matches!(self.outcome, None | Some(Outcome::Unknown(_)))
    }

    /// Its reply, if it has succeeded.
    pub fn reply(&self) -> Option<&Reply> {
        if let Some(Outcome::Ok(reply)) = &self.outcome { Some(reply) } else { None }
    }

    /// The body of its reply, if it has succeeded.
    pub fn body(&self) -> Option<&Body> {
        Some(&self.reply()?.body)
    }

    /// The revision in the header of the reply, if the operation succeeded.
    pub fn revision(&self) -> Option<i64> {
        Some(self.reply()?.header.revision)
    }

    /// The cluster ID in the reply's header. `None` if there is no reply, or its header is empty.
    pub fn cluster_id(&self) -> Option<u64> {
        Some(self.reply()?.header.cluster_id).filter(|id| *id != 0)
    }

    /// Its error, if it has failed for certain.
    pub fn failure(&self) -> Option<&str> {
        if let Some(Outcome::Fail(text)) = &self.outcome { Some(text) } else { None }
    }

    /// Its request, if it is a watch.
    pub fn watch(&self) -> Option<&Watch> {
        if let Call::Watch(watch) = &self.call { Some(watch) } else { None }
    }

    /// Its request, if that is for the lock service or the election service.
    pub fn concurrency_call(&self) -> Option<&ConcurrencyCall> {
        if let Call::Concurrency(call) = &self.call { Some(call) } else { None }
    }
}

/// A message that a watch received.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Watched {
    /// The watch.
    pub op: OpId,
    /// When the client got it.
    pub at: Time,
    /// The message.
    pub message: WatchMessage,
}

/// A cluster restored from a saved snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    /// The operation that saved the snapshot.
    pub saved: OpId,
    /// The revision bump. If it is nonzero, all earlier revisions are compacted.
    #[serde(default)]
    pub bumped: i64,
    /// The number of initial members. The log has one entry for each, which is in no snapshot.
    pub founders: u64,
    /// The peer URLs in the restore's `--initial-cluster`; none if that is not known.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub peer_urls: Vec<String>,
    /// Its members, restored or joined later, each with the time it entered the cluster.
    pub entered: Vec<(MemberIndex, Time)>,
    /// The snapshot's content, if it is known.
    #[serde(default, skip_serializing_if = "is_absent_or_private")]
    pub content: Option<Imported>,
}

fn is_absent_or_private(content: &Option<Imported>) -> bool {
    content.as_ref().is_none_or(|content| content.is_private)
}

/// A fault-free period within a run, by the end of which the cluster had converged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuietPeriod {
    /// When the last fault before it ended.
    pub healed: Time,
    /// When it ended.
    pub until: Time,
    /// Members that had to serve, as in `History::survivors`.
    pub survivors: Vec<MemberIndex>,
}

/// An interval in which the runner waited for the cluster. The runner stops waiting as soon as the
/// requirement is met, so the requirement counts as checked although its deadline had not come.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wait {
    /// The requirement that the runner waited for.
    pub what: Awaited,
    /// The members that it waited for.
    pub members: Vec<MemberIndex>,
    /// When it began.
    pub from: Time,
    /// When it ended.
    pub until: Time,
}

/// A requirement that the runner waits for before it ends a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Awaited {
    /// The surviving members keep one leader and fail no request for a while. Only that final
    /// interval is recorded.
    Service,
    /// The open watches catch up, after the last request of the workloads.
    Delivery,
    /// Abandoned leases expire. The runner lists the leases until they have.
    Expiry,
}

/// Details of a run against an existing cluster (`--endpoints`). The run's keys are recorded
/// without their prefix, and its revisions are renumbered as if no other client had written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct External {
    /// The prefix of all its keys.
    pub prefix: String,
    /// The cluster's own numbers for the recorded revisions 2, 3 and so on.
    pub revisions: Vec<i64>,
    /// Why `revisions` may lack writes of unknown outcome, if it may.
    pub gap: Option<String>,
    /// The kinds of the workloads that never got an answer.
    #[serde(default)]
    pub unanswered: Vec<String>,
}

/// Everything that can be observed from outside the members. Black-box checkers use only this.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct History {
    /// Member names, by member index.
    pub members: Vec<MemberName>,
    /// The applications.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub apps: Vec<App>,
    /// The calls of etcd's API that applications made to each other, as to a proxy, until
    /// [`History::append_served`] moves them. Only `operations` and `watched` are set. An
    /// operation's member is the callee's host, and its client is the caller's index in `apps`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub between_apps: Option<Box<History>>,
    /// After [`History::append_served`], the client ID that stands for the first application in
    /// those calls. The other applications have the following IDs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_caller: Option<ClientId>,
    /// Operations in the order of their numbers. Those have no gaps, except in the part of a
    /// history that `detsim_judge` checks for one of several clusters.
    pub operations: Vec<Operation>,
    /// Watch messages in the order received.
    pub watched: Vec<Watched>,
    /// What happened to the cluster, in order.
    #[serde(rename = "incidents")]
    pub nemesis_events: NemesisLog,
    /// The servers that were started, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub processes: Vec<ServerProcess>,
    /// The exits of servers and applications, in order.
    #[serde(default)]
    pub exits: Vec<ProcessExit>,
    /// Clusters restored from snapshots, in order. The original cluster is not listed.
    #[serde(default)]
    pub restored: Vec<Restored>,
    /// Members that returned from a restored cluster to the original one, and when.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub returned: Vec<(MemberIndex, Time)>,
    /// Revisions up to this one come from an external snapshot of unknown history; 0 for none.
    #[serde(default)]
    pub imported: i64,
    /// The operations that stand for the import of such a snapshot.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub imports: Vec<OpId>,
    /// The restore that the cluster began with, if neither the operations nor a log show its
    /// effect. Only `detsim_judge` sets this, when it splits a history into one for each cluster.
    #[serde(skip)]
    pub origin: Option<Restored>,
    /// The shortest timeout of any request of the harness's own clients.
    #[serde(default)]
    pub shortest_timeout_ms: Option<u64>,
    /// The slowest speeds that links and disks had without a fault.
    #[serde(default)]
    pub hardware: Hardware,
    /// In real time, the periods in which detsim's own clients were short of processor time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub harness_busy: Vec<(Time, Time)>,
    /// The times at which a member's TCP timed out a client connection. Only simulated worlds
    /// record them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tcp_timeouts: Vec<(Time, MemberIndex)>,
    /// The operations whose connection a client closed because it could not decode what the member
    /// sent, each with the decoder's error.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub undecoded: Vec<(OpId, String)>,
    /// With `option forced-loss`: when a new cluster was first forced, and the commit index that
    /// its member's WAL had then. Later entries may be lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forced_commit: Option<(Time, u64)>,
    /// The members of the `cluster` statement, which its clients have as their endpoints. `None` if
    /// they have all members as endpoints, as with `option all-endpoints`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoints: Option<Vec<MemberIndex>>,
    /// Whether a member has got a copy of a real data directory, whose content is not recorded.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_outside_data: bool,
    /// The cluster's configuration.
    #[serde(default)]
    pub settings: Settings,
    /// Effects of the faults still active at the end, by fault ID.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unended: Vec<(u32, Effect)>,
    /// The recovery periods before the final one, in order.
    #[serde(rename = "calm", default, skip_serializing_if = "Vec::is_empty")]
    pub quiet_periods: Vec<QuietPeriod>,
    /// Extensions of `Settings::recovery_within_ms`. Each has the time from which it applies, and
    /// the new total in milliseconds. Both values ascend.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recovery_extensions: Vec<(Time, u64)>,
    /// When the last fault ended, if there was one.
    pub healed: Option<Time>,
    /// Members that must serve again after `healed`: running voters with intact disks. Empty unless
    /// they form a connected quorum, since recovery is not required otherwise.
    #[serde(default)]
    pub survivors: Vec<MemberIndex>,
    /// What the runner waited for, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waits: Vec<Wait>,
    /// The schedule of the requests, in a run that measures performance.
    #[serde(default, skip_serializing_if = "Load::is_unmeasured")]
    pub load: Load,
    /// Set if the cluster was not started for the run. It may have had other clients, and faults
    /// that are not recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external: Option<External>,
    /// When the run ended.
    pub ended: Time,
}

impl History {
    /// The facts that follow from the nemesis events. They are cached, so repeated calls are cheap.
    pub fn facts(&self) -> &Facts {
        self.nemesis_events.facts()
    }

    /// The changes of data without the restores that failed.
    pub fn completed_data_changes(&self) -> impl Iterator<Item = &DataChange> {
        self.attempted_data_changes().filter_map(|(change, is_done)| is_done.then_some(change))
    }

    /// Each change of data, and whether it was completed. A restore is recorded when it begins.
    /// Only if it succeeds does its host enter a restored cluster, before that host's next change.
    pub fn attempted_data_changes(&self) -> impl Iterator<Item = (&DataChange, bool)> {
        let changes = &self.facts().processes.data_changes;
        let mut entries = Vec::from_iter(self.restored.iter().flat_map(|it| &it.entered));
        entries.sort_by_key(|(_, at)| *at);
        let mut is_completed = move |index: usize, change: &DataChange| {
            if change.data != NewData::Restored {
                return true;
            }
            let next = changes[index + 1..].iter().find(|it| it.host == change.host);
            let span = change.at..=next.map_or(Time::NEVER, |it| it.at);
            let own =
                entries.iter().position(|(host, at)| *host == change.host && span.contains(at));
            // The next restore may begin at the time of this entry, and must not count it too.
            own.map(|own| entries.remove(own)).is_some()
        };
        changes.iter().enumerate().map(move |(index, change)| (change, is_completed(index, change)))
    }

    /// What the cluster held before the first operation, if [`History::origin`] says so.
    pub fn initial(&self) -> Option<&Imported> {
        self.origin.as_ref()?.content.as_ref()
    }

    /// The last revision whose write is not among the operations; 0 for none.
    pub fn preexisting(&self) -> i64 {
        self.initial().map_or(self.imported, |initial| initial.revision)
    }

    /// How long recovery may take, as of this time. A later extension does not apply to an earlier
    /// recovery.
    pub fn recovery_within(&self, at: Time) -> Duration {
        let extended = self.recovery_extensions.iter().rfind(|(since, _)| *since <= at);
        Duration::from_millis(extended.map_or(self.settings.recovery_within_ms, |(_, ms)| *ms))
    }

    /// The time by which the cluster must have recovered in a period without faults.
    pub fn recovery_deadline(&self, period: &QuietPeriod) -> Time {
        period.healed.after(self.recovery_within(period.until))
    }

    /// The position of an operation in `operations`, or else the position at which it would be.
    #[inline]
    pub fn position(&self, op: OpId) -> usize {
        match self.operations.get(op.0 as usize) {
            Some(found) if found.id == op => op.0 as usize,
            _ => self.operations.partition_point(|it| it.id < op),
        }
    }

    /// The operation with this number, if the history has it.
    #[inline]
    pub fn find_operation(&self, op: OpId) -> Option<&Operation> {
        self.operations.get(self.position(op)).filter(|it| it.id == op)
    }

    /// The operation with this number. Panics if the history does not have it.
    #[inline]
    pub fn operation(&self, op: OpId) -> &Operation {
        self.find_operation(op).expect("the history has the operation")
    }

    /// The operations that were invoked before this one.
    pub fn operations_before(&self, op: OpId) -> &[Operation] {
        &self.operations[..self.position(op)]
    }

    /// A member's name in the scenario.
    pub fn member_name(&self, member: MemberIndex) -> String {
        self.members.at(member).map_or_else(|| format!("#{member}"), |name| name.0.clone())
    }

    /// The restore that began a generation of the cluster. Generation 0 is the original cluster.
    pub fn restore_of(&self, generation: usize) -> Option<&Restored> {
        self.restored.get(generation.checked_sub(1)?)
    }

    /// Whether an application sent the operation.
    pub fn is_of_app(&self, operation: &Operation) -> bool {
        self.app_of(operation.client).is_some()
    }

    /// The operations that were sent to a member, in the order of their invocations.
    pub fn sent_to(&self, member: MemberIndex) -> impl Iterator<Item = &Operation> + Clone {
        self.operations.iter().filter(move |operation| operation.member == member)
    }

    /// The number of the operation that is invoked next.
    pub fn next_op(&self) -> OpId {
        OpId(self.operations.last().map_or(0, |last| last.id.0 + 1))
    }

    /// Records that a client invokes a call, and returns the operation's number.
    pub fn invoke(&mut self, client: ClientId, member: MemberIndex, call: Call, at: Time) -> OpId {
        let id = self.next_op();
        self.operations.push(Operation {
            id,
            client,
            member,
            invoked: at,
            call,
            completed: Time::NEVER,
            outcome: None,
            login: None,
            sequence: Sequence(id.0 + 1, u32::MAX),
        });
        id
    }

    /// Records an operation's outcome.
    ///
    /// # Panics
    ///
    /// If the history does not have the operation, or if that has an outcome already.
    pub fn complete(&mut self, op: OpId, outcome: Outcome, at: Time) -> &mut Operation {
        let invoked_so_far = self.next_op().0;
        let operation = &mut self.operations[op.0 as usize];
        assert!(operation.outcome.is_none(), "operation {} ended twice", op.0);
        operation.completed = at;
        operation.outcome = Some(outcome);
        operation.sequence.1 = invoked_so_far;
        operation
    }

    /// The waits of one kind that lie within a recovery period.
    pub fn waits_in(&self, period: &QuietPeriod, what: Awaited) -> impl Iterator<Item = &Wait> {
        let from = period.healed;
        let until = period.until;
        self.waits
            .iter()
            .filter(move |wait| wait.what == what && from <= wait.from && wait.until <= until)
    }

    /// The exits other than orderly stops, in order.
    pub fn own_exits(&self) -> impl DoubleEndedIterator<Item = &ProcessExit> {
        self.exits.iter().filter(|exit| !exit.is_orderly_stop())
    }

    /// The downtimes that the scenario has both begun and ended. Those in which a process exited by
    /// itself are left out.
    pub fn imposed_restarts(&self) -> impl Iterator<Item = &Downtime> {
        self.facts().processes.downtimes.iter().filter(|down| {
            down.to != Time::NEVER
                && self.own_exits().all(|exit| (exit.member, exit.at) != (down.host, down.from))
        })
    }

    /// Whether the cluster lost a quorum's data between two times, so that raft may lose writes.
    /// This holds after `--force-new-cluster`, or if most of the members that had started by `from`
    /// lost synced data or got another data directory (wiped, restored, copied or moved). Hosts
    /// outside the main cluster have their own quorum, and so are counted separately. The result is
    /// false if `from` is after `to`.
    pub fn has_lost_quorum_data(&self, from: Time, to: Time) -> bool {
        let processes = &self.facts().processes;
        let hosts = processes.uptimes.iter().filter(|up| up.from <= from).map(|up| up.host);
        let members = hosts.filter(|host| self.app_on(*host).is_none());
        let (main, separate): (BTreeSet<_>, _) =
            members.partition(|host| self.may_be_in_main_cluster(*host));
        let lost = self.facts().lost_data(from, to);
        let has_lost_most =
            |hosts: &BTreeSet<_>| 2 * lost.intersection(hosts).count() > hosts.len();
        let is_forced = processes.forced().any(|process| (from..=to).contains(&process.from));
        is_forced || has_lost_most(&main) || has_lost_most(&separate)
    }

    /// Whether a host may belong to the cluster of the `cluster` statement. Other hosts form a
    /// separate cluster with its own quorum, unless a restore or an addition may have joined them.
    fn may_be_in_main_cluster(&self, host: MemberIndex) -> bool {
        self.endpoints.as_ref().is_none_or(|founders| founders.contains(&host))
            || !self.restored.is_empty()
            || self.operations.iter().any(|sent| matches!(sent.call, Call::MemberAdd { .. }))
    }
}
