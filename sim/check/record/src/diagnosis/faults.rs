//! Describes the faults that preceded a finding. They did not necessarily cause it: shrinking finds
//! the faults that a failure needs.

use std::collections::BTreeSet;

use self::Grade::*;
use crate::words;
use crate::{
    Fault, FaultEvent, FaultKind, Finding, History, LinkEnd, MemberIndex, NemesisEvent, PerMember,
    RunRecord, Severity, Time,
};

/// Describes a kind of fault, in the singular and in the plural. `#` stands for the members' names.
/// Faults with equal phrases count as one kind, so a sentence merges their members.
type Phrase = [&'static str; 2];

const WIPED: Phrase = ["the disk of # was wiped", "the disks of # were wiped"];
const RESTORED: Phrase = ["# was restored from a snapshot", "# were restored from a snapshot"];
const COPIED: Phrase =
    ["# got a copy of another member's disk", "# got copies of other members' disks"];
const MOVED: Phrase = ["# changed its data directory", "# changed their data directories"];
const FORCED: Phrase =
    ["# was started with --force-new-cluster", "# were started with --force-new-cluster"];
const DAMAGED: Phrase = ["the disk of # was damaged", "the disks of # were damaged"];
const FORGOT: Phrase = ["# lost synced data in a power loss"; 2];
const STALLED: Phrase = ["threads of # were stalled"; 2];
/// Faults that healing does not undo, so that they matter however long ago they were.
const PERMANENT: [Phrase; 7] = [WIPED, RESTORED, FORCED, COPIED, MOVED, DAMAGED, FORGOT];

/// How many causes the sentence of a shrunk run lists.
const CAUSES_MAX: usize = 4;

/// How serious a fault is, the most serious first. Lost data outranks a lost process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Grade {
    Restore,
    /// A forced new cluster, or a copied disk.
    Takeover,
    Wipe,
    Move,
    PowerLoss,
    ToolKill,
    /// Any fault that has a [`FaultKind`].
    Impairment,
    Down,
    Restart,
}

/// A fault of one kind, on all the members that one nemesis event concerns.
struct FaultPhrase<'a> {
    phrase: Phrase,
    members: BTreeSet<MemberIndex>,
    /// The links that a partition blocks. It is empty for other faults.
    links: &'a [(LinkEnd, LinkEnd)],
}

/// A clause that names the faults before a finding: ` after the disks of n1 and n2 were wiped`. For
/// a shrunk run it lists all causes, if they are few, and otherwise it is a [`summary`].
///
/// If the only earlier events are starts of members, the clause is `, without any fault`, except
/// for an external cluster or a failed expectation. Otherwise it is empty if there is no fault to
/// name. It is always empty for a failure of the harness.
pub fn before(run: &RunRecord, finding: &Finding) -> String {
    let history = &run.history;
    if finding.severity == Severity::Harness {
        return String::new();
    }
    let earlier = preceding_events(history, finding);
    if run.is_shrunk
        && let Some(causes) = causes(run, finding, &earlier)
    {
        return format!(" after {causes}");
    }
    let faults: Vec<FaultPhrase<'_>> =
        earlier.iter().filter_map(|event| main_fault(history, event, finding.at)).collect();
    if let Some(summary) = summary(history, &faults) {
        return format!(" after {summary}");
    }
    let is_start =
        |event: &&NemesisEvent| matches!(event.fault_events.first(), Some(FaultEvent::Started(_)));
    let is_quiet = !earlier.is_empty() && earlier.iter().all(is_start);
    let is_notable = is_quiet && history.external.is_none() && finding.severity != Severity::Unmet;
    if is_notable { ", without any fault".to_owned() } else { String::new() }
}

