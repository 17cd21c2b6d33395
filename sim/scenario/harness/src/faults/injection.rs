//! Describes how one action is performed. The runner resolves the action's targets, and then calls
//! the functions given here.

use detsim_language::ast::{Action, Operation, Sides, Target, Targets};
use detsim_language::fault::End;
use detsim_record::MemberIndex;
use detsim_world::WorldError;

use crate::cluster::{Cluster, Control};

type Callback<'a, On, T> = Box<dyn Fn(&mut Control<'_>, On) -> Result<T, WorldError> + 'a>;

/// What an action acts on, and the function that performs it.
pub enum Scope<'a> {
    /// The action applies to each of some members. The function returns whether it was possible for
    /// a member.
    Members(&'a mut Targets, Callback<'a, MemberIndex, bool>),
    /// The action applies to each directed link between two sides.
    Links(&'a mut Sides, Callback<'a, (End, End), ()>),
    /// The action applies to the cluster as a whole. The function gets one host for each target.
    Cluster(Vec<&'a mut Target>, Callback<'a, Vec<MemberIndex>, ()>),
    /// The action is a client request, whose response is not awaited.
    Request(&'a mut Operation),
}

/// How an action is performed and described.
pub struct Injection<'a> {
    pub scope: Scope<'a>,
    /// Runs once at the end, with all the members that the action has hit.
    pub finish: fn(&mut Control<'_>, &[MemberIndex]) -> Result<(), WorldError>,
    /// The names of the injected faults with their targets, as [`super::faults_of`] returns them.
    pub names: Vec<(String, Targets)>,
    /// Whether the action marks the cluster as disturbed. Only a disturbed cluster gets a recovery
    /// period, which begins when no fault is left.
    pub is_fault: bool,
    /// Whether the statement waits until the members that are stopping have exited.
    pub awaits_exits: bool,
    /// Whether the statement may skip a member that it names. Otherwise that is an error.
    pub may_skip: bool,
    /// Whether the statement may hit no target at all. The run then gets a remark instead of
    /// failing.
    pub may_miss: bool,
    /// The reason that is shown to the user if the action hits no target.
    pub why_missed: &'static str,
    /// For a repair that is always possible, returns the reason why it would change nothing now, if
    /// that is so.
    pub why_needless: fn(&Cluster) -> Option<&'static str>,
}

impl<'a> Injection<'a> {
    /// An injection with the defaults of a fault. [`Self::called`] gives it a name.
    pub fn new(scope: Scope<'a>) -> Self {
        Injection {
            scope,
            finish: |_, _| Ok(()),
            names: Vec::new(),
            is_fault: true,
            awaits_exits: false,
            may_skip: false,
            may_miss: false,
            why_missed: "it had no eligible target at that time",
            why_needless: |_| None,
        }
    }

    /// An injection that applies to each of the target members.
    pub fn on_members(
        targets: &'a mut Targets,
        inject: impl Fn(&mut Control<'_>, MemberIndex) -> Result<bool, WorldError> + 'a,
    ) -> Self {
        Injection::new(Scope::Members(targets, Box::new(inject)))
    }

    /// An injection that applies to each directed link between two sides.
    pub fn on_links(
        sides: &'a mut Sides,
        inject: impl Fn(&mut Control<'_>, (End, End)) -> Result<(), WorldError> + 'a,
    ) -> Self {
        let why_missed = "there is no link between its sides";
        Injection { why_missed, ..Injection::new(Scope::Links(sides, Box::new(inject))) }
    }

    /// Adds the name that summaries use for the fault, which is a singular noun. `None` adds
    /// nothing.
    pub fn called<'n>(mut self, noun: impl Into<Option<&'n str>>) -> Self {
        let targets = match &self.scope {
            Scope::Members(targets, _) => targets.to_vec(),
            _ => Vec::new(),
        };
        self.names.extend(noun.into().map(|noun| (noun.to_owned(), targets)));
        self
    }
}

/// Names a fault by its statement: `disk n1 hang` is a "disk `hang` fault". The statement must
/// consist of a keyword, `target_count` targets, and at least one more word.
pub fn noun_of(action: &Action, target_count: usize) -> String {
    let text = action.to_string();
    let words: Vec<&str> = text.split([' ', '=']).collect();
    format!("{} `{}` fault", words[0], words[1 + target_count])
}

/// Whether a member is named explicitly, in which case the action must be possible.
pub fn is_named(targets: &[Target]) -> bool {
    targets.iter().any(|target| matches!(target, Target::Name(_)))
}
