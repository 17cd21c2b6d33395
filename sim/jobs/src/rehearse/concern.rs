//! A reason to change something, which a step has found.

use detsim_deployment::{Problem, Remedy};

#[derive(Clone, Debug)]
pub struct Concern {
    /// The reason, in sentences. It is empty if the step's run says it all.
    pub why: String,
    /// It fails its step, whatever the run shows. Otherwise it is at least a warning.
    pub is_fatal: bool,
    pub remedy: Remedy,
}

impl Concern {
    pub fn warning(why: impl Into<String>, remedy: Remedy) -> Concern {
        Concern { why: why.into(), is_fatal: false, remedy }
    }

    pub fn of(problem: &Problem) -> Concern {
        Concern {
            why: problem.to_string(),
            is_fatal: problem.is_fatal,
            remedy: problem.remedy.clone(),
        }
    }
}
