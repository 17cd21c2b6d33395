//! Implements the statement `expect`, which waits for a condition to become or stay true, and
//! records a deviation if it does not.

use std::time::Duration;

use detsim_language::ast::{Expect, Target};
use detsim_language::value::show_duration;
use detsim_record::{
    Blob, Body, Call, KeyValue, MemberIndex, Outcome, PerMember, Range, Reply, Rule,
};

use super::availability::unexplained_failure;
use super::member_lists::{expect_members, expect_stored_members};
use super::objects::expect_objects;
use super::performance::expect_performance;
use super::resumption::expect_resumption;
use crate::cluster::member::Member;
use crate::run::runner::Runner;
use crate::stop::Stop;

/// The default of `within=`.
const WITHIN: Duration = Duration::from_secs(10);
/// The default of `for=`.
const LASTS: Duration = Duration::from_secs(1);
/// The polling interval for conditions that need client operations.
pub(super) const RETRY: Duration = Duration::from_millis(200);

/// A member's revision and all its keys.
#[derive(PartialEq)]
struct Contents {
    revision: i64,
    kvs: Vec<KeyValue>,
}

/// Whether members must report one cluster ID, or several.
#[derive(PartialEq)]
enum Clusters {
    Same,
    Different,
}

/// Records that an expectation tests the applications among these hosts.
fn note_expectation(runner: &mut Runner<'_>, hosts: &[MemberIndex]) {
    for app in &mut runner.history.apps {
        app.has_expectation |= app.host.is_some_and(|host| hosts.contains(&host));
    }
}

/// Waits for a condition. For the plan, it resolves the targets in place.
#[allow(clippy::too_many_lines, reason = "one arm for each kind of expectation")]
pub fn expect(runner: &mut Runner<'_>, expect: &mut Expect) -> Result<(), Stop> {
    // Messages quote the condition as the scenario has it, before its targets are resolved.
    let written = expect.to_string();
    match expect {
        Expect::Exits { targets, code, log, within } => {
            for member in runner.name_targets(targets)? {
                note_expectation(runner, &[member]);
                let within = within.unwrap_or(WITHIN);
                let result = expect_exit(runner, member, *code, log.as_deref(), within);
                if let Err(Stop::Failed) = result {
                    // The expectation has failed for this host, so no condition is left to test.
                    blame_apps(runner, &[member], |_, _| false);
                }
                result?;
            }
        }
        Expect::Running { targets, lasts } => {
            let members = runner.name_targets(targets)?;
            require_for(
                runner,
                *lasts,
                Rule::ExpectRunning,
                &written,
                &members,
                |runner, host| runner.cluster[host].is_up(),
            )?;
        }
        Expect::Resumes { targets, activity, prefix, except } => {
            let hosts = runner.name_targets(targets)?;
            expect_resumption(runner, &hosts, *activity, prefix.as_deref(), except.unwrap_or(0))?;
        }
        Expect::Objects(objects) => expect_objects(runner, objects)?,
        Expect::Reconciled => super::objects::expect_reconciled(runner)?,
        Expect::Ready { targets, within } => {
            let members = runner.name_targets(targets)?;
            await_condition(runner, *within, Rule::ExpectReady, &written, |runner| {
                members.iter().all(|member| runner.world.status(*member).ready)
            })?;
        }
        Expect::Log { targets, text, within } => {
            let members = runner.name_targets(targets)?;
            let text = runner.expand(text);
            note_expectation(runner, &members);
            expect_log(runner, &members, &text, *within, &written)?;
        }
        Expect::NoLog { targets, text, lasts } => {
            let members = runner.name_targets(targets)?;
            let text = runner.expand(text);
            require_for(runner, *lasts, Rule::ExpectNoLog, &written, &members, |runner, host| {
                !runner.world.log_contains(host, &text)
            })?;
        }
        Expect::Leader { among, within } => {
            let members = runner.name_targets(among)?;
            await_condition(runner, *within, Rule::ExpectLeader, &written, |runner| {
                runner.control().agreed_leader(&members).is_some()
            })?;
        }
        Expect::NoLeader { among, within } => {
            let members = runner.name_targets(among)?;
            await_condition(runner, *within, Rule::ExpectNoLeader, &written, |runner| {
                members.iter().all(|member| runner.world.status(*member).leader.is_none())
            })?;
        }
        Expect::SameData { targets, within } => {
            let members = runner.name_targets(targets)?;
            expect_same_data(runner, &members, within.unwrap_or(WITHIN), &written)?;
        }
        Expect::DifferentData { targets } => {
            let members = runner.name_targets(targets)?;
            expect_different_data(runner, &members, &written)?;
        }
        Expect::SameCluster { targets, within } => {
            let members = runner.name_targets(targets)?;
            expect_clusters(runner, &members, within.unwrap_or(WITHIN), Clusters::Same, &written)?;
        }
        Expect::DifferentCluster { targets } => {
            let members = runner.name_targets(targets)?;
            expect_clusters(runner, &members, WITHIN, Clusters::Different, &written)?;
        }
        Expect::Members { names, via, within } => {
            let member = runner.one(via.as_ref().unwrap_or(&Target::Leader))?;
            *via = Some(runner.cluster.name_of(member));
            expect_members(runner, names, member, within.unwrap_or(WITHIN), &written)?;
        }
        Expect::StoredMembers { targets, via, within } => {
            let members = runner.name_targets(targets)?;
            let asked = match via {
                Some(target) => {
                    let member = runner.one(target)?;
                    *target = runner.cluster.name_of(member);
                    vec![member]
                }
                None => members.clone(),
            };
            expect_stored_members(runner, &members, &asked, within.unwrap_or(WITHIN), &written)?;
        }
        Expect::TermBelow(term) => expect_term_below(runner, *term)?,
        Expect::ReadsSucceed => {
            if let Some(what) = unexplained_failure(&runner.history) {
                return Err(runner.unmet(Rule::ExpectReads, what));
            }
        }
        Expect::Performance(expectation) => expect_performance(runner, expectation)?,
        // The checkers evaluate these after the run.
        Expect::Finding(_) | Expect::Checked(_) => {}
    }
    Ok(())
}

