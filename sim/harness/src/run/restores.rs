//! Restores clusters from saved snapshots. A host whose data directory is restored belongs to a new
//! cluster from then on.
//!
//! A killed restore leaves partial output behind. Like an operator, the harness retries, expects a
//! refusal if anything was left, and then starts over on an empty disk.

use std::time::Duration;

use detsim_language::ast;
use detsim_language::fault::FaultTarget;
use detsim_language::value::Value;
use detsim_record::{Call, MemberIndex, Observed, OpId, Outcome, PerMember, Restored};

use super::faults::active_faults::ActiveFault;
use super::member::{Role, expand, launch, listed};
use super::runner::{Runner, Stop};
use super::script::offline::unmet;
use crate::world::{Exit, Launch, Restore};

/// The time limit for an offline tool.
const WITHIN: Duration = Duration::from_secs(120);
/// How long an operator takes to notice that a tool was killed.
pub const OPERATOR_DELAY: Duration = Duration::from_millis(200);
/// The tool's errors for a non-empty directory.
const NOT_EMPTY: [&str; 2] = ["not empty or could not be read", "exists"];

/// The member flags that are also passed to a restore.
const OF_A_START: [&str; 5] =
    ["name", "data-dir", "initial-cluster", "initial-cluster-token", "initial-advertise-peer-urls"];

/// How a tool terminated.
#[derive(Clone, Debug)]
pub enum ToolExit {
    /// It exited on its own.
    Done(Result<(), Exit>),
    /// It was killed or lost power. Holds the delay before the retry.
    Killed(Option<Duration>),
}

/// Identifies a restored cluster: restores with equal origins belong to the same one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    saved: OpId,
    bumped: i64,
    token: Option<String>,
    initial_cluster: String,
}

