//! Validates a joining member against the existing cluster: matches listed members to existing
//! ones, and checks version compatibility. Source: contract-cluster.md, section 2.5.

use super::resolve::{Comparison, Progress};
use crate::id::{ClusterId, MemberId};
use crate::membership::{MemberInfo, describe};
use crate::report::LogLine;
use crate::time::Monotonic;
use crate::version::Version;

/// The running cluster, as one of its members has reported it.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Existing {
    pub cluster: ClusterId,
    /// Ascending by id.
    pub members: Vec<MemberInfo>,
}

impl Existing {
    /// Formats the cluster as Go prints the struct.
    fn describe(&self) -> String {
        let members: Vec<String> =
            self.members.iter().map(|member| format!("&{}", describe(member))).collect();
        let cluster = self.cluster;
        let members = members.join(" ");
        format!("{{ClusterID:{cluster} Members:[{members}] RemovedMemberIDs:[]}}")
    }

    fn invalid(&self, why: &str) -> String {
        format!("error validating peerURLs {}: {why}", self.describe())
    }
}

/// Gives the listed members the IDs of the existing ones with the same URLs.
#[derive(Clone, Debug)]
pub(super) struct Matching {
    pub existing: Existing,
    /// The members in `--initial-cluster`, ascending by computed ID. Each gets the ID of the
    /// existing member that it matches.
    pub listed: Vec<MemberInfo>,
    /// The index of the existing member to compare next.
    existing_at: usize,
    /// The index of the listed member to compare it with.
    listed_at: usize,
    /// The comparison of the current pair's URLs, while it waits for a host name to be resolved.
    pub comparison: Option<Comparison>,
    /// All comparisons share one deadline.
    until: Monotonic,
    last_error: String,
}

impl Matching {
    pub fn new(existing: Existing, listed: Vec<MemberInfo>, until: Monotonic) -> Matching {
        Matching {
            existing,
            listed,
            existing_at: 0,
            listed_at: 0,
            comparison: None,
            until,
            last_error: String::new(),
        }
    }

    /// Compares until all members match, one has no match, or a host name has to be waited for.
    pub fn advance(&mut self, now: Monotonic, lines: &mut Vec<LogLine>) -> Progress {
        if self.existing.members.len() != self.listed.len() {
            return Progress::Different(self.existing.invalid("member count is unequal"));
        }
        while let Some(existing) = self.existing.members.get(self.existing_at) {
            let Some(listed) = self.listed.get_mut(self.listed_at) else {
                let why = format!(
                    "PeerURLs: no match found for existing member ({}, [{}]), \
                     last resolver error ({})",
                    existing.id,
                    existing.peer_urls.join(" "),
                    self.last_error
                );
                return Progress::Different(self.existing.invalid(&why));
            };
            let begin = || Comparison::new(&existing.peer_urls, &listed.peer_urls, self.until);
            match self.comparison.get_or_insert_with(begin).advance(now, lines) {
                Progress::Equal => {
                    listed.id = existing.id;
                    self.existing_at += 1;
                    self.listed_at = 0;
                }
                Progress::Different(cause) => {
                    self.last_error = cause;
                    self.listed_at += 1;
                }
                pending @ (Progress::Resolve(_) | Progress::Waiting) => return pending,
            }
            self.comparison = None;
        }
        Progress::Equal
    }
}

/// The cluster version that one member reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PeerVersion {
    pub member: MemberId,
    pub cluster_version: String,
}

/// Whether a member of version `local` may join: no reported version is outside the allowed range,
/// and at least one is inside. During a downgrade only the next minor version is allowed.
pub(super) fn is_compatible(
    versions: &[PeerVersion],
    local: &Version,
    is_downgrading: bool,
    lines: &mut Vec<LogLine>,
) -> bool {
    let (lowest, highest) = if is_downgrading {
        (local.next_minor(), local.next_minor())
    } else {
        (Version::MIN_CLUSTER, local.major_minor())
    };
    let mut has_compatible = false;
    for PeerVersion { member, cluster_version } in versions {
        let line = |text: &str| {
            LogLine::warn(text)
                .with("remote-member-id", member)
                .with("remote-member-cluster-version", cluster_version.as_str())
        };
        let version = match Version::parse(cluster_version) {
            Ok(version) => version,
            Err(error) => {
                let line = line("failed to parse cluster version of remote member");
                lines.push(line.with("error", error));
                continue;
            }
        };
        if version < lowest {
            let line = line("cluster version of remote member is not compatible; too low");
            lines.push(line.with("minimum-cluster-version-supported", lowest));
            return false;
        }
        if highest < version {
            let line = line("cluster version of remote member is not compatible; too high");
            lines.push(line.with("maximum-cluster-version-supported", highest));
            return false;
        }
        has_compatible = true;
    }
    has_compatible
}
