//! A problem that a step has found, with its remedy.

use detsim_deployment::{Problem, Remedy};
use detsim_record::Located;

#[derive(Clone, Debug)]
pub struct Concern {
    /// The reason, in sentences. It is empty if the step's run already shows the reason.
    pub why: Located,
    /// Whether the concern fails its step, even if the run passes. Otherwise it is at least a
    /// warning.
    pub is_fatal: bool,
    pub remedy: Remedy,
}

impl Concern {
    pub fn warning(why: impl Into<Located>, remedy: Remedy) -> Concern {
        Concern { why: why.into(), is_fatal: false, remedy }
    }

    /// A warning whose remedy the operator applies by hand, because it changes no file.
    pub fn manual(why: impl Into<Located>, action: impl Into<String>) -> Concern {
        Concern::warning(why, Remedy::new(action, []))
    }

    /// Makes this concern fail its step, if `is_fatal` is true.
    pub fn fatal_if(self, is_fatal: bool) -> Concern {
        Concern { is_fatal, ..self }
    }

    /// Makes this concern fail its step.
    pub fn fatal(self) -> Concern {
        self.fatal_if(true)
    }

    pub fn of(problem: &Problem) -> Concern {
        Concern::warning(problem.place.locate(&problem.what), problem.remedy.clone())
            .fatal_if(problem.is_fatal)
    }
}
