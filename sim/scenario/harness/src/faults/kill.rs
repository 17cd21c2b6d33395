//! Process kills: SIGKILL. Writes that have reached the operating system survive.

use detsim_language::ast::{Action, Targets};
use detsim_language::fault::Fault;

use super::Kind;
use super::injection::{Injection, is_named};
use super::nemesis::{Aim, Nemesis};

/// The reason for the user if a fault needs a running process and finds none.
pub const NONE_RAN: &str = "none of these members was running";

pub const KIND: Kind = Kind { nemeses: &[KILL], ..Kind::DEFAULT };

const KILL: Nemesis = Nemesis::new("kill", "processes are killed, and started again after a while")
    .draws(Aim::Members, |strike| strike.between(Action::Kill(strike.targets()), strike.start()));

/// Implements the statement `kill TARGETS`.
pub fn kill(targets: &mut Targets) -> Injection<'_> {
    // The runner already rejects a named member that is down, unless it has exited after its
    // removal. So a statement with names misses only in that case, which is no error.
    let may_miss = is_named(targets);
    let injection = Injection::on_members(targets, |control, member| {
        let is_up = control.cluster[member].is_up();
        if is_up {
            control.world.inject(Fault::Kill(member))?;
            control.note_killed(member);
        }
        Ok(is_up)
    });
    Injection { may_miss, why_missed: NONE_RAN, ..injection.called("kill") }
}
