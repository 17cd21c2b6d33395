//! Member timelines: when each member ran, its role and term, and its leader. The roles of real
//! servers come from their logs. A member whose role is unknown is shown only as up or down.

use std::collections::BTreeMap;

use detsim_record::{History, MemberIndex, PerMember, RaftRole, RaftState, RunRecord, Time};

/// A member's state. The JavaScript in a run's HTML report gets the position of a variant as a
/// number, so the order of the variants must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberState {
    /// The member has no running process.
    Down,
    /// The member runs, but its role is not known.
    Up,
    /// A follower, or a learner.
    Follower,
    /// Requesting pre-votes.
    PreCandidate,
    /// Requesting votes.
    Candidate,
    /// A leader, possibly a stale one.
    Leader,
}

impl MemberState {
    /// The verb phrase for display, as in `n1 leads`.
    const fn verb(self) -> &'static str {
        match self {
            MemberState::Down => "is down",
            MemberState::Up => "runs",
            MemberState::Follower => "follows",
            MemberState::PreCandidate => "asks for pre-votes",
            MemberState::Candidate => "is a candidate",
            MemberState::Leader => "leads",
        }
    }
}

/// An interval in which a member's state, term and leader do not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Segment {
    /// The start time, in nanoseconds.
    pub from: u64,
    /// The end time, in nanoseconds.
    pub to: u64,
    /// The member's state.
    pub state: MemberState,
    /// The member's term, or 0 while its role is not known.
    pub term: u64,
    /// The leader that the member knows of.
    pub leader: Option<MemberIndex>,
}

impl Segment {
    /// Describes the state of the member with this name: `n1 leads in term 2`.
    pub(crate) fn describe(&self, name: &str) -> String {
        match self.state {
            MemberState::Down | MemberState::Up => format!("{name} {}", self.state.verb()),
            _ => format!("{name} {} in term {}", self.state.verb(), self.term),
        }
    }
}

/// Segments by member index, covering the whole run without gaps.
pub struct MemberTimelines(pub Vec<Vec<Segment>>);

impl MemberTimelines {
    /// Builds the timelines of a run.
    pub fn of(run: &RunRecord) -> MemberTimelines {
        let indices = run.identities();
        let mut members = vec![TimelineBuilder::default(); run.history.members.len()];
        let mut raft = run.raft_states().iter().peekable();
        for (at, host, state) in starts_and_ends(&run.history) {
            // Apply the Raft states that precede this start or exit.
            while let Some(seen) = raft.next_if(|seen| seen.at < at) {
                apply_raft_state(&mut members, &indices, seen);
            }
            match members.at_mut(host) {
                Some(member) if state == MemberState::Up => member.come_up(at.0),
                Some(member) => member.go_down(at.0),
                None => {}
            }
        }
        for seen in raft {
            apply_raft_state(&mut members, &indices, seen);
        }
        MemberTimelines(
            members.into_iter().map(|member| member.finish(run.history.ended.0)).collect(),
        )
    }

    /// A member's segment at time `at`, or its last one if the run had ended by then. Returns
    /// `None` for an unknown member, or if the run took no time.
    pub fn at(&self, member: MemberIndex, at: u64) -> Option<Segment> {
        let segments = self.0.at(member)?;
        let after = segments.partition_point(|segment| segment.to <= at);
        segments.get(after).or(segments.last()).copied()
    }

    /// The first time from `at` on that a member is running, if any.
    pub fn up_after(&self, member: MemberIndex, at: u64) -> Option<u64> {
        let is_up = |segment: &&Segment| segment.to > at && segment.state != MemberState::Down;
        Some(self.0.at(member)?.iter().find(is_up)?.from.max(at))
    }
}

/// The timeline of one member while it is being built.
#[derive(Clone, Default)]
struct TimelineBuilder {
    segments: Vec<Segment>,
    /// The incarnation number of the latest process that was observed.
    incarnation: Option<u32>,
    /// The incarnation number of the latest process that is known to have exited.
    exited_incarnation: Option<u32>,
}

impl TimelineBuilder {
    /// Begins a new segment at the time `at`, unless nothing has changed.
    fn begin_segment(
        &mut self,
        at: u64,
        state: MemberState,
        term: u64,
        leader: Option<MemberIndex>,
    ) {
        let same = |segment: &Segment| {
            (segment.state, segment.term, segment.leader) == (state, term, leader)
        };
        if self.segments.last().is_some_and(same) {
            return;
        }
        if let Some(last) = self.segments.last_mut() {
            last.to = at;
        } else if at > 0 {
            let first =
                Segment { from: 0, to: at, state: MemberState::Down, term: 0, leader: None };
            self.segments.push(first);
        }
        self.segments.push(Segment { from: at, to: at, state, term, leader });
    }

    fn go_down(&mut self, at: u64) {
        self.exited_incarnation = self.incarnation;
        self.begin_segment(at, MemberState::Down, 0, None);
    }

    /// Marks the member as running, unless a Raft state has already shown that it runs.
    fn come_up(&mut self, at: u64) {
        if self.segments.last().is_none_or(|last| last.state == MemberState::Down) {
            self.begin_segment(at, MemberState::Up, 0, None);
        }
    }

    /// Extends the last segment to the end of the run, and drops the segments that took no time.
    fn finish(mut self, ended: u64) -> Vec<Segment> {
        if self.segments.is_empty() {
            self.begin_segment(0, MemberState::Down, 0, None);
        }
        if let Some(last) = self.segments.last_mut() {
            last.to = last.to.max(ended);
        }
        self.segments.retain(|segment| segment.from < segment.to);
        self.segments
    }
}

/// Lists the starts and exits of all processes in chronological order. A start has the state `Up`,
/// and an exit `Down`.
fn starts_and_ends(history: &History) -> Vec<(Time, MemberIndex, MemberState)> {
    let processes = &history.facts().processes;
    let first_start = |host| Some((processes.starts(host).next()?, host, MemberState::Up));
    let mut all: Vec<_> = history.members.indices().filter_map(first_start).collect();
    for down in &processes.downtimes {
        all.extend([
            (down.from, down.host, MemberState::Down),
            (down.to, down.host, MemberState::Up),
        ]);
    }
    all.retain(|(at, ..)| *at != Time::NEVER);
    all.sort_by_key(|(at, ..)| *at);
    all
}

/// Applies an observed Raft state to the timeline of its member.
fn apply_raft_state(
    members: &mut [TimelineBuilder],
    indices: &BTreeMap<u64, MemberIndex>,
    seen: &RaftState,
) {
    let Some(member) = members.at_mut(seen.member) else { return };
    // A process's last state can be recorded after its exit, and must not overwrite its successor's
    // state.
    if member.exited_incarnation.is_some_and(|exited| seen.incarnation <= exited) {
        return;
    }
    member.incarnation = Some(seen.incarnation);
    let state = match seen.role {
        RaftRole::Follower => MemberState::Follower,
        RaftRole::PreCandidate => MemberState::PreCandidate,
        RaftRole::Candidate => MemberState::Candidate,
        RaftRole::Leader => MemberState::Leader,
    };
    let leader = indices.get(&seen.leader).copied();
    member.begin_segment(seen.at.0, state, seen.term, leader);
}