/// Describes the latest kind of permanent fault with all members that have had it, and the latest
/// fault since. `faults` must be in the order of time. Returns `None` if there are none.
fn summary(history: &History, faults: &[FaultPhrase<'_>]) -> Option<String> {
    let latest = faults.last()?;
    let mut text = latest.describe(history);
    if let Some(permanent) = faults.iter().rfind(|fault| PERMANENT.contains(&fault.phrase)) {
        let phrase = permanent.phrase;
        let alike = faults.iter().filter(|fault| fault.phrase == phrase);
        let members = alike.flat_map(|fault| fault.members.iter().copied()).collect();
        let merged = FaultPhrase { phrase, members, links: &[] }.describe(history);
        text = if latest.phrase == phrase { merged } else { format!("{merged} and {text}") };
    } else if faults.len() > 1 {
        text += &format!(" (the last of {} faults)", faults.len());
    }
    Some(text)
}

/// The nemesis events that happened before a finding, in order, without the processes' own exits.
fn preceding_events<'a>(history: &'a History, finding: &Finding) -> Vec<&'a NemesisEvent> {
    // A process that exits by itself reacts to a fault, and naming its exit would hide that fault.
    let is_exit = |event: &NemesisEvent| {
        history.own_exits().any(|exit| {
            event.at == exit.at && event.fault_events.contains(&FaultEvent::Ended(exit.member))
        })
    };
    // A script continues at the very instant at which a response arrives. So a fault with the same
    // time as that response came after it.
    let [_, last] = super::loss::first_and_last(history, finding);
    let ends_with_reply = last.is_some_and(|op| op.has_succeeded() && op.completed == finding.at);
    let is_later = |at| at > finding.at || (at == finding.at && ends_with_reply);
    history.nemesis_events.iter().filter(|event| !is_later(event.at) && !is_exit(event)).collect()
}

/// All faults and maintenance requests before a finding, in order: `a compaction was requested and
/// n1 restarted`. `None` if there are none, or too many for a sentence.
fn causes(run: &RunRecord, finding: &Finding, events: &[&NemesisEvent]) -> Option<String> {
    let history = &run.history;
    let stalls = run.evidence.stalls.iter().filter(|stall| stall.at <= finding.at);
    let places = BTreeSet::from_iter(stalls.map(|stall| stall.place.clone()));
    let faults = events.iter().filter_map(|event| {
        let fault = main_fault(history, event, finding.at)?;
        let mut text = fault.describe(history);
        if fault.phrase == STALLED && (1..=CAUSES_MAX).contains(&places.len()) {
            text += &format!(" at {}", words::and(places.iter().cloned().collect()));
        }
        Some((event.at, text))
    });
    let sent = history
        .operations
        .iter()
        .filter(|request| request.invoked < finding.at && !request.has_failed());
    let requests = sent.filter_map(|request| {
        Some((request.invoked, format!("{} was requested", request.call.maintenance()?)))
    });
    let mut all = Vec::from_iter(faults.chain(requests));
    all.sort_by_key(|(at, _)| *at);
    let mut distinct = Vec::new();
    for (_, text) in all {
        if !distinct.contains(&text) {
            distinct.push(text);
        }
    }
    (1..=CAUSES_MAX).contains(&distinct.len()).then(|| words::and(distinct))
}

/// Members by name: `n1, n2 and n3`.
pub fn member_names(history: &History, members: impl Iterator<Item = MemberIndex>) -> String {
    let members: BTreeSet<MemberIndex> = members.collect();
    let names = members.iter().filter_map(|member| Some(history.members.at(*member)?.0.clone()));
    let names: Vec<String> = names.filter(|name| !name.is_empty()).collect();
    if names.is_empty() { "a member".to_owned() } else { words::and(names) }
}

/// The most serious fault of a nemesis event, on all the members that the event gives this fault.
/// Returns `None` if the event has no fault.
fn main_fault<'a>(
    history: &History,
    event: &'a NemesisEvent,
    now: Time,
) -> Option<FaultPhrase<'a>> {
    let mut graded = Vec::from_iter(
        event.fault_events.iter().filter_map(|change| grade(history, event, change, now)),
    );
    graded.sort_by_key(|(grade, _)| *grade);
    let mut faults = graded.into_iter();
    let (_, mut gravest) = faults.next()?;
    for (_, other) in faults {
        if other.phrase == gravest.phrase {
            gravest.members.extend(other.members);
        }
    }
    Some(gravest)
}

