//! Defines nemeses. A nemesis generates one random fault at a time, as a list of actions with time
//! offsets.
//!
//! Faults are bounded so that etcd's guarantees still apply. `targets=` selects only healthy
//! members or applications. Synced data is destroyed on at most a minority of members, which then
//! count as failed.

pub mod feasibility;
pub mod view;

use std::time::Duration;

use detsim_kernel::seed::{Draw, Stream};
use detsim_language::ast::{Action, Direction, Sides, StartAction, Target, Targets};
use detsim_language::capability::Capability;
use detsim_language::fault::DiskFault;
use detsim_language::value::{Entry, Parameter, Settings, ValueType, value_for};
use detsim_record::MemberIndex;

use self::view::View;
pub use crate::workload::parameter;

/// A fault's actions, each with its offset from the fault's start.
pub type Parts = Vec<(Duration, Action)>;

/// Generates one fault from a nemesis' settings, the cluster's state and a random stream. The last
/// argument is the fault's duration, which is zero without `for=`. The result is empty if there is
/// no target. The caller guarantees that some member is healthy.
pub type DrawFault = fn(&Settings, &View, &mut Stream, Duration) -> Parts;

/// The offset of a fault's first action.
pub const NOW: Duration = Duration::ZERO;

/// The parameter that schedules a nemesis. Every nemesis must have it.
pub const EVERY: Parameter =
    parameter("every", ValueType::Span, "5s..15s", "delay before each fault");

/// The parameter of a nemesis whose faults have a duration.
pub const FOR: Parameter = parameter("for", ValueType::Span, "1s..8s", "duration of each fault");

/// The parameter that `View::targets` reads.
pub const TARGETS: Parameter = choice(
    "targets",
    &["one", "leader", "follower", "minority", "majority", "all", "app"],
    "one",
    "the members that a fault hits; each fault picks one listed value at random",
);
/// The parameters of most nemeses.
const USUAL_PARAMETERS: &[Parameter] = &[TARGETS, EVERY, FOR];

type Text = &'static str;

/// A parameter whose value is a list of words. Each fault picks one of them at random.
pub const fn choice(name: Text, words: &'static [Text], default: Text, meaning: Text) -> Parameter {
    parameter(name, ValueType::Words(words), default, meaning)
}

/// The built-in nemeses.
pub const KINDS: &[Entry] = &{
    let mut entries = [nth(0).expect("there are nemeses"); COUNT];
    let mut at = 0;
    while let Some(entry) = nth(at) {
        entries[at] = entry;
        at += 1;
    }
    entries
};

const COUNT: usize = {
    let mut count = 0;
    while nth(count).is_some() {
        count += 1;
    }
    count
};

/// The entry of the built-in nemesis with this index. Iterators are not available in a constant.
const fn nth(mut index: usize) -> Option<Entry> {
    let mut kinds = super::ALL;
    while let [kind, rest @ ..] = kinds {
        if index < kind.nemeses.len() {
            return Some(kind.nemeses[index].entry);
        }
        index -= kind.nemeses.len();
        kinds = rest;
    }
    None
}

/// A built-in nemesis.
#[derive(Clone, Copy)]
pub struct Nemesis {
    entry: Entry,
    aim: Aim,
    draw: fn(&mut Strike<'_>) -> Parts,
}

/// What the runner selects or checks before a nemesis generates a fault.
#[derive(Clone, Copy)]
pub enum Aim {
    /// Selects members according to `targets=`, and puts them into the [`Strike`].
    Members,
    /// Like `Members`, but selects only members that may lose synced data.
    Expendable,
    /// Checks that no peer link has a fault, and that at least two members are healthy.
    PeerLinks,
    /// The nemesis chooses its targets itself.
    Own,
}

impl Nemesis {
    /// A nemesis that has the usual parameters and works in every world. It injects nothing until
    /// [`Self::draws`] is called.
    pub const fn new(name: Text, meaning: Text) -> Nemesis {
        let entry = Entry { name, meaning, parameters: USUAL_PARAMETERS, needs: &[] };
        Nemesis { entry, aim: Aim::Own, draw: |_| Vec::new() }
    }

    /// Sets the nemesis' parameters.
    pub const fn takes(self, parameters: &'static [Parameter]) -> Nemesis {
        Nemesis { entry: Entry { parameters, ..self.entry }, ..self }
    }

    /// Sets the capabilities that the nemesis needs from a world.
    pub const fn needs(self, needs: &'static [Capability]) -> Nemesis {
        Nemesis { entry: Entry { needs, ..self.entry }, ..self }
    }

