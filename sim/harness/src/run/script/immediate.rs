//! Actions that a script performs as statements, and not on a schedule: it waits for them, and says
//! when they act on nobody.

use detsim_language::ast::{Action, Statement};
use detsim_language::fault::DiskFault;
use detsim_record::PerMember;

use super::omissions::why_idle;
use crate::run::faults::actions::{Source, is_named};
use crate::run::faults::active_faults::ActiveFault;
use crate::run::runner::{Runner, Stop};

impl Runner<'_> {
    /// Performs the action of a statement, and waits for the exits that it needs. Acting on nobody
    /// is an error for a fault. A repair gets a remark: the seed may have spared it the need.
    pub(in crate::run) fn act_now(&mut self, action: &Action) -> Result<(), Stop> {
        if let Some(why) = self.nothing_to_repair(action) {
            self.omissions.leave_out(action, &format!("did nothing: {why}"));
        }
        let Some(done) = self.act(action, Source::Statement)? else {
            let is_excused = match action {
                Action::Start(_) | Action::Resume(_) | Action::KillAt(_, None) => true,
                // `each` lets a name pass only if the member was removed and has exited.
                Action::Stop(targets) | Action::Kill(targets) => is_named(targets),
                _ => false,
            };
            if !is_excused {
                return Err(Stop::Impossible(format!("it cannot be done: {}", why_idle(action))));
            }
            self.omissions.did_nothing(&Statement::Do(action.clone()));
            return Ok(());
        };
        if matches!(done, Action::Stop(_) | Action::Start(_) | Action::Restart(_)) {
            let members = self.concerned(&done);
            self.await_stopped(&members)?;
        }
        self.plan.push(Statement::Do(done));
        Ok(())
    }

    /// Why a repair that is always possible changes nothing, if so.
    fn nothing_to_repair(&self, action: &Action) -> Option<&'static str> {
        let lacks =
            |predicate| !self.members.indices().any(|it| self.active_faults.has_any(it, predicate));
        let is_cut = |it| matches!(it, ActiveFault::Cut(_));
        match action {
            Action::Heal(None) if !self.faults.any => Some("no fault was injected"),
            Action::Heal(Some(_)) if self.active_faults.links(is_cut).next().is_none() => {
                Some("no link was cut")
            }
            Action::Disk(_, DiskFault::Recover) if lacks(ActiveFault::ends_with_recovery) => {
                Some("no disk had a fault")
            }
            _ => None,
        }
    }
}
