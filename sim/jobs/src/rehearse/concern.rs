//! A problem that a step has found, with its remedy.

use detsim_deployment::{Problem, Remedy};
use detsim_outcomes::advice::Advice;
use detsim_record::Located;

/// One reason to change something, and that change.
#[derive(Clone, Debug)]
pub struct Concern {
    /// The reason, in sentences. It is empty if the step's run already shows the reason.
    pub why: Located,
    /// Whether the concern fails its step, even if the run passes. Otherwise it is at least a
    /// warning.
    pub is_fatal: bool,
    pub remedy: Remedy,
    /// How badly the quota is exceeded, if that is the concern.
    pub overflow: Option<Overflow>,
}

/// A database that outgrows its quota. Both sizes are in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Overflow {
    pub quota: f64,
    /// The size that the database would reach. It is infinite if nothing compacts.
    pub peak: f64,
}

impl Overflow {
    /// Whether the quota is full sooner under the same load, or is exceeded further.
    fn is_worse_than(self, old: Overflow) -> bool {
        self.quota < old.quota || self.peak / self.quota > old.peak / old.quota
    }
}

impl Concern {
    /// A concern that does not fail its step.
    pub fn warning(why: impl Into<Located>, remedy: Remedy) -> Concern {
        Concern { why: why.into(), is_fatal: false, remedy, overflow: None }
    }

    /// A warning whose remedy the operator applies by hand, because it changes no file.
    pub fn manual(why: impl Into<Located>, advice: Advice) -> Concern {
        Concern::warning(why, Remedy::new(advice, []))
    }

    /// Whether two versions of the files have the same concern. A reason that names a place begins
    /// with the setting that it is about. Its other words may change, for example with the release.
    pub fn is_like(&self, other: &Concern) -> bool {
        let subject = |it: &Concern| {
            it.why.text.split(' ').next().filter(|_| it.why.line > 0).map(str::to_owned)
        };
        self.remedy.advice == other.remedy.advice
            && subject(self).zip(subject(other)).is_none_or(|(own, others)| own == others)
    }

    /// Whether the old files, which have this concern, excuse a concern of the new ones.
    pub fn covers(&self, new: &Concern) -> bool {
        self.is_like(new)
            && new.overflow.zip(self.overflow).is_none_or(|(new, old)| !new.is_worse_than(old))
    }

    /// Makes this concern fail its step.
    pub fn fatal(self) -> Concern {
        Concern { is_fatal: true, ..self }
    }

    /// The concern about a problem that was found while the user's files were read.
    pub fn of(problem: &Problem) -> Concern {
        let why = problem.place.locate(&problem.what);
        Concern { is_fatal: problem.is_fatal, ..Concern::warning(why, problem.remedy.clone()) }
    }
}
