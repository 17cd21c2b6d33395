//! What happened in a run, in at most ten lines: for somebody who was woken at night. The page, the
//! terminal and whoever else tells of a run tell this.
//!
//! Much happens in a run, and little of it matters. What does is ranked by the first thing that was
//! found: whom it concerns, what was wrong when it showed, what had happened shortly before. Of
//! many events of one kind the first few count most.

mod bands;
pub mod certainty;
pub mod compare;
mod events;
pub mod moments;
mod needs;
mod rules;
mod service;
mod terminal;
#[cfg(test)]
mod tests;
mod timelines;

use std::collections::BTreeMap;
use std::fmt::Write;

use crate::html::seconds;
use crate::names::Names;
use crate::record::{Finding, RunRecord, Severity};
use crate::words;

pub use bands::{Band, bands};
pub use events::{Event, Topic};
pub use needs::needs;
pub use rules::{Rule, rules};
pub use service::{Service, services};
pub use terminal::tell;
pub use timelines::{MemberTimelines, Segment, State};

/// Lines of a story.
pub const LINES_MAX: usize = 10;
/// Characters of a line.
const LINE_CHARS_MAX: usize = 150;

/// What a run's record says of its members and faults over time, read once for all who show it.
#[derive(Clone, Debug)]
pub struct Story {
    /// Everything that could be told, in the order of time.
    pub events: Vec<Event>,
    /// What is told, in the order of time.
    pub lines: Vec<Event>,
    /// How much more did, after and before.
    pub left_out: usize,
    /// What each member was when.
    pub lives: MemberTimelines,
    /// Faults.
    pub bands: Vec<Band>,
    /// Who served clients when.
    pub services: Vec<Vec<Service>>,
    /// Members' names.
    pub names: Names,
}

impl Story {
    /// Of a run.
    pub fn of(run: &RunRecord) -> Story {
        let names = Names::of(run);
        let lives = MemberTimelines::of(run);
        let bands = bands(run, &lives);
        let services = services(run, &lives);
        let mut events = events::faults(&bands);
        events.extend(events::disks(run));
        events.extend(events::elections(run, &lives));
        events.extend(events::services(run, &services));
        events.extend(events::changes(run, &names));
        let first = first_finding(run);
        let room = LINES_MAX - usize::from(first.is_some());
        events.sort_by_key(|event| (event.from, event.topic.rank()));
        events.iter_mut().for_each(|event| event.shorten(&names));
        let mut lines = choose(events.clone(), &Focus::of(run, first), room);
        let left_out = events.len() - lines.len();
        let found = first.map(|finding| found(run, finding));
        events.extend(found.clone());
        events.sort_by_key(|event| (event.from, event.topic.rank()));
        lines.extend(found);
        // Of what happened at the same moment the cause stands first, and what was found last.
        lines.sort_by_key(|event| (event.from, event.topic.rank()));
        Story { events, lines, left_out, lives, bands, services, names }
    }

    /// As text: a line for each event, with when it began and how long it lasted.
    pub fn text(&self) -> String {
        let mut text = String::new();
        for event in &self.lines {
            let mark = if event.topic == Topic::Finding { '!' } else { ' ' };
            let _ = writeln!(text, "{mark}{:>9} s  {}", seconds(event.from, 3), event.describe());
        }
        text
    }
}

impl Event {
    /// Its text in one line, with members' names.
    fn shorten(&mut self, names: &Names) {
        let first = self.text.lines().next().unwrap_or_default();
        self.text = words::cut(&names.tell(first), LINE_CHARS_MAX);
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

/// What was found first, of what nobody expected.
pub fn first_finding(run: &RunRecord) -> Option<&Finding> {
    run.findings.iter().min_by_key(|finding| finding.at)
}

fn found(run: &RunRecord, finding: &Finding) -> Event {
    Event {
        from: finding.at.0.min(run.history.ended.0),
        to: None,
        topic: Topic::Finding,
        text: format!("found {}", finding.signature()),
        members: finding.members.clone(),
    }
}

/// What a story is told for.
struct Focus<'a> {
    /// When what proves the first finding began, and when it showed.
    span: Option<(u64, u64)>,
    members: &'a [usize],
    is_liveness: bool,
}

impl<'a> Focus<'a> {
    fn of(run: &RunRecord, finding: Option<&'a Finding>) -> Focus<'a> {
        let Some(finding) = finding else {
            return Focus { span: None, members: &[], is_liveness: false };
        };
        let proof = finding.operations.iter();
        let proof = proof.filter_map(|op| run.history.operations.get(op.0 as usize));
        let from = proof.map(|operation| operation.invoked).min().unwrap_or(finding.at);
        Focus {
            span: Some((from.min(finding.at).0, finding.at.0)),
            members: &finding.members,
            is_liveness: finding.severity == Severity::Liveness,
        }
    }

    /// How much an event matters.
    fn weight(&self, event: &Event) -> i64 {
        let kind = match event.topic {
            Topic::Finding => 100,
            Topic::Disk => 60,
            Topic::Process => 40,
            Topic::Membership => 40,
            Topic::Fault => 35,
            Topic::Election => 30,
            Topic::Service if self.is_liveness => 45,
            Topic::Service => 20,
            Topic::Beginning => 15,
        };
        let Some((from, at)) = self.span else { return kind };
        let concerns = event.members.iter().any(|member| self.members.contains(member));
        let end = event.to.unwrap_or(u64::MAX);
        let nearness = if event.from > at {
            // It explains nothing any more.
            -60
        } else if end >= from {
            30
        } else {
            // A point less for each second that it was over before.
            20 - i64::try_from((from - end) / 1_000_000_000).unwrap_or(i64::MAX).min(40)
        };
        kind + nearness + if concerns { 25 } else { 0 }
    }
}

/// The events that matter most. Each further one of a topic matters less than those before.
fn choose(mut events: Vec<Event>, focus: &Focus<'_>, room: usize) -> Vec<Event> {
    const AGAIN: i64 = 8;
    events.sort_by_key(|event| (std::cmp::Reverse(focus.weight(event)), event.from));
    let mut told: BTreeMap<Topic, i64> = BTreeMap::new();
    let mut ranked: Vec<(i64, Event)> = Vec::with_capacity(events.len());
    for event in events {
        let before = told.entry(event.topic).or_default();
        ranked.push((focus.weight(&event) - *before * AGAIN, event));
        *before += 1;
    }
    ranked.sort_by_key(|(weight, event)| (std::cmp::Reverse(*weight), event.from));
    ranked.into_iter().take(room).map(|(_, event)| event).collect()
}
