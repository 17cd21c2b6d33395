//! Which operations of unknown outcome are worth placing: those that write what somebody has still
//! to find. All others can be left out of every order.

use super::position::{Candidate, Position};
use super::states::{CellEffect, Machine, Precondition, Step};
use super::values::{LOST, Value};

/// What is known of them from the beginning.
pub(super) struct Unknown {
    /// They themselves, by the value that they write.
    givers: Vec<Vec<u32>>,
    /// Whether one of them may lead from a value to another one.
    is_passed: Vec<bool>,
    /// Whether there is an operation that did not find a value.
    has_unequal: bool,
    /// For each version that was told, whether a required operation says that it made it.
    is_made: Vec<bool>,
    /// Whether all operations have one step, on a register: then one of unknown outcome is of no
    /// use but right before the one that wants what it writes.
    is_plain: bool,
}

impl Unknown {
    /// Of a history.
    pub fn of(machine: &Machine) -> Unknown {
        let Machine { required, optional, values, .. } = machine;
        let count = values.count();
        let (mut givers, mut is_passed) = (vec![Vec::new(); count], vec![false; count]);
        let is_plain = |steps: &Vec<Step<Value>>| {
            steps.len() == 1 && !matches!(steps[0].does, CellEffect::Append(_) | CellEffect::Next)
        };
        let mut all =
            required.iter().map(|it| &it.steps).chain(optional.iter().map(|it| &it.steps));
        let is_plain = all.all(is_plain);
        for (alike, steps) in (0..).zip(optional.iter().map(|alike| &alike.steps)) {
            for step in steps {
                if let Precondition::Is(value) = step.meets {
                    is_passed[value.0 as usize] = true;
                }
                if let (CellEffect::Set(value), true) = (step.does, is_plain) {
                    givers[value.0 as usize].push(alike);
                }
            }
        }
        let (mut is_made, mut has_unequal) = (vec![false; count], false);
        for step in required.iter().flat_map(|item| &item.steps) {
            has_unequal |= matches!(step.meets, Precondition::Not(_));
            if let (Precondition::Is(version), CellEffect::Next) = (step.meets, step.does) {
                is_made[values.next(version).0 as usize] = true;
            }
        }
        Unknown { givers, is_passed, has_unequal, is_made, is_plain }
    }

    /// Those that can help here, where `callable` are the required operations that can come next
    /// and `until` is when one of them must.
    pub fn helpers(&self, at: &mut Position<'_>, callable: &[u32], until: u64) -> Vec<Candidate> {
        if at.used.is_empty() {
            return Vec::new();
        }
        if self.is_plain {
            return self.plain_helpers(at, callable, until);
        }
        let all = 0..at.used.len() as u32;
        let open: Vec<u32> = all.filter(|alike| is_open(at, *alike, until)).collect();
        let open = open.into_iter().map(Candidate::Optional);
        open.filter(|what| at.fits(*what) && self.is_wanted(at, *what)).collect()
    }

    /// Whether somebody has still to find what an operation leaves behind. A version that was told
    /// is wanted where nobody says that he made it.
    fn is_wanted(&self, at: &mut Position<'_>, what: Candidate) -> bool {
        let steps = at.steps(what).to_vec();
        let version = steps.iter().find(|step| step.does == CellEffect::Next);
        match version.map(|step| at.after(step)) {
            Some(version) if version != LOST => !self.is_made[version.0 as usize],
            _ => steps.iter().any(|step| {
                let after = at.after(step);
                after != at.cells[step.cell] && self.is_sought(at, after)
            }),
        }
    }

    /// Whether an operation can still help anybody: that there is one less of those that cannot is
    /// no loss.
    pub fn is_useful(&self, at: &Position<'_>, alike: u32) -> bool {
        at.steps(Candidate::Optional(alike)).iter().any(|step| match step.does {
            CellEffect::Set(value) => self.is_sought(at, value),
            _ => true,
        })
    }

    /// Whether somebody has still to find a value, or what can become of it.
    fn is_sought(&self, at: &Position<'_>, value: Value) -> bool {
        let is_sought = |it: u32| at.wanted[it as usize] > 0 || self.is_passed[it as usize];
        self.has_unequal || at.machine.values.reach(value).any(is_sought)
    }

    /// On a register alone, what helps is a write of a value that an operation wants which could go
    /// next; or a swap that leads there, or to another such swap. Of several ways to one value a
    /// swap is taken, for a write serves wherever a swap does.
    fn plain_helpers(&self, at: &Position<'_>, callable: &[u32], until: u64) -> Vec<Candidate> {
        let wanting = callable.iter().map(|item| at.steps(Candidate::Required(*item))[0]);
        let mut wanted: Vec<Step<Value>> = wanting.filter(|step| !at.meets(step)).collect();
        let mut helpers: Vec<(Value, bool, u32)> = Vec::new();
        let mut done = 0;
        while let Some(&Step { cell, meets, .. }) = wanted.get(done) {
            done += 1;
            let values = match meets {
                Precondition::Is(value) => value.0..value.0 + 1,
                _ => 0..self.givers.len() as u32,
            };
            let helps = |value: &Value| match meets {
                Precondition::Not(unwanted) => *value != unwanted,
                _ => *value != LOST,
            };
            for value in values.map(Value).filter(helps) {
                for &alike in &self.givers[value.0 as usize] {
                    let step = at.steps(Candidate::Optional(alike))[0];
                    if step.cell != cell || !is_open(at, alike, until) {
                        continue;
                    }
                    if at.meets(&step) {
                        helpers.push((value, step.meets == Precondition::Any, alike));
                    } else if !wanted.contains(&step) {
                        wanted.push(step);
                    }
                }
            }
        }
        helpers.sort_unstable();
        helpers.dedup_by_key(|(value, ..)| *value);
        helpers.into_iter().map(|(.., alike)| Candidate::Optional(alike)).collect()
    }
}

/// Whether one of those that are alike is left that was invoked by then.
fn is_open(at: &Position<'_>, alike: u32, until: u64) -> bool {
    let members = &at.machine.optional[alike as usize].members;
    members.get(at.used[alike as usize] as usize).is_some_and(|(invoked, _)| *invoked <= until)
}