impl Runner<'_> {
    /// Restores data directories from a snapshot. Returns the statement with targets resolved.
    pub(super) fn restore(&mut self, restore: &ast::Restore) -> Result<ast::Restore, Stop> {
        self.execution.has_expectations = true;
        let members = self.idle_hosts(&restore.targets)?;
        let concrete = ast::Restore { targets: self.named(&members), ..restore.clone() };
        let from = restore.settings.text("from").unwrap_or_default();
        let saved = self.saved(from)?;
        for &member in &members {
            self.begin_member_fault(ActiveFault::Operation, member);
            self.active_faults.restored(member);
        }
        self.nemesis_event(members.clone(), concrete.to_string());
        let mut done = Vec::new();
        for &member in &members {
            let arguments = self.arguments(member, &members, restore);
            let result = self.restore_host(member, &arguments)?;
            done.push((member, arguments, result));
        }
        for (member, arguments, result) in done {
            if let Some((answer, found)) = unmet(&restore.expect, &result) {
                let name = &self.members[member].name;
                let what = format!("`{concrete}` on {name}: expected {answer}, found {found}");
                return Err(self.unmet("restore", what));
            }
            if result.is_ok() {
                self.enter_restored(member, saved, &arguments);
            }
        }
        self.faults.any = true;
        self.note_healed();
        Ok(concrete)
    }

    /// The last successful operation that saved a snapshot under this name.
    fn saved(&self, name: &str) -> Result<OpId, Stop> {
        let predicate = |call: &Call| matches!(call, Call::Snapshot { into } if into == name);
        let is_saved = |outcome: &Option<Outcome>| matches!(outcome, Some(Outcome::Ok(_)));
        let operations = self.history.operations.iter();
        let saved = operations.filter(|it| predicate(&it.call) && is_saved(&it.outcome));
        let saved = saved.max_by_key(|it| it.completed);
        let none = || Stop::Harness(format!("no snapshot {name} was saved"));
        saved.map(|operation| operation.id).ok_or_else(none)
    }

    /// The restore's arguments for one host.
    fn arguments(
        &self,
        member: MemberIndex,
        all: &[MemberIndex],
        restore: &ast::Restore,
    ) -> Restore {
        let start = launch(&*self.world, &self.members, member, &[], false);
        let of_a_start = |name: &str| OF_A_START.contains(&name) || name == "compat-version";
        let mut flags: Vec<(String, String)> =
            start.flags.into_iter().filter(|(name, _)| of_a_start(name)).collect();
        let listed = all.iter().map(|&member| listed(&*self.world, &self.members, member));
        let listed = listed.collect::<Vec<String>>().join(",");
        let mut set = |name: &str, value: String| match flags.iter_mut().find(|it| it.0 == name) {
            Some((_, old)) => *old = value,
            None => flags.push((name.to_owned(), value)),
        };
        set("initial-cluster", listed);
        for (name, value) in &restore.settings.0 {
            let name = if name == "token" { "initial-cluster-token" } else { name };
            let value = match value {
                Value::Switch => String::new(),
                Value::Text(text) => expand(&*self.world, &self.members, text),
                value => value.to_string(),
            };
            if name != "from" {
                set(name, value);
            }
        }
        let from = restore.settings.text("from").unwrap_or_default().to_owned();
        Restore { from, wipe: restore.wipe, flags }
    }

    /// Restores one data directory, retrying if the tool is killed.
    fn restore_host(
        &mut self,
        member: MemberIndex,
        arguments: &Restore,
    ) -> Result<Result<(), Exit>, Stop> {
        let first = self.restore_once(member, arguments)?;
        let pause = match first {
            ToolExit::Done(result) => return Ok(result),
            ToolExit::Killed(pause) => pause,
        };
        self.pass(pause.unwrap_or(OPERATOR_DELAY))?;
        let again = Restore { wipe: false, ..arguments.clone() };
        if let ToolExit::Done(result) = self.restore_once(member, &again)? {
            match result {
                // The first attempt left nothing behind.
                Ok(()) => return Ok(Ok(())),
                Err(exit) if NOT_EMPTY.iter().any(|text| exit.reason.contains(text)) => {}
                Err(exit) => {
                    let name = &self.members[member].name;
                    let what = format!(
                        "on {name}, where a restore was killed, another fails with {:?}, and not \
                         because something is there",
                        exit.reason
                    );
                    return Err(self.observe(Observed::RestoreFailedAgain(member), what));
                }
            }
        }
        let anew = Restore { wipe: true, ..arguments.clone() };
        match self.restore_once(member, &anew)? {
            ToolExit::Done(result) => Ok(result),
            ToolExit::Killed(_) => Err(Stop::Harness("a restore is killed again".to_owned())),
        }
    }

    fn restore_once(&mut self, member: MemberIndex, arguments: &Restore) -> Result<ToolExit, Stop> {
        self.restoring = Some((member, None));
        self.backups()?.restore(member, arguments)?;
        self.tool_ends()
    }

    /// Waits for the running tool to terminate.
    pub(super) fn tool_ends(&mut self) -> Result<ToolExit, Stop> {
        let until = self.world.now().after(WITHIN);
        let has_ended = |runner: &mut Self| matches!(runner.restoring, Some((_, Some(_))));
        self.pass_until(until, &mut { has_ended })?;
        match self.restoring.take() {
            Some((_, Some(ending))) => Ok(ending),
            _ => Err(Stop::Harness("a tool does not end".to_owned())),
        }
    }

    /// Records a tool's result.
    pub(super) fn restored(&mut self, member: MemberIndex, result: Result<(), Exit>) {
        if let Some((of, ending)) = &mut self.restoring
            && *of == member
        {
            *ending = Some(ToolExit::Done(result));
        }
    }

    /// Handles a fired crash point if it killed a tool. Returns whether it did.
    pub(super) fn restore_crashed(&mut self, member: MemberIndex) -> bool {
        if self.restoring.as_ref().is_none_or(|(of, _)| *of != member) {
            return false;
        }
        let (crash_point, what) = self.take_crash_point(member);
        self.active_faults.tool_killed(member);
        self.restoring = Some((
            member,
            Some(ToolExit::Killed(crash_point.and_then(|crash_point| crash_point.back))),
        ));
        let what = format!("{what} {}, where a tool was running", self.members[member].name);
        self.nemesis_event(vec![member], what);
        true
    }

    /// Moves a member to the cluster that this restore creates.
    fn enter_restored(&mut self, index: MemberIndex, saved: OpId, arguments: &Restore) {
        let initial_cluster = arguments.flag("initial-cluster").unwrap_or_default().to_owned();
        let founders = initial_cluster.split(',').count() as u64;
        let bumped = i64::try_from(arguments.bumped()).unwrap_or(0);
        let token = arguments.flag("initial-cluster-token").map(str::to_owned);
        let origin = Origin { saved, bumped, token, initial_cluster: initial_cluster.clone() };
        let is_new_there = |entered: &[(MemberIndex, detsim_record::Time)]| {
            entered.iter().all(|(member, _)| *member != index)
        };
        let known = self.origins.iter().rposition(|known| *known == origin);
        let known = known.filter(|at| is_new_there(&self.history.restored[*at].entered));
        let at = known.unwrap_or_else(|| {
            self.origins.push(origin);
            let entered = Vec::new();
            self.history.restored.push(Restored { saved, bumped, founders, entered });
            self.origins.len() - 1
        });
        if self.members[index].role == Role::Voter && self.members[index].launch.is_some() {
            self.taken.push(self.members[index].generation);
        }
        self.enter(index, at + 1);
        self.active_faults.end(FaultTarget::Member(index), ActiveFault::is_damage);
        let member = &mut self.members[index];
        (member.is_intact, member.loses_synced_on_power_loss, member.is_blank) =
            (true, false, false);
        (member.has_new_identity, member.is_joining, member.is_leaving) = (false, false, false);
        (member.is_downed, member.damage, member.role) = (false, None, Role::Voter);
        // Its next start uses the flags of a first start.
        member.launch = None;
        self.mark_outside(&initial_cluster, at + 1);
    }

    /// Marks stopped members of earlier clusters as outside, unless `initial_cluster` lists them.
    fn mark_outside(&mut self, initial_cluster: &str, generation: usize) {
        let named = |name: &str| {
            let mut listed = initial_cluster.split(',').filter_map(|it| it.split_once('='));
            listed.any(|(known, _)| known == name)
        };
        for member in &mut self.members {
            if !member.is_up && member.generation < generation && !named(&member.name) {
                (member.role, member.is_downed) = (Role::Outside, false);
            }
        }
    }

    /// Moves a member to another of the run's clusters.
    fn enter(&mut self, member: MemberIndex, generation: usize) {
        let now = self.world.now();
        self.members[member].generation = generation;
        let entered = match generation.checked_sub(1) {
            Some(at) => &mut self.history.restored[at].entered,
            None => &mut self.history.returned,
        };
        entered.push((member, now));
        if let Some(simulation) = self.world.simulation_mut() {
            simulation.enter(member, generation);
        }
    }

    /// Assigns a member that starts on an empty disk to the cluster that its flags join or
    /// bootstrap.
    pub(super) fn begin_in_generation(&mut self, member: MemberIndex, launch: &Launch) {
        let listed = launch.flag("initial-cluster").unwrap_or_default();
        let joins = launch.flag("initial-cluster-state") == Some("existing");
        let generation = match joins {
            true => self.joined_generation(member, listed),
            false => {
                let token = launch.flag("initial-cluster-token");
                let predicate =
                    |it: &Origin| it.initial_cluster == listed && it.token.as_deref() == token;
                self.origins.iter().rposition(predicate).map_or(0, |at| at + 1)
            }
        };
        if generation != self.members[member].generation {
            self.enter(member, generation);
        }
    }

    /// The cluster that a new member joins: that of the first listed peer to respond, in URL order.
    fn joined_generation(&self, member: MemberIndex, listed: &str) -> usize {
        let urls = listed.split(',').filter_map(|it| Some(it.split_once('=')?.1));
        let mut urls: Vec<&str> = urls.collect();
        urls.sort_unstable();
        let host = |url: &&str| {
            self.members.indices().find(|it| self.urls(*it, None).contains(&url.to_string()))
        };
        let mut others = urls.iter().filter_map(host).filter(|other| *other != member);
        let answers = others.find(|other| self.is_awake(*other)).map(|other| &self.members[other]);
        answers.map_or(self.members[member].next_generation(), |other| other.generation)
    }
}
