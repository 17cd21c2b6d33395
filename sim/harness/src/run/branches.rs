//! Branches: points in time at which a run is reseeded.

use std::cmp::Reverse;

use detsim_language::ast::Branch;
use detsim_record::Time;

use super::runner::Runner;
use crate::world::WorldEvent;

impl Runner<'_> {
    /// Schedules a branch.
    pub(super) fn branch_at(&mut self, branch: &Branch) {
        self.branches.push(branch.clone());
        self.branches.sort_by_key(|branch| Reverse(branch.at));
    }

    /// Advances the world's time, taking due branches transparently to the caller.
    pub(super) fn advance(&mut self, until: Time) -> WorldEvent {
        while let Some(branch) = self.branches.last() {
            let at = Time::ZERO.after(branch.at);
            if at > until {
                break;
            }
            if at > self.world.now() {
                let event = self.world.advance(at);
                if event != WorldEvent::Reached {
                    return event;
                }
            }
            let (number, kinds) = (branch.number, branch.kinds());
            self.streams.branch(number, &kinds);
            let simulation = self.world.simulation_mut().expect("`from` needs virtual time");
            simulation.branch(number, &kinds);
            self.branches.pop();
        }
        self.world.advance(until)
    }
}
