//! What the user should know about a run, even if it passes. `detsim_reports` has the sentence for
//! each remark.

use serde::{Deserialize, Serialize};

use crate::{Omission, RuleId};

/// Something that the user should know about a run.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "the sentences say what each field means")]
pub enum Remark {
    /// A rule was violated, but the scenario only warns of it.
    Warning { rule: RuleId, explanation: String },
    /// The run has tested less than its scenario says.
    Omission(Omission),
    /// The run failed, and ended before its last statement.
    CutShort { why: String },
    /// The run has tested nothing.
    Untested(Untested),
    /// Responses were not checked, for a cause that the user has accepted.
    Accepted { cause: String, what: String },
    /// A member was slow to stop, because it waited for this work.
    SlowStop { member: String, seconds: u64, work: String },
    /// A benchmark has measured a workload that has no rate.
    Unpaced { workload: String },
    /// Requests to an external cluster have failed, and no recorded fault explains that.
    UnexplainedErrors { count: usize, operation: String, error: String },
    /// Watches of an external cluster were silent, and no recorded fault explains that.
    SilentWatches { count: usize, example: String },
    /// An application has exited after SIGTERM.
    AppStopped { code: i32 },
    /// An application has exited while it started during a fault.
    AppRestarted,
    /// An application that failed later had coped with these refusals of the sandbox.
    AppCoped { app: String, refusals: Vec<String> },
    /// The command line has replaced the world or the servers that the scenario's file names.
    OtherWorld { asked: WorldAndServers, used: WorldAndServers },
    /// The applications' files are not those that were recorded.
    OtherFiles { recorded: String, used: String },
    /// A known bug occurs with a patch, and with none of this many seeds without it.
    BlamedOnPatch { defect: String, base_seeds: u64 },
    /// Stands for this many remarks that a list leaves out.
    More { count: usize },
    /// A remark that has only words, from a user's own checker or a file of format 1 or 2.
    #[serde(untagged)]
    Text(String),
}

/// Why a run has tested nothing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Untested {
    /// It has no request and no expectation.
    Empty,
    /// No request of its workloads succeeded.
    NoSuccess,
    /// The checker with this name, which the scenario asks for, had nothing to check.
    IdleChecker(String),
    /// The application with this name got no answer from etcd.
    NoAnswerFromEtcd(String),
    /// The application with this name had no successful request to Kubernetes' API server.
    NoAnswerFromApiServer(String),
}

/// A world, with the releases of its real servers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WorldAndServers {
    /// The world's name.
    pub world: String,
    /// The releases, such as `etcd 3.6`.
    pub servers: Vec<String>,
}
