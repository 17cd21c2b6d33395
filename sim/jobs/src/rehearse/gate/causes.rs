//! Decides whether a failure is new, and undoes parts of the change until the failure is gone.

use detsim_reports::rehearsal::Effect;

use super::parts::Applied;
use super::statistics::{Finding, Rates, SAMPLES, TRIALS};
use super::symptoms::{Symptom, Trials};

/// The parts of a change without which some failures are gone.
pub struct Cause {
    pub parts: Applied,
    /// Whether there was time to try without each of them.
    pub is_narrowed: bool,
    pub effects: Vec<Effect>,
}

/// What has become of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Explained {
    /// It belongs to the cause with this index.
    By(usize),
    /// It is not shown to be new.
    Not(Finding),
    /// The budget has ended first, or the failure cannot be tried with the old files.
    Unknown,
}

/// How much is to be found out about a change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Sought {
    /// The lines that cause each failure.
    Lines,
    /// Only whether it causes any failure.
    Harm,
}

/// The search for the causes of all failures of one change.
pub struct Causes<'a> {
    pub trials: Trials<'a>,
    pub found: Vec<Cause>,
    pub sought: Sought,
}

/// What some seeds have shown about both versions.
struct Compared {
    /// `None` if more seeds are needed.
    finding: Option<Finding>,
    rates: Rates,
}

impl Causes<'_> {
    /// Adds a failure of the new files to the cause that it has, if the change is to blame.
    pub fn explain(&mut self, symptom: &Symptom<'_>, effect: Effect) -> Explained {
        let explained = self.explain_exactly(symptom, effect.clone());
        // The wider symptom comes second, so that a crash of the old files hides no new one.
        if let Explained::Not(Finding::Rare | Finding::Suspicious) = explained
            && let Some(wider) = symptom.widened()
            && let traced @ Explained::By(_) = self.explain_exactly(&wider, effect)
        {
            return traced;
        }
        explained
    }

    fn explain_exactly(&mut self, symptom: &Symptom<'_>, mut effect: Effect) -> Explained {
        let index = if let Some(index) = self.obvious(symptom) {
            index
        } else {
            let Some(Compared { finding, rates }) = self.compare(symptom, u64::MAX) else {
                return Explained::Unknown;
            };
            match finding.expect("the last sample decides") {
                Finding::New => {}
                other => return Explained::Not(other),
            }
            effect.rates = symptom.has_seeds().then_some([rates.new, rates.old, rates.seeds]);
            self.known(symptom, rates).unwrap_or_else(|| self.narrow(symptom, rates))
        };
        self.found[index].effects.push(effect);
        Explained::By(index)
    }

    /// Whether this number of seeds leaves it open whether the change is to blame for a failure.
    pub fn needs_more(&self, symptom: &Symptom<'_>, seeds: u64) -> bool {
        self.obvious(symptom).is_none()
            && self.compare(symptom, seeds).is_some_and(|it| it.finding.is_none())
    }

    /// The known cause of a failure that always occurs. Those are common, and need fewer runs.
    fn obvious(&self, symptom: &Symptom<'_>) -> Option<usize> {
        const CERTAIN: Rates = Rates { old: 0, new: 4, seeds: 4 };
        self.found.first()?;
        let count = self.trials.failing(&self.trials.versions.all(), symptom, 2)?;
        (count.failed == 2).then(|| self.known(symptom, CERTAIN))?
    }

    /// Compares both versions with at most this many seeds. `None` if that is not possible.
    fn compare(&self, symptom: &Symptom<'_>, seeds_max: u64) -> Option<Compared> {
        let mut compared = None;
        for seeds in SAMPLES.into_iter().filter(|seeds| *seeds <= seeds_max) {
            let new = self.trials.failing(&self.trials.versions.all(), symptom, seeds)?;
            let old = self.trials.failing(&Applied::new(), symptom, seeds)?;
            let rates = Rates { old: old.failed, new: new.failed, seeds };
            let finding = match symptom.has_seeds() || rates.new > 0 {
                true => rates.finding_despite(new.undecided),
                false if new.undecided == 0 => Some(Finding::Old),
                false => return None,
            };
            compared = Some(Compared { finding, rates });
            if finding.is_some() {
                break;
            }
        }
        compared
    }

    /// Whether the failure is gone if these parts are undone. `None` if time has run out.
    fn is_fixed(&self, undone: &Applied, symptom: &Symptom<'_>, rates: Rates) -> Option<bool> {
        let applied = &self.trials.versions.all() - undone;
        for seeds in TRIALS {
            let count = self.trials.failing(&applied, symptom, seeds)?;
            if let Some(is_fixed) = rates.is_like_old(count.failed + count.undecided, seeds) {
                return Some(is_fixed);
            }
        }
        unreachable!("the last trial decides")
    }

    fn known(&self, symptom: &Symptom<'_>, rates: Rates) -> Option<usize> {
        let explains = |cause: &Cause| self.is_fixed(&cause.parts, symptom, rates) == Some(true);
        self.found.iter().position(explains)
    }

    /// Adds a cause, and returns its index. Hunks are tried before lines, because half of a hunk
    /// often makes no sense.
    fn narrow(&mut self, symptom: &Symptom<'_>, rates: Rates) -> usize {
        let versions = self.trials.versions;
        let mut is_fixed = |undone: &Applied| {
            (self.sought == Sought::Lines).then(|| self.is_fixed(undone, symptom, rates))?
        };
        let mut hunks = versions.parts.hunks();
        hunks.extend(versions.upgrade().map(|part| Applied::from([part])));
        let (wide, _) = fewest(hunks, &mut is_fixed);
        let lines = wide.into_iter().map(|part| Applied::from([part])).collect();
        let (parts, is_narrowed) = fewest(lines, &mut is_fixed);
        self.found.push(Cause { parts, is_narrowed, effects: Vec::new() });
        self.found.len() - 1
    }
}

