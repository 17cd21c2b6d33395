//! Builds a run's "story": a summary of at most ten lines for an on-call engineer. The HTML report
//! and the terminal output both show it.
//!
//! Events are ranked by relevance to the primary finding: whether they involve its members, were in
//! progress when it occurred, or happened shortly before. Repeated events of one topic count
//! progressively less.

mod bands;
pub mod certainty;
pub mod compare;
mod events;
pub mod moments;
pub mod objects;
mod rules;
mod service;
mod terminal;
#[cfg(test)]
mod tests;
mod timelines;

use std::collections::BTreeMap;
use std::time::Duration;

use detsim_record::names::Names;
use detsim_record::words::{self, seconds};
use detsim_record::{Finding, MemberIndex, OpId, Operation, PerMember, RunRecord, Severity};

pub use bands::{Band, bands};
pub use events::{Event, Topic, versions};
pub use rules::{Rule, rules};
pub use service::{Service, services};
pub use terminal::{Detail, findings, render};
pub use timelines::{MemberState, MemberTimelines, Segment};

/// Maximum number of lines in a story.
pub const LINES_MAX: usize = 10;
/// Maximum number of characters in a line.
const LINE_CHARS_MAX: usize = 150;

/// The name of a member, or `?` if the history does not have that member.
pub(crate) fn member_name(run: &RunRecord, member: MemberIndex) -> &str {
    run.history.members.at(member).map_or("?", |name| &name.0)
}

/// The operations with these IDs. IDs that the history does not have are skipped.
pub(crate) fn cited<'a>(
    run: &'a RunRecord,
    ids: impl IntoIterator<Item = &'a OpId>,
) -> impl Iterator<Item = &'a Operation> {
    ids.into_iter().filter_map(|id| run.history.find_operation(*id))
}

/// A run's members and faults over time, derived once from its record for all renderers.
pub struct Story {
    /// All candidate events, in chronological order.
    pub events: Vec<Event>,
    /// The selected events, in chronological order.
    pub lines: Vec<Event>,
    /// The number of events not selected.
    pub left_out: usize,
    /// Each member's state over time.
    pub timelines: MemberTimelines,
    /// The faults, as intervals of time.
    pub bands: Vec<Band>,
    /// Each member's availability over time.
    pub services: Vec<Vec<Service>>,
    /// The members' names, which replace their IDs in texts.
    pub names: Names,
}

impl Story {
    /// Builds the story of a run.
    pub fn of(run: &RunRecord) -> Story {
        let names = Names::of(run);
        let timelines = MemberTimelines::of(run);
        let bands = bands(run, &timelines);
        let services = services(run, &timelines);
        let mut events = events::faults(run, &bands, &timelines);
        events.extend(events::first_starts(run));
        events.extend(events::disk_changes(run));
        events.extend(events::version_changes(run));
        events.extend(events::elections(run, &timelines));
        events.extend(events::outages(run, &services));
        events.extend(events::first_services(run, &services));
        events.extend(events::membership_changes(run, &names));
        events.extend(events::maintenance(run));
        let finding = run.primary().or(run.expected.first());
        events.extend(finding.into_iter().flat_map(|finding| events::preconditions(run, finding)));
        // The finding always gets a line, so it does not compete with the other events.
        let capacity = LINES_MAX - usize::from(finding.is_some());
        // Among simultaneous events, causes come first and the finding last.
        let order = |event: &Event| (event.from, event.topic.rank());
        // `choose` prefers the earlier of two equally relevant events, so it needs this order too.
        events.sort_by_key(order);
        for event in &mut events {
            event.shorten(&names);
        }
        let mut lines = choose(events.clone(), &Focus::of(run, finding), capacity);
        let left_out = events.len() - lines.len();
        let found = finding.map(|finding| finding_event(run, finding));
        events.extend(found.clone());
        lines.extend(found);
        events.sort_by_key(order);
        lines.sort_by_key(order);
        Story { events, lines, left_out, timelines, bands, services, names }
    }

    /// Renders a line for each selected event, with its start time and duration.
    pub fn text(&self) -> String {
        let mut text = String::new();
        for event in &self.lines {
            let mark = if event.topic == Topic::Finding { '!' } else { ' ' };
            text += &format!("{mark}{:>9} s  {}\n", seconds(event.from, 3), event.describe());
        }
        text
    }
}

