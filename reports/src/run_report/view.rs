//! Prepares the data that the report's scripts draw, as arrays of numbers and preformatted text.
//! Times are in nanoseconds, unless the history has a logical clock. JavaScript would round the
//! 64-bit IDs of members and clusters, so both are numbered instead. Lists that grow with the run
//! hold tuples, which become JSON arrays: the names of fields would multiply the report's size.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::keys::{Keys, Write};
use super::lanes::{self, Lanes};
use super::observed;
use crate::story::{Band, Segment, Story, cited, versions};
use detsim_record::names::Names;
use detsim_record::{
    Blob, Call, Clock, DataChange, Finding, LongestOrder, MemberIndex, NewData, OpId, Outcome,
    RunRecord, Time, words,
};

/// Maximum number of filterable keys per operation.
const KEYS_PER_OPERATION_MAX: usize = 32;
/// The number of characters that the descriptions of requests and responses divide equally among
/// them, which keeps the report small enough to share. The total can be higher: each description
/// may use [`DESCRIPTION_CHARS_MIN`], and operations that a finding cites are never truncated.
const TEXT_CHARS_BUDGET: usize = 2_000_000;
/// The limits of one description's share of that total. A shorter one would say too little.
const DESCRIPTION_CHARS_MIN: usize = 40;
const DESCRIPTION_CHARS_MAX: usize = 400;
/// If a finding cites no operations, the timeline shows this many nanoseconds before it.
const BEFORE_NS: u64 = 15_000_000_000;

/// An interval of a member's timeline: start, end, the position of its state in `MemberState`,
/// term, and the leader's member index (-1 if unknown).
type Phase = (u64, u64, u8, u64, i64);

/// The position of each key in [`View::keys`].
type KeyIndices<'a> = BTreeMap<&'a Blob, usize>;

