//! Describes the faults that preceded a finding. They did not necessarily cause it: shrinking finds
//! the faults that a failure needs.

use std::collections::BTreeSet;

use self::Grade::*;
use crate::words;
use crate::{
    Fault, FaultEvent, FaultKind, Finding, History, LinkEnd, MemberIndex, NemesisEvent, Outcome,
    PerMember, RunRecord, Severity, Time,
};

/// Describes a kind of fault, in the singular and in the plural. `#` stands for the members' names.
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
    Exit,
    Down,
    Restart,
}

/// A fault of one kind, on all the members that one nemesis event concerns.
struct FaultPhrase<'a> {
    phrase: Phrase,
    members: BTreeSet<MemberIndex>,
    links: &'a [(LinkEnd, LinkEnd)],
}

/// ` after the disks of n1 and n2 were wiped`: the latest kind of permanent fault, and the latest
/// fault since. For a shrunk run it lists all causes, if they are few. It is `, without any fault`
/// if members were only started, and empty if nothing is known, as for an imported history.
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
    let Some(latest) = faults.last() else {
        let is_start = |event: &&NemesisEvent| {
            matches!(event.fault_events.first(), Some(FaultEvent::Started(_)))
        };
        let is_quiet = !earlier.is_empty() && earlier.iter().all(is_start);
        let is_notable =
            is_quiet && history.external.is_none() && finding.severity != Severity::Unmet;
        return if is_notable { ", without any fault".to_owned() } else { String::new() };
    };
    let Some(permanent) = faults.iter().rfind(|fault| PERMANENT.contains(&fault.phrase)) else {
        return match faults.len() {
            1 => format!(" after {}", latest.describe(history)),
            all => format!(" after {} (the last of {all} faults)", latest.describe(history)),
        };
    };
    let alike = faults.iter().filter(|fault| fault.phrase == permanent.phrase);
    let members = alike.flat_map(|fault| fault.members.iter().copied()).collect();
    let text = FaultPhrase { phrase: permanent.phrase, members, links: &[] }.describe(history);
    if latest.phrase == permanent.phrase {
        return format!(" after {text}");
    }
    format!(" after {text} and {}", latest.describe(history))
}

/// The nemesis events that happened before a finding, in order.
fn preceding_events<'a>(history: &'a History, finding: &Finding) -> Vec<&'a NemesisEvent> {
    // A crash does not precede itself.
    let crash = super::signature::exit(history, finding);
    let is_own = |event: &NemesisEvent| {
        crash.is_some_and(|exit| {
            event.at == exit.at && event.fault_events.contains(&FaultEvent::Ended(exit.member))
        })
    };
    // A script continues at the very instant at which a response arrives. So a fault with the same
    // time as that response came after it.
    let [_, last] = super::loss::first_and_last(history, finding);
    let ends_with_reply = last.is_some_and(|op| op.reply().is_some() && op.completed == finding.at);
    let is_later = |at| at > finding.at || (at == finding.at && ends_with_reply);
    history.nemesis_events.iter().filter(|event| !is_later(event.at) && !is_own(event)).collect()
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
    let sent = history.operations.iter().filter(|request| {
        request.invoked < finding.at && !matches!(request.outcome, Some(Outcome::Fail(_)))
    });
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
pub fn members(history: &History, members: impl Iterator<Item = MemberIndex>) -> String {
    let members: BTreeSet<MemberIndex> = members.collect();
    let names = members.iter().filter_map(|member| Some(history.members.at(*member)?.0.clone()));
    let names: Vec<String> = names.filter(|name| !name.is_empty()).collect();
    if names.is_empty() { "a member".to_owned() } else { words::and(names) }
}

