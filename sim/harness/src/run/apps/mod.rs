//! Applications: their hosts, their exits, and their end. To faults, an application's host is like
//! that of a member which is in no cluster.

mod calls;

use std::time::Duration;

use detsim_language::ast::Statement;
use detsim_language::fault::Fault;
use detsim_language::value::Settings;
use detsim_record::{MemberIndex, MemberName, PerMember, ProcessExit};

pub use self::calls::AppCalls;
use super::member::{Member, Role, launch};
use super::runner::{Runner, Stop};

/// How long an application may take to handle SIGTERM when clients end.
const GRACE: Duration = Duration::from_secs(5);

/// How long after its exit an application is started again, if it is.
fn restart(host: &Member) -> Option<Duration> {
    host.app.as_ref()?.duration("restart")
}

impl Runner<'_> {
    /// Makes the host of an application, whose program must exist.
    pub(super) fn add_app(&mut self, name: &str, settings: &Settings) -> Result<(), Stop> {
        let host = self.world.add_app(&MemberName(name.to_owned()))?;
        let app = Some(settings.clone());
        self.note_host(host, Member { app, ..Member::new(name, Vec::new(), Role::Outside) });
        let index = self.app_index(Some(host));
        self.history.apps[index].line = self.line;
        if self.world.simulation().is_none() {
            // Only a simulation sees connections between applications, so the command must tell.
            let (command, mut callees) = (settings.text("cmd").unwrap_or_default(), self.apps());
            let is_named =
                |it: MemberIndex| command.contains(&format!("${{{}.", self.members[it].name));
            callees.retain(|it| *it != host && is_named(*it));
            self.history.apps[index].callees.extend(callees);
        }
        Ok(self.world.check_flags(&launch(&*self.world, &self.members, host, &[], false))?)
    }

    /// The hosts of applications.
    pub(super) fn apps(&self) -> Vec<MemberIndex> {
        self.members.indices().filter(|host| self.members[*host].is_app()).collect()
    }

    /// The hosts of members, also of those that are in no cluster.
    pub(super) fn servers(&self) -> Vec<MemberIndex> {
        self.members.indices().filter(|host| !self.members[*host].is_app()).collect()
    }

    /// An application's statement and its line, for messages.
    fn declaration(&self, host: MemberIndex) -> (Statement, u32) {
        let Member { name, app, .. } = &self.members[host];
        let (name, settings) = (name.clone(), app.clone().unwrap_or_default());
        (Statement::App { name, settings }, self.history.app_on(host).map_or(0, |app| app.line))
    }

    /// Handles an exit other than an orderly stop. An application with `restart=` is expected to
    /// exit by itself, and is started again.
    pub(super) fn app_exited(&mut self, exit: &mut ProcessExit) {
        let member = &mut self.members[exit.member];
        if !exit.requested {
            let restart = restart(member);
            (member.is_downed, exit.expected) = (restart.is_some(), restart.is_some());
            self.returning.extend(restart.map(|delay| (exit.at.after(delay), exit.member)));
        }
    }

    /// Ends the applications, as a supervisor would: SIGTERM, and later SIGKILL.
    pub(super) fn stop_apps(&mut self) -> Result<(), Stop> {
        let apps = self.apps();
        for &host in &apps {
            let is_awake = self.is_awake(host);
            let app = &mut self.members[host];
            app.is_ended |= app.is_up;
            (app.is_downed, app.restart, app.is_stopping) = (false, None, is_awake);
            if is_awake {
                self.world.inject(Fault::Stop(host))?;
            }
        }
        let until = self.world.now().after(GRACE);
        self.pass_until(until, &mut |runner| !apps.iter().any(|host| runner.is_awake(*host)))?;
        for host in apps {
            if self.members[host].is_up {
                self.world.inject(Fault::Kill(host))?;
                self.went_down(host);
                self.nemesis_event(vec![host], format!("kill {}", self.members[host].name));
                // Its calls and its claims end with it.
                self.pass(Duration::from_millis(1))?;
            }
        }
        Ok(())
    }

    /// Remarks on the applications that have tested nothing, or keep checkers from it.
    pub(super) fn note_idle_apps(&mut self) {
        for host in self.apps() {
            let app = self.history.app_on(host).expect("it was declared");
            let member = &self.members[host];
            let why = match self.history.own_exits().rfind(|exit| exit.member == host) {
                _ if let Some(why) = &app.unread => {
                    format!("has calls that cannot be read, so much is not checked: {why}")
                }
                _ if let Some(proxy) = app.proxy => {
                    let proxy = &self.members[proxy].name;
                    format!("calls etcd through {proxy}, whose answers are not checked")
                }
                _ if !app.callees.is_empty() && member.launch.is_some() => continue,
                _ if !app.clients.is_empty() || !app.claims.is_empty() => continue,
                // The scenario has asked what became of it.
                Some(exit) if exit.expected && restart(member).is_none() => continue,
                _ if member.launch.is_none() => {
                    format!("was never started: `start {}`", member.name)
                }
                Some(exit) => format!("exited with code {} before it called a member", exit.code),
                None => "never called a member: does it use `${endpoints}`?".to_owned(),
            };
            let (statement, line) = self.declaration(host);
            self.omissions.leave_out(&statement, &format!("at line {line} {why}"));
        }
    }
}
