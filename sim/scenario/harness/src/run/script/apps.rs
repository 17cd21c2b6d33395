//! Declares applications, and stops them when the workloads end. Faults treat an application's host
//! like the host of a member that is in no cluster.

use std::time::Duration;

use detsim_language::ast::Statement;
use detsim_language::fault::Fault;
use detsim_language::value::Settings;
use detsim_record::{MemberIndex, MemberName, OmissionKind};

use crate::cluster::member::{Member, Process, Restart};
use crate::run::app_calls::app_index;
use crate::run::runner::Runner;
use crate::stop::Stop;

/// How long an application may take to exit after SIGTERM, when the runner stops all clients.
const GRACE: Duration = Duration::from_secs(5);

/// Creates the host of an application, and checks that its program exists.
pub fn add_app(
    runner: &mut Runner<'_>,
    name: &str,
    settings: &Settings,
    line: u32,
) -> Result<(), Stop> {
    let host = runner.world.add_app(&MemberName(name.to_owned()))?;
    let on = settings.text("on").map(|member| runner.cluster.index_of(member)).transpose()?;
    if let Some(member) = on {
        runner.sidecars()?.place(host, member);
    }
    let app = Some(settings.clone());
    runner
        .control()
        .note_host(host, Member { name: name.to_owned(), app, on, ..Member::default() });
    let index = app_index(runner, Some(host));
    runner.history.apps[index].line = line;
    runner.history.apps[index].is_helper =
        runner.cluster[host].is_step() || runner.cluster[host].is_built_in();
    if runner.world.simulation().is_none() {
        // Only a simulation sees connections between applications. Elsewhere, an application is
        // assumed to call those that its command names.
        let command = settings.text("cmd").expect("the parser requires `cmd=`");
        let mut callees = runner.cluster.apps();
        let is_named =
            |member: MemberIndex| command.contains(&format!("${{{}.", runner.cluster[member].name));
        callees.retain(|callee| *callee != host && is_named(*callee));
        runner.history.apps[index].callees.extend(callees);
    }
    Ok(runner.world.check_flags(&runner.default_launch(host))?)
}

/// An application's statement and its line, for messages. `host` must run an application.
pub fn declaration(runner: &Runner<'_>, host: MemberIndex) -> (Statement, u32) {
    let Member { name, app, .. } = &runner.cluster[host];
    let name = name.clone();
    let settings = app.clone().expect("the host runs an application");
    (Statement::App { name, settings }, runner.history.app_on(host).map_or(0, |app| app.line))
}

/// Ends the applications, as a supervisor would: SIGTERM, and later SIGKILL.
pub fn stop_apps(runner: &mut Runner<'_>) -> Result<(), Stop> {
    let apps = runner.cluster.apps();
    let running = runner.cluster.select(|host| host.is_app() && host.is_up());
    for &host in &apps {
        let is_awake = runner.cluster.is_awake(host);
        let app = &mut runner.cluster[host];
        let is_unfinished = app.is_up() || app.restart == Restart::ByHeal;
        if app.on.is_some() && app.restart_delay().is_none() && is_unfinished {
            let why = format!(
                "was stopped before it had finished: add `expect {} exits code=0` to wait for it",
                app.name
            );
            runner.omissions.add(OmissionKind::IdleApp, &app.name, &why);
        }
        app.restart = Restart::ByScript;
        // A paused application cannot react to SIGTERM, and is only killed below. Either assignment
        // drops a restart that was waiting for the exit.
        if app.is_up() {
            app.process = if is_awake { Process::Stopping(None) } else { Process::Running };
        }
        if is_awake {
            runner.world.inject(Fault::Stop(host))?;
        }
    }
    let until = runner.world.now().after(GRACE);
    runner
        .pass_until(until, &mut |runner| !apps.iter().any(|host| runner.cluster.is_awake(*host)))?;
    for host in running {
        if runner.cluster[host].is_up() {
            runner.world.inject(Fault::Kill(host))?;
            runner.control().note_killed(host);
            let what = format!("kill {}", runner.cluster[host].name);
            runner.control().nemesis_event(vec![host], what);
            // Let the world report the end of the application's calls and held resources.
            runner.pass(Duration::from_millis(1))?;
        }
        // `Settled` records that the runner has ended the application. With `Down`, it would look
        // as if a fault had.
        if runner.cluster[host].process == Process::Down {
            runner.cluster[host].process = Process::Settled;
        }
    }
    Ok(())
}

/// Notes an omission for each application that has tested nothing.
pub fn note_idle_apps(runner: &mut Runner<'_>) {
    for host in runner.cluster.apps() {
        let app = runner.history.app_on(host).expect("it was declared");
        let member = &runner.cluster[host];
        let is_called = runner.cluster.store() == Some(host)
            || runner.history.apps.iter().any(|other| other.callees.contains(&host));
        // An application may serve or call other applications, and a sidecar may use only files.
        let has_other_work = is_called || !app.callees.is_empty() || member.on.is_some();
        let may_have_called =
            app.unread.is_some() || !app.clients.is_empty() || !app.claims.is_empty();
        if may_have_called || app.is_helper || (member.launch.is_some() && has_other_work) {
            continue;
        }
        let why = match runner.history.own_exits().rfind(|exit| exit.member == host) {
            // The scenario expected this exit.
            Some(exit) if exit.expected && member.restart_delay().is_none() => continue,
            _ if member.launch.is_none() => {
                format!("was never started: add `start {}`", member.name)
            }
            Some(exit) => format!("exited with code {} before it called a member", exit.code),
            None => "never called a member: check that its command uses `${endpoints}`".to_owned(),
        };
        let (statement, line) = declaration(runner, host);
        runner.omissions.add(OmissionKind::IdleApp, &statement, &format!("at line {line} {why}"));
    }
}