impl Event {
    /// Truncates the text to one line and replaces member IDs with names.
    fn shorten(&mut self, names: &Names) {
        let first = self.text.lines().next().unwrap_or_default();
        self.text = words::cut(&names.replace_ids(first), LINE_CHARS_MAX);
    }

    /// What happened and how long it lasted.
    pub fn describe(&self) -> String {
        match self.to {
            None if self.topic == Topic::Finding => self.text.clone(),
            None if self.topic == Topic::Process => format!("{}, permanently", self.text),
            None => format!("{}, to the end", self.text),
            Some(to) if to <= self.from => self.text.clone(),
            Some(to) if self.topic == Topic::Process => {
                format!("{}, down for {} s", self.text, seconds(to - self.from, 3))
            }
            Some(to) => format!("{}, for {} s", self.text, seconds(to - self.from, 3)),
        }
    }
}

/// The line for the finding itself. It needs no [`Event::shorten`], because it has only the names
/// of a checker and a rule.
fn finding_event(run: &RunRecord, finding: &Finding) -> Event {
    Event {
        from: finding.at.0.min(run.history.ended.0),
        to: None,
        topic: Topic::Finding,
        text: format!("found {}", finding.signature()),
        members: finding.members.clone(),
    }
}

/// The finding that events are ranked against. For a run without one, only the topics count.
#[derive(Default)]
struct Focus<'a> {
    /// From the start of the finding's evidence to the finding's time.
    span: Option<(u64, u64)>,
    members: &'a [MemberIndex],
    is_liveness: bool,
}

impl<'a> Focus<'a> {
    fn of(run: &RunRecord, finding: Option<&'a Finding>) -> Focus<'a> {
        let Some(finding) = finding else { return Focus::default() };
        let invoked = cited(run, &finding.operations).map(|operation| operation.invoked);
        let from = invoked.min().unwrap_or(finding.at);
        Focus {
            span: Some((from.min(finding.at).0, finding.at.0)),
            members: &finding.members,
            is_liveness: finding.severity == Severity::Liveness,
        }
    }

    /// The relevance of an event to the finding. Events with higher weights are chosen first.
    ///
    /// The weights are a heuristic, which decides only what a story omits. An event gets points for
    /// its topic, for being near the evidence in time, and for involving the finding's members.
    fn weight(&self, event: &Event) -> i64 {
        let topic = match event.topic {
            // The finding's own line is never weighed.
            Topic::Finding | Topic::Disk => 60,
            Topic::Process | Topic::Membership | Topic::Maintenance => 40,
            Topic::Fault => 35,
            Topic::Election => 30,
            Topic::Service if self.is_liveness => 45,
            Topic::Service => 20,
            Topic::Beginning => 15,
        };
        let Some((from, at)) = self.span else { return topic };
        let involves_members = event.members.iter().any(|member| self.members.contains(member));
        let end = event.to.unwrap_or(u64::MAX);
        let nearness = if event.from > at {
            // An event after the finding cannot explain it.
            -60
        } else if end >= from {
            // The event overlaps the evidence.
            30
        } else {
            // The event loses a point for each second between its end and the evidence. The limit
            // lets an old event of an important topic, such as a wiped disk, still be chosen.
            let seconds_before = Duration::from_nanos(from - end).as_secs();
            20 - seconds_before.min(40) as i64
        };
        topic + nearness + if involves_members { 25 } else { 0 }
    }
}

/// Selects the `capacity` most relevant events, penalizing repeats of a topic.
fn choose(mut events: Vec<Event>, focus: &Focus<'_>, capacity: usize) -> Vec<Event> {
    /// An event loses this many points for each more relevant event of its topic.
    const REPEAT_PENALTY: i64 = 8;
    events.sort_by_key(|event| (std::cmp::Reverse(focus.weight(event)), event.from));
    let mut counts: BTreeMap<Topic, i64> = BTreeMap::new();
    let mut ranked = Vec::new();
    for event in events {
        let repeats = counts.entry(event.topic).or_default();
        ranked.push((focus.weight(&event) - *repeats * REPEAT_PENALTY, event));
        *repeats += 1;
    }
    ranked.sort_by_key(|(weight, event)| (std::cmp::Reverse(*weight), event.from));
    ranked.into_iter().take(capacity).map(|(_, event)| event).collect()
}