/// Some groups that `suffice` together, of which none can be left out. All groups together must
/// suffice. If `suffice` gives no answer, the result still suffices, and the flag is false.
fn fewest(
    mut rest: Vec<Applied>,
    suffice: &mut impl FnMut(&Applied) -> Option<bool>,
) -> (Applied, bool) {
    let union = |groups: &[&[Applied]]| groups.concat().into_iter().flatten().collect::<Applied>();
    let mut needed: Vec<Applied> = Vec::new();
    while !rest.is_empty() {
        // The shortest beginning of `rest` that suffices ends with a group that is needed.
        let (mut low, mut high) = (usize::from(needed.is_empty()), rest.len());
        while low < high {
            let middle = if low == 0 { 0 } else { low.midpoint(high) };
            match suffice(&union(&[&needed, &rest[..middle]])) {
                Some(true) => high = middle,
                Some(false) => low = middle + 1,
                None => return (union(&[&needed, &rest[..high]]), false),
            }
        }
        rest.truncate(high);
        needed.extend(rest.pop());
    }
    // A later group may have made an earlier one unnecessary.
    for index in (0..needed.len().saturating_sub(1)).rev() {
        match suffice(&union(&[&needed[..index], &needed[index + 1..]])) {
            Some(true) => _ = needed.remove(index),
            Some(false) => {}
            None => return (union(&[&needed]), false),
        }
    }
    (union(&[&needed]), true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_finds_every_needed_part_and_no_other() {
        let singles = || Vec::from_iter((0..40).map(|part| Applied::from([part])));
        for guilty in [&[0][..], &[39], &[3, 17, 31]].map(|it| Applied::from_iter(it.to_vec())) {
            let mut tries = 0;
            let found = fewest(singles(), &mut |undone| {
                tries += 1;
                Some(undone.is_superset(&guilty))
            });
            assert!(tries <= 8 * guilty.len(), "{tries}");
            assert_eq!(found, (guilty, true));
        }
        let (unfinished, is_narrowed) = fewest(singles(), &mut |_| None);
        assert_eq!((unfinished.len(), is_narrowed), (40, false));
    }
}
