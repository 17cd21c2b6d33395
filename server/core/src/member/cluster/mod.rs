//! The membership part: it checks changes of membership, tracks peers, publishes this member's
//! attributes, and manages the cluster's version. The list of members is replicated state, and is
//! in `crate::membership`.

pub mod dial;
pub(super) mod downgrade;
pub(super) mod peer_table;
pub(super) mod promotions;
pub(super) mod publish;
pub(super) mod reconfigure;
pub(super) mod storage_version;
pub(super) mod versions;

use self::downgrade::DowngradeMonitor;
use self::peer_table::PeerTable;
use self::promotions::Promotions;
use self::publish::Publish;
use self::storage_version::StorageVersion;
use self::versions::VersionMonitor;
use super::io::{Outputs, PeerResult};
use super::part::{Action, Facts};
use crate::id::CallId;
use crate::membership::Membership;

/// The state of the membership part.
#[derive(Debug, Default)]
pub(super) struct Cluster {
    pub peers: PeerTable,
    pub publish: Publish,
    pub promotions: Promotions,
    pub versions: VersionMonitor,
    pub downgrades: DowngradeMonitor,
    pub storage: StorageVersion,
}

impl Cluster {
    /// Handles the result of a call to a peer, if this part made the call.
    pub fn answered(
        &mut self,
        call: CallId,
        result: &PeerResult,
        facts: &Facts,
        membership: &Membership,
        out: &mut Outputs,
    ) -> Option<Action> {
        self.promotions
            .answered(call, result, facts)
            .or_else(|| self.versions.answered(call, result, facts, membership))
            .or_else(|| self.downgrades.answered(call, result, facts, membership, out))
    }
}