/// All data of a run that the scripts need.
#[derive(Serialize)]
pub struct View<'a> {
    /// The time at which the run ended.
    ended: u64,
    /// The time at which the last fault ended, if there was one.
    healed: Option<u64>,
    members: Vec<&'a str>,
    /// Whether the members' Raft roles are known.
    has_roles: bool,
    /// Whether times are in nanoseconds. Otherwise they are ticks of a logical clock.
    is_timed: bool,
    /// Whether the operations are etcd's, whose keys are known.
    has_keys: bool,
    /// For an imported history, the position of each operation in its source file.
    locations: &'a [String],
    /// For an imported history, the longest partial linearization, if the search recorded one.
    order: Option<&'a LongestOrder>,
    /// The timeline of each member. It is empty if the history does not say when members ran.
    #[serde(rename = "lives")]
    timelines: Vec<Vec<Phase>>,
    /// For each member, intervals as (start, end, 1 if the member serves clients).
    services: Vec<Vec<(u64, u64, u8)>>,
    /// Replacements of disks, as (time, member, `wiped`, `restored` or `copied`).
    disks: Vec<(u64, MemberIndex, &'static str)>,
    /// If the run has several server versions, the start of each as (time, member, version).
    versions: Vec<(u64, MemberIndex, String)>,
    /// The locks and leaderships that applications held, as (start, end, host, name).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tenures: Vec<(u64, u64, Option<MemberIndex>, &'a str)>,
    /// The names of the applications' clients, by client number.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    client_names: BTreeMap<u32, String>,
    bands: Vec<BandView<'a>>,
    /// The nemesis events, as (time, description, affected members).
    nemesis_events: Vec<(u64, String, &'a [MemberIndex])>,
    /// The number of lanes in which the operations are drawn.
    lanes: usize,
    ops: Operations,
    /// The watch messages, as (time, watch operation, description, indices of keys).
    watched: Vec<(u64, u32, String, Vec<usize>)>,
    /// The answered requests to a Kubernetes API server, as (time, user, request, status). They take the
    /// place of the operations in the list of events.
    requests: Vec<(u64, &'a str, String, u64)>,
    keys: Vec<KeyView>,
    findings: Vec<FindingView>,
}

#[derive(Serialize)]
struct BandView<'a> {
    from: u64,
    to: Option<u64>,
    kind: &'a str,
    what: Cow<'a, str>,
    ended_by: &'a str,
    members: &'a [MemberIndex],
    /// The fault's effects: `12 messages lost`.
    effect: Vec<String>,
}

/// The operations in columnar form: each field has one element per operation.
#[derive(Default, Serialize)]
struct Operations {
    client: Vec<u32>,
    member: Vec<MemberIndex>,
    lane: Vec<usize>,
    invoked: Vec<u64>,
    /// The time of completion, or -1 if the operation never completed.
    completed: Vec<i64>,
    /// One letter per operation: `o` ok, `f` failed, `u` unknown, `n` no response, `w` a watch that
    /// stayed open.
    outcome: String,
    /// One letter per operation, as `kind_letter` assigns it.
    kind: String,
    call: Vec<String>,
    result: Vec<String>,
    /// Term of the reply's header.
    term: Vec<u64>,
    keys: Vec<Vec<usize>>,
}

/// A row of a key's history.
type Row = (
    i64,            // the revision
    Option<String>, // the value
    i64,            // the writing operation, or -1
    u8,             // 1 if the write was acknowledged
    u64,            // the index of its log entry, or 0
    u64,            // the term of its log entry, or 0
    String,         // the cause
    Vec<u32>,       // the readers
    usize,          // the number of observations
    usize,          // the cluster's number from 1, or 0 if it is unknown
);

#[derive(Serialize)]
struct KeyView {
    name: String,
    rows: Vec<Row>,
}

#[derive(Serialize)]
struct FindingView {
    name: String,
    is_expected: bool,
    at: u64,
    /// `from` and `to` bound the finding's evidence. See [`span`].
    from: u64,
    to: u64,
    ops: Vec<u32>,
    members: Vec<MemberIndex>,
}

impl<'a> View<'a> {
    /// Builds the view. `cited_ids` holds the operations that findings cite.
    pub fn of(
        run: &'a RunRecord,
        story: &'a Story,
        keys: &Keys,
        cited_ids: &BTreeSet<OpId>,
    ) -> View<'a> {
        let history = &run.history;
        let key_indices: KeyIndices<'_> = keys.keys().zip(0..).collect();
        let lanes = lanes::lanes(&history.operations, history.ended, cited_ids);
        let watched = history.watched.iter().map(|watched| {
            let keys = watched.message.events.iter().map(|event| &event.kv.key);
            let keys = indices_of(keys.take(KEYS_PER_OPERATION_MAX), &key_indices);
            (watched.at.0, watched.op.0, words::message(&watched.message), keys)
        });
        let timelines =
            story.timelines.0.iter().map(|timeline| timeline.iter().map(phase).collect());
        let tenures = history.apps.iter().flat_map(|app| app.tenures(history.ended));
        let versions = versions(run)
            .into_iter()
            .map(|(_, process)| (process.started.0, process.member, process.version()));
        let services = story.services.iter().map(|intervals| {
            intervals.iter().map(|span| (span.from, span.to, u8::from(span.is_served))).collect()
        });
        let nemesis_events = history.nemesis_events.iter().map(|event| {
            let text = story.names.replace_ids(&words::nemesis_event(event)).into_owned();
            (event.at.0, text, event.members.as_slice())
        });
        let requests = history.api_server().into_iter().flat_map(|server| server.api_requests());
        let requests = requests.filter_map(|(at, request)| {
            Some((
                at.0,
                &*request.user,
                format!("{} {}", request.verb, request.object),
                request.code?,
            ))
        });
        let app_clients = history.apps.iter().flat_map(|app| &app.clients);
        View {
            ended: history.ended.0,
            healed: history.healed.map(|at| at.0),
            members: history.members.iter().map(|name| name.0.as_str()).collect(),
            has_roles: !run.raft_states().is_empty(),
            is_timed: run.clock() == Clock::Nanoseconds,
            has_keys: !history
                .operations
                .iter()
                .any(|operation| matches!(operation.call, Call::Foreign { .. })),
            locations: run.source.as_ref().map_or(&[], |source| &source.locations),
            order: run.source.as_ref().and_then(|source| source.order.as_ref()),
            timelines: if run.has_cluster() { timelines.collect() } else { Vec::new() },
            services: services.collect(),
            disks: disks(run),
            versions: versions.collect(),
            tenures: tenures
                .map(|tenure| {
                    (tenure.from.0, tenure.until.0, tenure.app.host, &*tenure.holding.name)
                })
                .collect(),
            client_names: app_clients
                .map(|client| (client.0, history.client_name(*client)))
                .collect(),
            bands: story.bands.iter().map(|band| BandView::of(band, &story.names)).collect(),
            nemesis_events: nemesis_events.collect(),
            lanes: lanes.count,
            ops: operations(run, &lanes, &story.names, cited_ids, &key_indices),
            watched: watched.collect(),
            requests: requests.collect(),
            keys: key_views(keys),
            findings: finding_views(run),
        }
    }
}

impl<'a> BandView<'a> {
    fn of(band: &'a Band, names: &Names) -> BandView<'a> {
        BandView {
            from: band.from,
            to: band.to,
            kind: band.kind,
            what: names.replace_ids(&band.what),
            ended_by: &band.ended_by,
            members: &band.members,
            effect: words::effect(&band.effect),
        }
    }
}

fn phase(segment: &Segment) -> Phase {
    let leader = segment.leader.map_or(-1, |member| member.0 as i64);
    (segment.from, segment.to, segment.state as u8, segment.term, leader)
}

/// Looks up keys for the scripts' filter. A key without a history has no index, and is left out.
fn indices_of<'a>(keys: impl IntoIterator<Item = &'a Blob>, all: &KeyIndices<'_>) -> Vec<usize> {
    keys.into_iter().filter_map(|key| all.get(key).copied()).collect()
}

/// Disks that were wiped, restored from a snapshot, or copied.
fn disks(run: &RunRecord) -> Vec<(u64, MemberIndex, &'static str)> {
    let shown = |change: &DataChange| {
        let word = match change.data {
            NewData::Wiped => "wiped",
            NewData::Restored => "restored",
            NewData::CopiedFrom(_) => "copied",
            NewData::Moved => return None,
        };
        Some((change.at.0, change.host, word))
    };
    run.history.completed_data_changes().filter_map(shown).collect()
}

