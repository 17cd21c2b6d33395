//! Takes the members and the flags of a benchmark from deployment files.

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
        }))
    }
}