/// The grade and the phrase of one of the `fault_events` of `event`, or `None` if it is no fault.
/// A member that has started again by `now` is described as restarted.
fn grade<'a>(
    history: &History,
    event: &NemesisEvent,
    change: &'a FaultEvent,
    now: Time,
) -> Option<(Grade, FaultPhrase<'a>)> {
    let is_back = |member| !history.facts().processes.is_down(member, event.at, now);
    let is_damaged = |member| {
        event
            .faults()
            .any(|fault| fault.kind == FaultKind::Damage && fault.members.contains(&member))
    };
    let (grade, phrase, member) = match *change {
        FaultEvent::Restored(member) => (Restore, RESTORED, member),
        FaultEvent::Forced(member) => (Takeover, FORCED, member),
        FaultEvent::Copied { to, .. } => (Takeover, COPIED, to),
        FaultEvent::Wiped(member) => (Wipe, WIPED, member),
        FaultEvent::Elsewhere(member) => (Move, MOVED, member),
        // Damage in the same event means that the power loss discarded synced data.
        FaultEvent::PowerLost(member) if is_damaged(member) => (PowerLoss, FORGOT, member),
        FaultEvent::PowerLost(member) => (PowerLoss, ["# lost power"; 2], member),
        FaultEvent::ToolKilled(member) => (ToolKill, ["a tool was killed on #"; 2], member),
        FaultEvent::Begins(ref fault) | FaultEvent::Happens { ref fault, .. } => {
            return Some((Impairment, of_fault(fault)?));
        }
        FaultEvent::Ended(host) if history.is_app_done(host, event.at) => return None,
        FaultEvent::Ended(member) if is_back(member) => (Restart, ["# restarted"; 2], member),
        FaultEvent::Ended(member) => (Down, ["# went down"; 2], member),
        FaultEvent::Started(_) | FaultEvent::Narrows(_) | FaultEvent::Ends { .. } => return None,
    };
    Some((grade, FaultPhrase { phrase, members: [member].into(), links: &[] }))
}

/// The phrase for a fault, or `None` if its kind is not described by itself.
fn of_fault(fault: &Fault) -> Option<FaultPhrase<'_>> {
    let phrase = match fault.kind {
        FaultKind::Partition => ["links of # were blocked"; 2],
        FaultKind::Link => ["links of # were degraded"; 2],
        FaultKind::Connection => ["connections of # were reset"; 2],
        FaultKind::HalfOpen => ["connections of # were left half-open"; 2],
        FaultKind::Certificate => ["certificates on the links of # were invalid"; 2],
        FaultKind::Pause => ["# was paused", "# were paused"],
        FaultKind::Processor => ["# was slowed down", "# were slowed down"],
        FaultKind::Stall => STALLED,
        FaultKind::Hang => ["the disk of # hung", "the disks of # hung"],
        FaultKind::Disk => ["the disk of # was impaired", "the disks of # were impaired"],
        FaultKind::DiskError => ["the disk of # became faulty", "the disks of # became faulty"],
        FaultKind::Damage | FaultKind::BitRot => DAMAGED,
        FaultKind::Clock => ["the clock of # was skewed", "the clocks of # were skewed"],
        // A crash point or a stop is described by the event in which the process ends. An
        // `Operation` is no fault.
        FaultKind::CrashPoint | FaultKind::Stop | FaultKind::Operation => return None,
    };
    let links = if fault.kind == FaultKind::Partition { &fault.links[..] } else { &[] };
    Some(FaultPhrase { phrase, members: fault.affected(), links })
}

impl FaultPhrase<'_> {
    /// Fills in the names. A partition that cuts off one member is described from that member's
    /// side.
    fn describe(&self, history: &History) -> String {
        let has_clients = self.links.iter().any(|(from, to)| from.is_none() || to.is_none());
        if self.links.is_empty() || has_clients {
            let [singular, plural] = self.phrase;
            let phrase = if self.members.len() > 1 { plural } else { singular };
            return phrase.replace('#', &member_names(history, self.members.iter().copied()));
        }
        let is_on_every_link = |member: &MemberIndex| {
            self.links.iter().all(|(from, to)| [*from, *to].contains(&Some(*member)))
        };
        let Some(alone) = self.members.iter().copied().find(is_on_every_link) else {
            return "the network was partitioned".to_owned();
        };
        let ends = self.links.iter().flat_map(|(from, to)| [*from, *to]).flatten();
        let others = member_names(history, ends.filter(|end| *end != alone));
        format!("{} was partitioned from {others}", member_names(history, [alone].into_iter()))
    }
}
