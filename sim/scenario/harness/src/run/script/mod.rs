//! Executes a script's statements in order, and writes each one to the plan with its random choices
//! resolved. The modules below implement the statements as functions of a [`Runner`].

pub mod apps;
mod availability;
pub mod converge;
mod coverage;
mod expectations;
mod hosts;
mod member_lists;
mod objects;
mod offline;
mod overdue;
pub mod pending;
mod performance;
pub(super) mod quiesce;
mod restores;
mod resumption;
mod scripted;
mod survivors;
mod workloads;

use std::cmp::Reverse;

use detsim_kernel::seed::{Draw, RandomSource};
use detsim_language::ast::{Flag, Origin, Statement, Target};
use detsim_language::capability::Capability;
use detsim_language::steps::Step;
use detsim_language::{Script, needs};
use detsim_record::{MemberName, OmissionKind, PerMember};

use self::apps::add_app;
use self::converge::converge;
use self::expectations::{expect, note_vacuous};
use self::offline::{copy_data, defragment_offline, import, inspect, preload};
use self::quiesce::settle;
use self::restores::{copy, restore};
use self::scripted::perform_scripted;
use self::workloads::Workloads;
use super::actions::act;
use super::plan::Plan;
use super::registry::Registry;
use super::runner::Runner;
use super::schedule::run_for;
use crate::cluster::Source;
use crate::cluster::member::{Member, Membership, Role};
use crate::stop::Stop;

/// The state that statements leave for later statements.
pub struct Interpreter {
    registry: Registry,
    /// Whether any workload of the scenario calls `RangeStream`.
    streams_ranges: bool,
    /// The `at` lines for the next `run`, and then its nemeses.
    pub scheduled: Vec<Statement>,
    pub workloads: Workloads,
    /// The last `converge`, `settle` or `check` that has stopped a workload or an application.
    load_stopped_by: Option<String>,
    pub plan: Plan,
}

impl Interpreter {
    /// An interpreter at the beginning of a script.
    pub fn new(registry: Registry, script: &Script) -> Interpreter {
        let mut needs = needs(script, registry.vocabulary());
        let streams_ranges = needs.any(|need| need.capability == Capability::RangeStream);
        Interpreter {
            registry,
            streams_ranges,
            scheduled: Vec::new(),
            workloads: Workloads::default(),
            load_stopped_by: None,
            plan: Plan::default(),
        }
    }

    /// Executes a statement, and adds it to the plan. The plan does not get an action that hit
    /// nothing, and gets `at` lines and nemeses only with their `run`. A statement that fails is
    /// left for the caller to add.
    #[allow(clippy::too_many_lines, reason = "one arm for each kind of statement")]
    pub fn execute(&mut self, runner: &mut Runner<'_>, step: &Step<'_>) -> Result<(), Stop> {
        self.plan.reach(step);
        let began = runner.world.now();
        // The arms below resolve targets and random choices in this copy, which goes to the plan.
        let mut statement = step.statement.clone();
        runner.execution.has_expectations |=
            matches!(statement, Statement::Expect(_) | Statement::Converge { .. });
        self.follow_load(runner, step);
        match &mut statement {
            // These go in the plan's header.
            Statement::Seed(_) | Statement::Option(_) => return Ok(()),
            Statement::At(..) | Statement::Nemesis(_) => {
                self.schedule(statement);
                return Ok(());
            }
            Statement::Needs(_) | Statement::Allow(_) => {}
            Statement::From(branch) => {
                runner.branches.push(branch.clone());
                runner.branches.sort_by_key(|branch| Reverse(branch.at));
            }
            Statement::Reseed => runner.reseed(runner.seed, &RandomSource::ALL.map(|it| it.1)),
            Statement::Cluster { members, sizes, flags } => {
                if !sizes.is_empty() {
                    // The plan gets the members that remain, and no choice of sizes.
                    let size = *runner.streams.stream("size").pick(sizes);
                    members.truncate(size);
                    sizes.clear();
                }
                self.create_cluster(runner, members, flags)?;
                if !runner.options.has_all_endpoints() {
                    runner.history.endpoints = Some(runner.history.members.indices().collect());
                }
            }
            Statement::Member { name, flags } => {
                *flags = runner.draw_flags(flags, &[Target::Name(name.clone())]);
                add_member(runner, name, flags, Role::Outside)?;
            }
            Statement::Configure(targets, what) => hosts::configure(runner, targets, what)?,
            Statement::Authority { name, expires } => {
                hosts::declare_authority(runner, name, *expires)
            }
            Statement::App { name, settings } => add_app(runner, name, settings, step.number)?,
            Statement::Let { name, target } => bind(runner, name, target)?,
            Statement::Do(action) => match act(runner, action, Source::Statement)? {
                Some(done) => *action = done,
                None => return Ok(()),
            },
            Statement::Workload(named) => self.workloads.begin(runner, &self.registry, named)?,
            Statement::Run(time) => {
                let faults = std::mem::take(&mut self.scheduled);
                let now = runner.world.now();
                runner.traffic.ramp(now..now.after(*time), &mut runner.history);
                run_for(runner, &self.registry, &mut self.plan, faults, *time)?;
            }
            Statement::Wait(time) => runner.pass(*time)?,
            Statement::WarmUp(time) => performance::warm_up(runner, *time)?,
            Statement::Preload(origin) => preload(runner, origin)?,
            Statement::Settle | Statement::Check { .. } => settle(runner)?,
            Statement::CollectGarbage => objects::collect_garbage(runner)?,
            Statement::StandIn { time, is_quiet: false } => objects::stand_in(runner, *time)?,
            Statement::StandIn { time, is_quiet: true } => objects::await_quiet(runner, *time)?,
            Statement::Converge { within, except } => {
                let excepted =
                    if except.is_empty() { vec![] } else { runner.name_targets(except)? };
                converge(runner, *within, &excepted)?;
            }
            Statement::Expect(condition) => {
                expect(runner, condition)?;
                note_vacuous(runner, condition)?;
            }
            Statement::Restore(given) => restore(runner, given)?,
            Statement::DefragmentOffline { targets, expect } => {
                defragment_offline(runner, targets, expect)?;
            }
            Statement::Import { backup, file } => {
                import(runner, backup, &Origin::File(file.clone()))?
            }
            Statement::Data { member, path, wal_only, root_password } => {
                copy_data(runner, member, path, *wal_only, root_password.as_deref())?;
            }
            Statement::Inspect { backup, expect } => inspect(runner, backup, expect)?,
            Statement::CorruptBackup { backup, damage } => {
                runner.backups()?.corrupt_backup(backup, *damage)?;
            }
            Statement::Copy { path, from, to } => copy(runner, path, from, to)?,
            Statement::Operation(operation) => perform_scripted(runner, operation)?,
        }
        runner.execution.statements.push(began);
        self.plan.push(statement);
        Ok(())
    }