    /// Sets the function that generates the nemesis' faults.
    pub const fn draws(self, aim: Aim, draw: fn(&mut Strike<'_>) -> Parts) -> Nemesis {
        Nemesis { aim, draw, ..self }
    }
}

/// The inputs from which a nemesis generates one fault. A method that reads a parameter panics
/// unless the nemesis declares that parameter with a default.
pub struct Strike<'a> {
    pub settings: &'a Settings,
    pub view: &'a View,
    pub stream: &'a mut Stream,
    /// The fault's duration, drawn from `for=`.
    pub lasts: Duration,
    /// The members that the fault hits. With `Aim::PeerLinks` or `Aim::Own` this starts empty, and
    /// the nemesis must fill it before it calls a method that uses the chosen members.
    pub members: Vec<MemberIndex>,
}

/// Generates one fault of the built-in nemesis `name`, or with the function `own` of a user's
/// nemesis. The result is empty if there is no eligible target. `settings` must include the
/// defaults.
pub fn draw_fault(
    name: &str,
    own: Option<DrawFault>,
    settings: &Settings,
    view: &View,
    stream: &mut Stream,
) -> Parts {
    if view.healthy.is_empty() {
        return Vec::new();
    }
    let lasts = settings.span("for").map_or(NOW, |(low, high)| stream.duration(low, high));
    if let Some(draw) = own {
        return draw(settings, view, stream, lasts);
    }
    let mut all = super::ALL.iter().flat_map(|kind| kind.nemeses);
    let nemesis = all
        .find(|nemesis| nemesis.entry.name == name)
        .expect("the registry lists only known nemeses");
    let members = match nemesis.aim {
        Aim::Members => view.targets(settings, stream),
        Aim::Expendable => view.expendable(settings, stream),
        Aim::PeerLinks | Aim::Own => Vec::new(),
    };
    match nemesis.aim {
        Aim::Members | Aim::Expendable if members.is_empty() => Vec::new(),
        Aim::PeerLinks if !view.has_free_peer_links() => Vec::new(),
        _ => (nemesis.draw)(&mut Strike { settings, view, stream, lasts, members }),
    }
}

impl<'a> Strike<'a> {
    /// The chosen members, as the targets of an action.
    pub fn targets(&self) -> Targets {
        self.view.named(&self.members)
    }

    /// The action that starts the chosen members.
    pub fn start(&self) -> Action {
        Action::Start(StartAction::plain(self.targets()))
    }

    /// The action that changes the chosen members' disks.
    pub fn disk(&self, fault: DiskFault) -> Action {
        Action::Disk(self.targets(), fault)
    }

    /// A fault that begins now, and ends when its duration is over.
    pub fn between(&self, begin: Action, end: Action) -> Parts {
        vec![(NOW, begin), (self.lasts, end)]
    }

    /// A fault that begins and ends repeatedly, with each phase lasting `period=`.
    pub fn toggle(&mut self, begin: &Action, end: &Action) -> Parts {
        let mut parts = Vec::new();
        let mut at = NOW;
        // With `period=0s`, the loop would never end.
        let least = Duration::from_millis(1);
        while at < self.lasts {
            parts.push((at, begin.clone()));
            at += self.duration("period").max(least);
            parts.push((at.min(self.lasts), end.clone()));
            at += self.duration("period").max(least);
        }
        parts
    }

    /// The value of a numeric parameter.
    pub fn number(&self, name: &str) -> u64 {
        self.settings.number(name).expect("it has a default")
    }

    /// Draws a duration from a parameter's range.
    pub fn duration(&mut self, name: &str) -> Duration {
        let (low, high) = self.settings.span(name).expect("it has a default");
        self.stream.duration(low, high)
    }

    /// Draws true with the probability that a parameter gives. `0%` takes no random number.
    pub fn chance(&mut self, name: &str) -> bool {
        let rate = self.number(name) as u32;
        rate > 0 && self.stream.chance_per_10k(rate)
    }

    /// Draws one of a parameter's words.
    pub fn word(&mut self, name: &str) -> &'a str {
        self.stream.pick(self.settings.words(name)).as_str()
    }

    /// Draws one of a parameter's words, and looks it up in a table.
    pub fn one_of<T: Clone>(&mut self, table: &[(&str, T)], name: &str) -> T {
        value_for(table, self.word(name)).expect("a setting holds only words of its table")
    }

    /// Draws members for `targets=`, and returns the links between them and the other members.
    pub fn peer_links(&mut self) -> Sides {
        self.view.links_of(&self.view.targets(self.settings, self.stream))
    }

    /// Draws members for `targets=`, and returns the links between them and the clients.
    pub fn client_links(&mut self) -> Sides {
        let from = self.view.named(&self.view.targets(self.settings, self.stream));
        Sides { from, to: vec![Target::Clients], direction: Direction::Both }
    }
}