/// The most serious fault of a nemesis event, if it has one. A member that is up again by `now` is
/// described as restarted.
fn main_fault<'a>(
    history: &History,
    event: &'a NemesisEvent,
    now: Time,
) -> Option<FaultPhrase<'a>> {
    let is_back = |member: &MemberIndex| {
        history.facts().processes.starts(*member).any(|at| (event.at..=now).contains(&at))
    };
    let one = |phrase, member: &MemberIndex| FaultPhrase {
        phrase,
        members: [*member].into(),
        links: &[],
    };
    let has_exited = |member: &MemberIndex| {
        history.own_exits().any(|exit| (exit.at, exit.member) == (event.at, *member))
    };
    let is_damaged = |member: &MemberIndex| {
        event
            .faults()
            .any(|fault| fault.kind == FaultKind::Damage && fault.members.contains(member))
    };
    let graded = event.fault_events.iter().filter_map(|fault_event| {
        Some(match fault_event {
            FaultEvent::Restored(member) => (Restore, one(RESTORED, member)),
            FaultEvent::Forced(member) => (Takeover, one(FORCED, member)),
            FaultEvent::Copied { to, .. } => (Takeover, one(COPIED, to)),
            FaultEvent::Wiped(member) => (Wipe, one(WIPED, member)),
            FaultEvent::Elsewhere(member) => (Move, one(MOVED, member)),
            // Damage in the same event means that the power loss discarded synced data.
            FaultEvent::PowerLost(member) if is_damaged(member) => (PowerLoss, one(FORGOT, member)),
            FaultEvent::PowerLost(member) => (PowerLoss, one(["# lost power"; 2], member)),
            FaultEvent::ToolKilled(member) => {
                (ToolKill, one(["a tool was killed on #"; 2], member))
            }
            FaultEvent::Begins(fault) | FaultEvent::Happens { fault, .. } => {
                (Impairment, of_fault(fault)?)
            }
            FaultEvent::Ended(host) if history.is_app_done(*host, event.at) => return None,
            FaultEvent::Ended(member) if has_exited(member) => (Exit, one(["# exited"; 2], member)),
            FaultEvent::Ended(member) if is_back(member) => {
                (Restart, one(["# restarted"; 2], member))
            }
            FaultEvent::Ended(member) => (Down, one(["# went down"; 2], member)),
            FaultEvent::Started(_) | FaultEvent::Narrows(_) | FaultEvent::Ends { .. } => {
                return None;
            }
        })
    });
    let mut graded = Vec::from_iter(graded);
    graded.sort_by_key(|(grade, _)| *grade);
    let mut faults = graded.into_iter().map(|(_, fault)| fault);
    let mut gravest = faults.next()?;
    for other in faults {
        if other.phrase == gravest.phrase {
            gravest.members.extend(other.members);
        }
    }
    Some(gravest)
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
        // A crash point or a stop is described by the event in which the process ends.
        FaultKind::CrashPoint | FaultKind::Stop | FaultKind::Operation => return None,
    };
    let ends = fault.links.iter().flat_map(|(from, to)| [*from, *to]).flatten();
    let members = fault.members.iter().copied().chain(ends).collect();
    let links = if fault.kind == FaultKind::Partition { &fault.links[..] } else { &[] };
    Some(FaultPhrase { phrase, members, links })
}

impl FaultPhrase<'_> {
    /// Fills in the names. A partition that cuts off one member is described from that member's
    /// side.
    fn describe(&self, history: &History) -> String {
        let is_in_all = |member: &MemberIndex| {
            self.links.iter().all(|(from, to)| [*from, *to].contains(&Some(*member)))
        };
        let has_clients = self.links.iter().any(|(from, to)| from.is_none() || to.is_none());
        let is_partition = !self.links.is_empty() && !has_clients;
        match self.members.iter().copied().find(is_in_all) {
            Some(alone) if is_partition => {
                let ends = self.links.iter().flat_map(|(from, to)| [*from, *to]).flatten();
                let others = members(history, ends.filter(|end| *end != alone));
                format!("{} was partitioned from {others}", members(history, [alone].into_iter()))
            }
            None if is_partition => "the network was partitioned".to_owned(),
            _ => self.phrase[usize::from(self.members.len() > 1)]
                .replace('#', &members(history, self.members.iter().copied())),
        }
    }
}
