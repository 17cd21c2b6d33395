//! Enters the calls and claims of applications into the history.

use std::collections::{BTreeMap, BTreeSet};

use detsim_record::{App, Call, ClientId, MemberIndex, OpId, Outcome, TimedClaim, Watched};

use crate::run::runner::{Runner, Stop};
use crate::world::{AppEvent, CallId};

/// The calls of applications that are under way.
#[derive(Debug, Default)]
pub struct AppCalls {
    open: BTreeMap<CallId, OpId>,
    /// The clients that have no operation, by their host. A client is
    /// sequential, and is retired after an unknown outcome.
    idle: BTreeMap<Option<MemberIndex>, BTreeSet<ClientId>>,
}

impl Runner<'_> {
    /// The index in `History::apps` of the application on a host.
    pub(super) fn app_index(&mut self, host: Option<MemberIndex>) -> usize {
        let apps = &mut self.history.apps;
        apps.iter().position(|app| app.host == host).unwrap_or_else(|| {
            apps.push(App { host, ..App::default() });
            apps.len() - 1
        })
    }

    /// After an application's change of membership, `converge` must ask who the members are, and
    /// one that is removed may exit.
    fn note_reconfiguring(&mut self, call: &Call) {
        if let Call::MemberRemove { id } = call {
            for member in self.servers() {
                self.members[member].is_leaving |= self.world.status(member).identity == Some(*id);
            }
        }
        self.is_config_doubtful |= matches!(
            call,
            Call::MemberAdd { .. } | Call::MemberRemove { .. } | Call::MemberPromote { .. }
        );
    }

    /// A host starts a process, which knows nothing of what the last one was told.
    pub(in crate::run) fn retire_app_clients(&mut self, host: MemberIndex) {
        self.app_calls.idle.remove(&Some(host));
    }

    pub(in crate::run) fn app_event(
        &mut self,
        host: Option<MemberIndex>,
        event: AppEvent,
    ) -> Result<(), Stop> {
        if let AppEvent::Invoked(_, _, call) = &event {
            self.note_reconfiguring(call);
        }
        let (index, now) = (self.app_index(host), self.world.now());
        let (history, AppCalls { open, idle }) = (&mut self.history, &mut self.app_calls);
        let (app, idle) = (&mut history.apps[index], idle.entry(host).or_default());
        match event {
            AppEvent::Invoked(name, member, call) => {
                let client = idle.pop_first().unwrap_or_else(|| self.traffic.new_client());
                app.clients.insert(client);
                open.insert(name, history.invoke(client, member, call, now));
            }
            AppEvent::Completed(name, outcome) => {
                let op = open.remove(&name).expect("a call completes once");
                if !matches!(outcome, Outcome::Unknown(_)) {
                    idle.insert(history.operations[op.0 as usize].client);
                }
                self.kept.answered(&outcome);
                history.complete(op, outcome, now);
            }
            AppEvent::Watched(name, message) => {
                self.kept.watched(&message);
                history.watched.push(Watched { op: open[&name], at: now, message });
            }
            AppEvent::Unread(why) => _ = app.unread.get_or_insert(why),
            AppEvent::Dialed(callee) => _ = app.callees.insert(callee),
            AppEvent::Proxied(proxy) => _ = app.proxy.get_or_insert(proxy),
            AppEvent::Claimed(earliest, claim) => {
                app.claims.push(TimedClaim { earliest, latest: now, claim });
            }
            AppEvent::Misbehaved(how) => {
                let (statement, line) = self.declaration(host.expect("its output is read"));
                return Err(Stop::App(format!("line {line}: `{statement}` {how}")));
            }
        }
        Ok(())
    }
}
