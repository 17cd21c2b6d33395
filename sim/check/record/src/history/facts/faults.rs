//! When each fault was active, and what it did.

use crate::{Effect, Fault, FaultEvent, FaultKind, NemesisEvent, Time};

/// The faults of a run, each list ordered by their beginnings.
#[derive(Clone, Debug, Default)]
pub struct Faults {
    /// The faults that have a duration.
    pub lasting: Vec<LastingFault>,
    /// The instantaneous faults, such as a reset of connections.
    pub instant: Vec<InstantFault>,
    /// When a fault ended for only some of its members or links.
    pub(super) narrowed: Vec<Time>,
}

/// A fault with a duration.
#[derive(Clone, Debug)]
pub struct LastingFault {
    /// The fault, with all the members and links that it began on.
    pub fault: Fault,
    /// When it began.
    pub from: Time,
    /// When the fault ended on all its members and links; `Time::NEVER` if it did not.
    pub to: Time,
    /// When its after-effects ended; never before `to`.
    pub felt_until: Time,
    /// The counts of the fault's effects; empty until it has ended.
    pub effect: Effect,
    /// Whether the nemesis event that ended the fault also ended a process or killed a tool, on any
    /// host. That happens when a crash point is hit, for example.
    pub ended_in_crash: bool,
}

/// A fault without a duration.
#[derive(Clone, Debug)]
pub struct InstantFault {
    /// The fault.
    pub fault: Fault,
    /// When it happened.
    pub at: Time,
}

impl LastingFault {
    /// Whether it had begun and not ended at this time.
    pub fn is_active(&self, at: Time) -> bool {
        (self.from..self.to).contains(&at)
    }
}

impl Faults {
    /// Whether any member's files were damaged up to this time. Correct members may then have
    /// different data.
    pub fn has_damaged(&self, by: Time) -> bool {
        self.all().any(|(at, fault)| fault.kind.is_damage() && at <= by)
    }

    /// The lasting faults of a kind.
    pub fn of_kind(&self, kind: FaultKind) -> impl Iterator<Item = &LastingFault> {
        self.lasting.iter().filter(move |lasting| lasting.fault.kind == kind)
    }

    /// All faults with their beginnings, the lasting ones first.
    pub fn all(&self) -> impl Iterator<Item = (Time, &Fault)> {
        let lasting = self.lasting.iter().map(|lasting| (lasting.from, &lasting.fault));
        lasting.chain(self.instant.iter().map(|instant| (instant.at, &instant.fault)))
    }

    /// Takes in one of the `fault_events` of `event`. Events must come in the order of time. The
    /// end of a fault whose beginning was not recorded is ignored.
    pub(super) fn follow(&mut self, event: &NemesisEvent, change: &FaultEvent) {
        let at = event.at;
        match change {
            FaultEvent::Begins(fault) => self.lasting.push(LastingFault {
                fault: fault.clone(),
                from: at,
                to: Time::NEVER,
                felt_until: Time::NEVER,
                effect: Effect::new(),
                ended_in_crash: false,
            }),
            FaultEvent::Narrows(_) => self.narrowed.push(at),
            FaultEvent::Ends { fault: id, felt_until, effect } => {
                let ended = self.lasting.iter_mut().rfind(|lasting| lasting.fault.id == *id);
                let Some(ended) = ended else { return };
                ended.to = at;
                ended.felt_until = felt_until.unwrap_or(at).max(at);
                ended.effect.clone_from(effect);
                ended.ended_in_crash = event
                    .fault_events
                    .iter()
                    .any(|other| matches!(other, FaultEvent::Ended(_) | FaultEvent::ToolKilled(_)));
            }
            FaultEvent::Happens { fault, .. } => {
                self.instant.push(InstantFault { fault: fault.clone(), at });
            }
            // The other events change a process or its data, which `Processes::follow` records.
            _ => {}
        }
    }
}
