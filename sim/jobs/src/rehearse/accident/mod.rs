//! `detsim rehearse --data`: says what state the members of a real cluster are in, and tries each
//! way to recover it on copies of their data.
//!
//! `found` reads the data and the logs, and `diagnosis` finds the contradictions, with the help of
//! `comparison`. `plan` derives the ways out, `trials` runs them in the sandbox, and `commands` words
//! the best one for an operator. `salvage` adds how to copy back the keys that it lacks.
//!
//! The runs leave no record, because the members' messages and logs may hold the user's values.

mod commands;
mod comparison;
mod diagnosis;
mod files;
mod found;
mod history;
mod logs;
mod losses;
pub(super) mod plan;
mod salvage;
mod trials;

use detsim_deployment::{Deployment, Member, Request};
use detsim_record::words::and;
use detsim_reports::rehearsal::Report;
use detsim_reports::rehearsal::accident::{
    Accident, Condition, Instruction, Recovery, Side, Trial,
};
use detsim_reports::rehearsal::advice::sentence;

use self::diagnosis::Diagnosis;
pub(super) use self::files::TOKEN;
use self::files::{doubts, mistakes, unresolved};
use self::found::{Found, Saved};
use self::losses::DataSets;
use self::plan::{Plan, Way};
use self::trials::{Lab, Restarted, Tried};
use super::subject::Subject;
use super::{
    BAD_BACKUP, Conditions, Options, Rehearsed, bad_backup_report, conclude, releases, servers,
    understood,
};
use crate::engine::library::cluster;
use crate::engine::{Campaign, Context, Usage, budget};

fn read_files(options: &Options) -> Result<Deployment, Usage> {
    let (files, root) = (options.files.clone(), options.root.clone());
    let members = options.members.map(usize::from);
    // The data has the real URLs, so the sandbox must not change them.
    cluster::read(Request { files, root, members, keeps_loopback: true, ..Request::default() })
}

/// Diagnoses the cluster, and tries its recoveries.
pub fn rehearse(context: &Context, options: &Options) -> Result<Rehearsed, Usage> {
    if options.files.is_empty() {
        return Err(Usage("--data needs the files that configure the members".to_owned()));
    }
    let _budget = budget::begin(options.budget);
    let deployment = read_files(options)?;
    let conditions = Conditions::of(options, &context.criteria)?;
    let members = found::read(&deployment, &options.data)?;
    let campaign = Campaign::open(context, "rehearse", context.criteria.policy([])?)?;
    let saved = match options
        .backup
        .as_ref()
        .map(|path| Saved::open(path, &campaign.directory))
        .transpose()?
    {
        Some(Err(flaw)) => {
            return Ok(conclude(context, &campaign, bad_backup_report(options, flaw), BAD_BACKUP));
        }
        usable => usable.and_then(Result::ok),
    };
    let diagnosis = Diagnosis::of(&members, saved.as_ref(), &deployment);
    let mut accident = Accident {
        condition: diagnosis.condition(),
        members: members.iter().map(Found::state).collect(),
        contradictions: diagnosis.sentences(),
        ..Accident::default()
    };
    let mut sets = DataSets::of(&members, saved.as_ref());
    let mut facts = Vec::new();
    // A member whose log stands for its data may have the newest keys, so no recovery is safe.
    if members.iter().any(Found::has_only_log) {
        accident.notes.push(ONLY_LOGS.to_owned());
    } else {
        let choice = servers(context, &releases(context, options, &deployment, &deployment)?)?;
        facts.push(("server", choice.servers()[0].version.clone()));
        let subject = Subject {
            servers: choice.servers(),
            ..Subject::new(&deployment, options, &conditions)
        };
        let lab = Lab {
            context,
            campaign: &campaign,
            choice: &choice,
            subject,
            members: &members,
            saved: saved.as_ref(),
        };
        recover(&lab, &diagnosis, &mut sets, &mut accident)?;
    }
    accident.sides = sides(&diagnosis, (&members, &deployment.understood), &sets);
    accident.notes.extend(notes(&members, saved.as_ref()));
    accident.notes.extend(unresolved(&deployment));
    if accident.procedure.is_empty() {
        accident.notes.extend(
            doubts(&deployment).map(|it| format!("The real members may start otherwise. {it}")),
        );
    }
    let code = accident.condition.verdict().exit_code();
    let report = Report {
        subject: options.title(),
        facts,
        cluster: understood::cluster(&deployment, &conditions),
        changes: deployment.changes.clone(),
        read: deployment.files(),
        accident: Some(accident),
        ..Report::default()
    };
    Ok(conclude(context, &campaign, report, code))
}