fn operations(
    run: &RunRecord,
    lanes: &Lanes,
    names: &Names,
    cited_ids: &BTreeSet<OpId>,
    key_indices: &KeyIndices<'_>,
) -> Operations {
    let mut columns = Operations { lane: lanes.by_operation.clone(), ..Operations::default() };
    // Each operation has two descriptions.
    let capacity = (TEXT_CHARS_BUDGET / 2 / run.history.operations.len().max(1))
        .clamp(DESCRIPTION_CHARS_MIN, DESCRIPTION_CHARS_MAX);
    for operation in &run.history.operations {
        let (outcome, term) = match &operation.outcome {
            Some(Outcome::Ok(reply)) => ('o', reply.header.raft_term),
            Some(Outcome::Fail(_)) => ('f', 0),
            Some(Outcome::Unknown(_)) => ('u', 0),
            None if matches!(operation.call, Call::Watch(_)) => ('w', 0),
            None => ('n', 0),
        };
        let completed = match operation.completed {
            Time::NEVER => -1,
            Time(at) => at as i64,
        };
        columns.client.push(operation.client.0);
        columns.member.push(operation.member);
        columns.invoked.push(operation.invoked.0);
        columns.completed.push(completed);
        columns.outcome.push(outcome);
        columns.kind.push(kind_letter(&operation.call));
        let capacity = if cited_ids.contains(&operation.id) { usize::MAX } else { capacity };
        columns.call.push(words::cut(&names.replace_ids(&words::call(&operation.call)), capacity));
        columns.result.push(words::cut(&names.replace_ids(&words::outcome(operation)), capacity));
        columns.term.push(term);
        columns
            .keys
            .push(indices_of(observed::touched(operation, KEYS_PER_OPERATION_MAX), key_indices));
    }
    columns
}

/// The kind of an operation as one letter: `r`ead, `w`rite, `d`elete, `t`ransaction, w`a`tch,
/// `l`ease or `o`ther.
fn kind_letter(call: &Call) -> char {
    match call {
        Call::Range(_) => 'r',
        Call::Put(_) => 'w',
        Call::DeleteRange(_) => 'd',
        Call::Txn(_) => 't',
        Call::Watch(_) => 'a',
        Call::LeaseGrant { .. }
        | Call::LeaseRevoke { .. }
        | Call::LeaseKeepAlive { .. }
        | Call::LeaseTimeToLive { .. }
        | Call::LeaseLeases => 'l',
        _ => 'o',
    }
}

fn key_views(keys: &Keys) -> Vec<KeyView> {
    // The scripts number the known clusters from 1, and use 0 for an unknown one.
    let clusters: BTreeSet<u64> = keys.values().flatten().map(|write| write.cluster).collect();
    let clusters: BTreeMap<u64, usize> =
        clusters.into_iter().filter(|cluster| *cluster != 0).zip(1..).collect();
    let row = |write: &Write| {
        let (index, term) = write.entry.unwrap_or((0, 0));
        (
            write.revision,
            write.value.as_ref().map(words::blob),
            write.op.map_or(-1, |op| i64::from(op.0)),
            u8::from(write.is_acknowledged),
            index,
            term,
            write.cause.clone(),
            write.readers.iter().map(|op| op.0).collect(),
            write.seen,
            clusters.get(&write.cluster).copied().unwrap_or(0),
        )
    };
    let view = |(key, writes): (&Blob, &Vec<Write>)| KeyView {
        name: words::blob(key),
        rows: writes.iter().map(row).collect(),
    };
    keys.iter().map(view).collect()
}

/// The unexpected findings, followed by the expected ones. Links refer to them by this position.
fn finding_views(run: &RunRecord) -> Vec<FindingView> {
    let view = |(index, finding): (usize, &Finding)| {
        let (from, to) = span(run, finding);
        FindingView {
            name: finding.signature(),
            is_expected: index >= run.findings.len(),
            at: finding.at.0.min(run.history.ended.0),
            from: from.0,
            to: to.0,
            ops: finding.operations.iter().map(|op| op.0).collect(),
            members: finding.members.clone(),
        }
    };
    run.findings.iter().chain(&run.expected).enumerate().map(view).collect()
}

/// The time span of a finding's evidence, from the first invocation to the last completion, and
/// including the finding itself. If it cites no operations, this is the time just before it.
fn span(run: &RunRecord, finding: &Finding) -> (Time, Time) {
    let at = finding.at.min(run.history.ended);
    if finding.operations.is_empty() {
        return (Time(at.0.saturating_sub(BEFORE_NS)), at);
    }
    cited(run, &finding.operations).fold((at, at), |(from, to), operation| {
        // Extending an incomplete operation to the end of the run would dwarf the others.
        let end = match operation.outcome {
            Some(_) => operation.completed.min(run.history.ended),
            None => operation.invoked,
        };
        (from.min(operation.invoked), to.max(end))
    })
}