    /// Notes an omission for a `run` whose load an earlier statement has stopped.
    fn follow_load(&mut self, runner: &mut Runner<'_>, step: &Step<'_>) {
        let has_load = |runner: &Runner<'_>| {
            let is_client = |host: &Member| host.is_app() && host.on.is_none() && host.is_up();
            (runner.execution.has_workloads && !runner.traffic.is_settling())
                || runner.cluster.members.iter().any(is_client)
        };
        let place = || match step.number {
            0 => String::new(),
            line => format!(" in line {line}"),
        };
        match step.statement {
            Statement::Settle | Statement::Converge { .. } | Statement::Check { .. }
                if has_load(runner) =>
            {
                self.load_stopped_by = Some(format!("`{}`{}", step.statement, place()));
            }
            _ if self.load_stopped_by.is_none() => {}
            _ if has_load(runner) => self.load_stopped_by = None,
            Statement::Run(_) => {
                let cause = self.load_stopped_by.as_deref().unwrap_or_default();
                let why = format!(
                    "had no load{}, because {cause} had stopped it: start the workload again \
                     above this line, or use `wait`",
                    place()
                );
                runner.omissions.add(OmissionKind::NoLoad, step.statement, &why);
            }
            _ => {}
        }
    }

    /// Keeps an `at` line or a nemesis for the next `run`. The `at` lines come first, and both
    /// kinds keep their order.
    fn schedule(&mut self, statement: Statement) {
        self.scheduled.push(statement);
        self.scheduled.sort_by_key(|statement| matches!(statement, Statement::Nemesis(_)));
    }

    /// Creates the initial members, and resolves the random choices in their flags.
    fn create_cluster(
        &self,
        runner: &mut Runner<'_>,
        members: &[String],
        flags: &mut Vec<Flag>,
    ) -> Result<(), Stop> {
        *flags = runner.draw_flags(flags, &[]);
        if self.streams_ranges {
            require_range_stream(flags)?;
        }
        members.iter().try_for_each(|name| add_member(runner, name, flags, Role::Voter))?;
        runner.cluster.founders = members.len();
        Ok(())
    }
}

/// Implements the statement `let NAME = TARGET`, and resolves the target in place.
fn bind(runner: &mut Runner<'_>, name: &str, target: &mut Target) -> Result<(), Stop> {
    let member = runner.one(target)?;
    runner.cluster.members.iter_mut().for_each(|host| host.aliases.retain(|alias| alias != name));
    runner.cluster[member].aliases.push(name.to_owned());
    *target = runner.cluster.name_of(member);
    Ok(())
}

/// Creates the host of a member. The flags must have passed [`Runner::draw_flags`], which leaves
/// each of them one choice.
fn add_member(runner: &mut Runner<'_>, name: &str, flags: &[Flag], role: Role) -> Result<(), Stop> {
    let flags = flags.iter().map(|flag| (flag.name.clone(), flag.choices[0].clone())).collect();
    let member = runner.world.add_member(&MemberName(name.to_owned()))?;
    let membership = Membership { role, ..Membership::default() };
    let name = name.to_owned();
    let has_exact_flags = runner.options.has_exact_flags();
    let host = Member { name, flags, has_exact_flags, membership, ..Member::default() };
    runner.control().note_host(member, host);
    Ok(())
}

/// Makes members behave as etcd 3.7, the first version with `RangeStream`. Fails if the scenario
/// asks for an older version. As for [`add_member`], each flag must have one choice.
fn require_range_stream(flags: &mut Vec<Flag>) -> Result<(), Stop> {
    let name = "compat-version";
    match flags.iter().find(|flag| flag.name == name).map(|flag| &*flag.choices[0]) {
        None => flags.push(Flag::new(name, "3.7")),
        Some(old @ ("3.5" | "3.6")) => {
            return Err(Stop::Unsupported(format!(
                "`streams=` needs the RangeStream call, which etcd {old} lacks: remove \
                 `streams=`, or use `compat-version=3.7`"
            )));
        }
        Some(_) => {}
    }
    Ok(())
}
