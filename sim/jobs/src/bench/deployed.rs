//! Takes the members and the flags of a benchmark from deployment files.

use detsim_settings::Timing;

use crate::engine::Usage;
use crate::engine::library::cluster;

/// The cluster of some deployment files, as the lines of a scenario.
#[derive(Clone, Debug, PartialEq)]
pub struct Deployed {
    /// The name of the files.
    pub(super) name: String,
    pub(super) members: Vec<String>,
    /// The comments that select the world and the release, and say what detsim has assumed.
    pub(super) header: Vec<String>,
    pub(super) declarations: Vec<String>,
    pub(super) start: Vec<String>,
    /// The first member's heartbeat interval and election timeout.
    pub(super) timing: Timing,
    /// Whether a member has a configuration file, with which etcd ignores all flags.
    has_file: bool,
}

impl Deployed {
    /// Reads the files that `names` has. `None` if there are none, or if one is a scenario.
    ///
    /// # Errors
    ///
    /// If the files cannot be read.
    pub fn read(names: &[String]) -> Result<Option<Deployed>, Usage> {
        if names.is_empty() || !names.iter().all(|name| cluster::is_deployment(name)) {
            return Ok(None);
        }
        let (name, deployment) = cluster::read_named(&names.join(","))?;
        Ok(Some(Deployed {
            name,
            members: deployment.names(),
            header: cluster::header_with_caveats(&deployment),
            declarations: cluster::declarations(&deployment),
            start: deployment.first_start(deployment.patience()),
            timing: deployment.members[0].config().timing,
            has_file: deployment.members.iter().any(|member| member.file_path().is_some()),
        }))
    }

    /// Fails if the members would ignore the flags that an `option` of the benchmark gives them.
    pub(super) fn require_flags(&self, option: &str) -> Result<(), Usage> {
        let why =
            "etcd ignores flags beside a configuration file; change a copy of that file instead";
        if self.has_file { Err(Usage(format!("{option}: {why}"))) } else { Ok(()) }
    }
}