/// Adds a remark if a condition held only because it could not have failed.
pub fn note_vacuous(runner: &mut Runner<'_>, resolved: &Expect) -> Result<(), Stop> {
    if let Some(why) = why_vacuous(runner, resolved)? {
        let given = format!("expect {resolved}");
        runner.omissions.leave_out(&given, &format!("tested nothing: {why}"));
    }
    Ok(())
}

/// The reason why a condition could not have failed, if there is one. Its targets must be resolved.
fn why_vacuous(runner: &mut Runner<'_>, expect: &Expect) -> Result<Option<&'static str>, Stop> {
    let mut has_none = |targets: &[Target], predicate: fn(&Member) -> bool| -> Result<bool, Stop> {
        let members = runner.indices_of(targets)?;
        Ok(!members.iter().any(|member| predicate(&runner.cluster[*member])))
    };
    Ok(match expect {
        Expect::NoLeader { among, .. } if has_none(among, Member::is_up)? => {
            Some("none of these members was running")
        }
        Expect::TermBelow(_) if has_none(&[Target::All], Member::is_up)? => Some("no member ran"),
        Expect::NoLog { targets, .. } if has_none(targets, |host| host.launch.is_some())? => {
            Some("none of these members was started")
        }
        Expect::SameData { targets, .. } | Expect::SameCluster { targets, .. }
            if targets.len() == 1 =>
        {
            Some("it compared a member with itself")
        }
        Expect::Resumes { targets, except: Some(except), .. }
            if targets.len() as u64 <= *except =>
        {
            Some("`except=` leaves no application")
        }
        _ => None,
    })
}

/// Adds to the deviation that was just recorded the applications among `hosts` for which the
/// condition does not hold.
fn blame_apps(
    runner: &mut Runner<'_>,
    hosts: &[MemberIndex],
    holds: impl Fn(&mut Runner<'_>, MemberIndex) -> bool,
) {
    let mut apps = runner.cluster.apps();
    apps.retain(|host| hosts.contains(host) && !holds(runner, *host));
    if let Some(last) = runner.execution.deviations.last_mut() {
        last.apps = apps;
    }
}

/// Waits until the condition holds. If it does not in time, this records a violation of `rule`.
fn await_condition(
    runner: &mut Runner<'_>,
    within: Option<Duration>,
    rule: Rule,
    written: &str,
    mut holds: impl FnMut(&mut Runner<'_>) -> bool,
) -> Result<(), Stop> {
    let within = within.unwrap_or(WITHIN);
    let until = runner.deadline(within);
    if runner.pass_until(until, &mut holds)? {
        return Ok(());
    }
    let within = show_duration(within);
    let what = format!(
        "`expect {written}` does not hold within {within}: {}",
        runner.control().describe_members()
    );
    Err(runner.unmet(rule, what))
}

/// Checks that the condition keeps holding on all `hosts`. If it does not, this records a violation
/// of `rule`.
fn require_for(
    runner: &mut Runner<'_>,
    lasts: Option<Duration>,
    rule: Rule,
    written: &str,
    hosts: &[MemberIndex],
    holds: impl Fn(&mut Runner<'_>, MemberIndex) -> bool,
) -> Result<(), Stop> {
    let until = runner.world.now().after(lasts.unwrap_or(LASTS));
    let is_broken =
        runner.pass_until(until, &mut |runner| !hosts.iter().all(|host| holds(runner, *host)))?;
    if !is_broken {
        return Ok(());
    }
    let state = runner.control().describe_members();
    let stop = runner.unmet(rule, format!("`expect {written}` does not hold any more: {state}"));
    blame_apps(runner, hosts, holds);
    Err(stop)
}

/// Waits until the logs of all `hosts` contain the text.
fn expect_log(
    runner: &mut Runner<'_>,
    hosts: &[MemberIndex],
    text: &str,
    within: Option<Duration>,
    written: &str,
) -> Result<(), Stop> {
    let holds = |runner: &mut Runner<'_>, host| runner.world.log_contains(host, text);
    let result = await_condition(runner, within, Rule::ExpectLog, written, |runner| {
        hosts.iter().all(|host| holds(runner, *host))
    });
    if let Err(Stop::Failed) = result {
        blame_apps(runner, hosts, holds);
    }
    result
}

/// Waits until a process has exited, compares its code and log, and marks the exit as expected.
fn expect_exit(
    runner: &mut Runner<'_>,
    member: MemberIndex,
    code: Option<i32>,
    log: Option<&str>,
    within: Duration,
) -> Result<(), Stop> {
    let name = runner.cluster[member].name.clone();
    let until = runner.deadline(within);
    runner.pass_until(until, &mut |runner| {
        runner.cluster[member].exit().is_some() || runner.cluster.is_abandoned(member)
    })?;
    if runner.cluster.is_abandoned(member) {
        let why = "was skipped: a fault ended the program, which has no `retry=` to run it again";
        runner.omissions.leave_out(&format!("expect {name} exits"), why);
        return Ok(());
    }
    let Some(index) = runner.cluster[member].exit() else {
        let within = show_duration(within);
        let what = format!(
            "{name} does not exit within {within}: {}",
            runner.control().describe_members()
        );
        return Err(runner.unmet(Rule::ExpectExits, what));
    };
    let exit = runner.history.exits[index].clone();
    if let Some(expected) = code
        && expected != exit.code
    {
        let what = format!(
            "{name} exits with code {} instead of {expected}: \"{}\"",
            exit.code, exit.reason
        );
        return Err(runner.unmet(Rule::ExpectExitCode, what));
    }
    if let Some(text) = log {
        let text = runner.expand(text);
        if !exit.reason.contains(&text) && !runner.world.log_contains(member, &text) {
            let what = format!(
                "{name} exits, but its log does not contain \"{text}\"; the reason for the \
                 exit is \"{}\"",
                exit.reason
            );
            return Err(runner.unmet(Rule::ExpectExitLog, what));
        }
    }
    if code.is_none() && exit.code != 0 && runner.cluster[member].is_app() {
        let why = format!(
            "has let {name} exit with code {0}: add `code=0`, or `code={0}` if that is right",
            exit.code
        );
        runner.omissions.leave_out(&format!("expect {name} exits"), &why);
    }
    runner.history.exits[index].expected = true;
    Ok(())
}

/// Reads all keys of each member with a serializable range. A failed read gives `None`.
fn all_data(
    runner: &mut Runner<'_>,
    members: &[MemberIndex],
) -> Result<Vec<Option<Contents>>, Stop> {
    let mut all = Vec::new();
    for &member in members {
        let everything = Range { serializable: true, ..Range::with_prefix(&Blob::default()) };
        all.push(match runner.query(member, Call::Range(everything))? {
            Outcome::Ok(Reply { header, body: Body::Range(range) }) => {
                Some(Contents { revision: header.revision, kvs: range.kvs })
            }
            _ => None,
        });
    }
    Ok(all)
}

/// Waits until all members answer with the same revision and keys.
fn expect_same_data(
    runner: &mut Runner<'_>,
    members: &[MemberIndex],
    within: Duration,
    written: &str,
) -> Result<(), Stop> {
    let until = runner.deadline(within);
    loop {
        let all = all_data(runner, members)?;
        if all.iter().all(|data| data.is_some() && *data == all[0]) {
            return Ok(());
        }
        if runner.world.now() >= until {
            let what = format!("`expect {written}`: {}", show_data(runner, members, &all));
            return Err(runner.unmet(Rule::ExpectSameData, what));
        }
        runner.pass(RETRY)?;
    }
}

/// Reads each member's data once, without retrying. Every member must answer, and at least two of
/// them must differ.
fn expect_different_data(
    runner: &mut Runner<'_>,
    members: &[MemberIndex],
    written: &str,
) -> Result<(), Stop> {
    let all = all_data(runner, members)?;
    let differs = all.iter().any(|data| *data != all[0]);
    if differs && all.iter().all(Option::is_some) {
        return Ok(());
    }
    let what = format!("`expect {written}`: {}", show_data(runner, members, &all));
    Err(runner.unmet(Rule::ExpectDifferentData, what))
}

fn show_data(runner: &Runner<'_>, members: &[MemberIndex], all: &[Option<Contents>]) -> String {
    let shown = members.iter().zip(all).map(|(member, data)| {
        let name = &runner.cluster[*member].name;
        match data {
            Some(Contents { revision, kvs }) => {
                let keys = detsim_record::words::counted(kvs.len(), "keys");
                format!("{name} holds {keys} at revision {revision}")
            }
            None => format!("{name} does not answer"),
        }
    });
    Vec::from_iter(shown).join(", ")
}

/// Waits until all members report a cluster ID, and compares the IDs.
fn expect_clusters(
    runner: &mut Runner<'_>,
    members: &[MemberIndex],
    within: Duration,
    expected: Clusters,
    written: &str,
) -> Result<(), Stop> {
    let until = runner.deadline(within);
    loop {
        let mut ids = Vec::new();
        for member in members {
            ids.push(match runner.query(*member, Call::Status)? {
                Outcome::Ok(reply) => Some(reply.header.cluster_id),
                _ => None,
            });
        }
        let all_known = !ids.contains(&None);
        let are_same = ids.iter().all(|id| *id == ids[0]);
        if all_known && are_same == (expected == Clusters::Same) {
            return Ok(());
        }
        // A process keeps its cluster ID, so only a missing response is worth waiting for.
        if all_known || runner.world.now() >= until {
            let shown = members.iter().zip(&ids).map(|(member, id)| {
                let id = id.map_or("no answer".to_owned(), |id| format!("{id:x}"));
                format!("{} {id}", runner.cluster[*member].name)
            });
            let what = format!("`expect {written}`: {}", Vec::from_iter(shown).join(", "));
            return Err(runner.unmet(Rule::ExpectClusterId, what));
        }
        runner.pass(RETRY)?;
    }
}

fn expect_term_below(runner: &mut Runner<'_>, term: u64) -> Result<(), Stop> {
    for member in runner.cluster.members.indices() {
        let status = runner.world.status(member);
        if status.term >= term {
            let name = &runner.cluster[member].name;
            let what = format!("{name} is in term {}, expected below {term}", status.term);
            return Err(runner.unmet(Rule::ExpectTerm, what));
        }
    }
    Ok(())
}