const ONLY_LOGS: &str = "A log does not show which keys its member has, so no recovery was tried. \
    Pass that member's data directory, or leave the member out if its data is lost.";

/// Adds what a plain restart does to the report. Returns the members with data that have exited.
fn restart(
    lab: &Lab<'_>,
    diagnosis: &Diagnosis,
    accident: &mut Accident,
) -> Result<Vec<usize>, Usage> {
    let Restarted { sentences, exited, served } = lab.restart()?;
    accident.restart = sentences;
    // In one history, a lease may expire between two reads.
    if diagnosis.sides.len() > 1
        && !served.iter().map(|(cluster, _)| cluster).is_sorted_by(|one, next| one < next)
    {
        let danger =
            "Do not just start all members: they then serve different data under one cluster ID.";
        accident.restart.push(danger.to_owned());
    }
    if !exited.is_empty() {
        let names = and(exited.iter().map(|it| lab.members[*it].name.clone()).collect());
        accident
            .contradictions
            .push(format!("In a restart with the present data, {names} exited."));
    }
    Ok(exited)
}

/// Sentences on data that a newer release has written. Any recovery with this one would lose keys
/// without need.
fn newer_data(lab: &Lab<'_>) -> Option<String> {
    let own = i64::from(lab.subject.server().release?.minor);
    let minors = lab.members.iter().filter_map(|it| Some((it.database.as_ref()?.minor?, &it.name)));
    let (minor, name) = minors.max().filter(|(minor, _)| *minor > own)?;
    Some(format!(
        "The data of {name} is of etcd 3.{minor}, which 3.{own} refuses. That refusal is no sign of damage. Install 3.{minor} \
         again, and run this with `--server etcd=3.{minor}`. To go back later, begin with `etcdctl downgrade enable`."
    ))
}

/// Tries a plain restart and each recovery, and adds their results to the report.
fn recover(
    lab: &Lab<'_>,
    diagnosis: &Diagnosis,
    sets: &mut DataSets,
    accident: &mut Accident,
) -> Result<(), Usage> {
    let exited = restart(lab, diagnosis, accident)?;
    if let Some(why) = newer_data(lab).filter(|_| !exited.is_empty()) {
        accident.condition = Condition::Broken;
        accident.contradictions.insert(0, why);
        return Ok(());
    }
    let plans = Plan::all(lab, diagnosis, &exited);
    // A sound cluster needs only the proof that it works.
    if !diagnosis.needs_repair() && plans.first().is_some_and(|plan| plan.way == Way::Restart) {
        let tried = lab.try_whole(&plans[0])?;
        if tried.trial == Trial::Works {
            let is_sure = doubts(lab.subject.deployment).next().is_none();
            accident.condition = if is_sure { Condition::Sound } else { Condition::Unknown };
            accident
                .salvage
                .extend(tried.keys.iter().flat_map(|it| salvage::of(lab, diagnosis, None, it)));
            return Ok(());
        }
        // No use of the data repairs a mistake in the files.
        let mistakes =
            Vec::from_iter(mistakes(lab.subject.deployment).map(|it| sentence(&it.remedy.advice)));
        if !mistakes.is_empty() {
            accident.condition = Condition::Broken;
            accident.notes.push(format!(
                "The data needs no repair. Correct the files, and run this again. {}",
                mistakes.join(" ")
            ));
            return Ok(());
        }
    }
    let ranked = rank(lab, diagnosis, plans, sets)?;
    if let Some((best, plan, tried)) = ranked.first().filter(|(it, ..)| it.trial == Trial::Works) {
        let check = |doubt| Instruction {
            text: format!("Check this first, because the trial has not. {doubt}"),
            commands: Vec::new(),
        };
        accident.procedure =
            doubts(lab.subject.deployment).map(check).chain(commands::of(lab, plan)).collect();
        accident.notes.extend(commands::notes(lab, plan, best.lost.total()));
        accident
            .salvage
            .extend(tried.keys.iter().flat_map(|it| salvage::of(lab, diagnosis, Some(plan), it)));
    }
    if accident.condition == Condition::Replaced && lab.saved.is_some() {
        let how = "Only you know which history is wanted. For the steps that restore the backup, pass an empty directory as the only data.";
        accident.notes.insert(0, how.to_owned());
    }
    if ranked.is_empty() {
        accident
            .notes
            .push("No member has data that can be read. Pass a snapshot with --backup.".to_owned());
    }
    let has_failed = |trial: &Trial| matches!(trial, Trial::Fails(_));
    let restart_fails =
        ranked.iter().any(|(it, plan, _)| plan.way == Way::Restart && has_failed(&it.trial));
    if matches!(accident.condition, Condition::Unknown | Condition::Behind)
        && (restart_fails || !exited.is_empty())
    {
        accident.condition = Condition::Broken;
    }
    accident.recoveries = ranked.into_iter().map(|(it, ..)| it).collect();
    Ok(())
}

/// Tries the plans, and sorts their results. The best one has been tried to its end.
fn rank(
    lab: &Lab<'_>,
    diagnosis: &Diagnosis,
    mut plans: Vec<Plan>,
    sets: &mut DataSets,
) -> Result<Vec<(Recovery, Plan, Tried)>, Usage> {
    let mut tried = lab.try_all(&plans)?;
    // A member that cannot start may still have a database or a WAL that can be used.
    let parts = Plan::from_parts(lab, diagnosis, &plans, &tried);
    tried.extend(lab.try_all(&parts)?);
    plans.extend(parts);
    plans
        .iter()
        .zip(&tried)
        .for_each(|(plan, tried)| sets.add(plan, tried, lab.members, &diagnosis.apart));
    let mut ranked = Vec::from_iter(
        plans
            .into_iter()
            .zip(tried)
            .map(|(plan, tried)| (lab.summarize(&plan, &tried, sets), plan, tried)),
    );
    loop {
        ranked.sort_by_key(|(it, plan, _)| {
            (it.kept.is_none(), it.lost.total(), it.revived.total(), plan.rank)
        });
        let Some((best, plan, tried)) =
            ranked.first_mut().filter(|(it, ..)| it.trial == Trial::Begins)
        else {
            break;
        };
        *tried = lab.try_whole(plan)?;
        *best = lab.summarize(plan, tried, sets);
    }
    Ok(ranked)
}

fn sides(
    diagnosis: &Diagnosis,
    (members, files): (&[Found], &[Member]),
    sets: &DataSets,
) -> Vec<Side> {
    let side = |(index, own): (usize, &Vec<usize>)| {
        let others = diagnosis.sides.iter().enumerate().filter(|(other, _)| *other != index);
        let mut names = own.clone();
        names.sort_unstable();
        Side {
            members: names.iter().map(|member| members[*member].name.clone()).collect(),
            history: history::of(own, members, files),
            own_keys: sets.only_in(own, others.map(|(_, side)| &side[..])),
        }
    };
    diagnosis.sides.iter().enumerate().map(side).collect()
}

fn notes(members: &[Found], saved: Option<&Saved>) -> Vec<String> {
    let running =
        members.iter().filter(|it| it.directory.as_ref().is_some_and(|own| own.was_in_use));
    let running = running.map(|it| {
        format!("{} was running, so its data may have changed since it was read.", it.name)
    });
    let newest =
        members.iter().filter_map(|it| it.database.as_ref()).max_by_key(|it| it.keys.revision);
    let gone =
        newest.iter().flat_map(|it| salvage::notes(&it.keys, saved.map(|saved| &saved.keys)));
    running.chain(gone).collect()
}
