//! Admission of peer connections: the checks on a peer's headers, in etcd's order, and the lines
//! that both sides log on a refusal. Source: contract-cluster.md, section 5.3.

use crate::config::CompatVersion;
use crate::id::MemberId;
use crate::member::io::{DialRefusal, PeerHeader};
use crate::membership::{Identity, server_version};
use crate::report::LogLine;
use crate::version::Version;

/// The side that is dialed.
#[derive(Clone, Copy)]
pub struct Local<'a> {
    /// The local member's ID and its cluster ID.
    pub identity: Identity,
    /// The etcd version that the local member imitates.
    pub compat: CompatVersion,
    /// Whether a member was removed from the cluster.
    pub is_removed: &'a dyn Fn(MemberId) -> bool,
    /// Whether a member is one of the transport's peers.
    pub is_peer: &'a dyn Fn(MemberId) -> bool,
}

/// Checks whether to accept a raft stream or a POST. A POST names no receiver and is checked only
/// for version and cluster; its sender is validated with the raft message.
///
/// # Errors
///
/// If the sender has an incompatible version or another cluster, is removed or unknown, or
/// addresses another member.
pub fn check_dial(local: Local<'_>, header: &PeerHeader) -> Result<(), DialRefusal> {
    if !is_compatible(local.compat, header) {
        return Err(DialRefusal::IncompatibleVersion);
    }
    if header.cluster != local.identity.cluster {
        return Err(DialRefusal::ClusterIdMismatch);
    }
    let Some(to) = header.to else {
        return Ok(());
    };
    if (local.is_removed)(header.from) {
        return Err(DialRefusal::Removed);
    }
    if !(local.is_peer)(header.from) {
        return Err(DialRefusal::SenderNotFound);
    }
    if to != local.identity.member {
        return Err(DialRefusal::ToMismatch);
    }
    Ok(())
}

/// Each side must meet the other's minimum version. An unparsable version is incompatible.
fn is_compatible(local: CompatVersion, header: &PeerHeader) -> bool {
    let (Some(server), Some(minimum)) =
        (parse_version(&header.version), parse_version(&header.min_cluster_version))
    else {
        return false;
    };
    server >= Version::MIN_CLUSTER && minimum <= server_version(local)
}

/// Parses the major and minor version in a header. Members before 2.1 send none, and count as 2.0.
fn parse_version(text: &str) -> Option<Version> {
    let text = if text.is_empty() { "2.0.0" } else { text };
    Version::parse(text).ok().map(|version| version.major_minor())
}

/// The line that the refusing side logs, if any.
pub fn refusing_side_line(
    local: Local<'_>,
    header: &PeerHeader,
    refusal: DialRefusal,
) -> Option<LogLine> {
    let warn = |text| LogLine::warn(text).with("local-member-id", local.identity.member);
    let stream = |text| {
        warn(text)
            .with("remote-peer-id-stream-handler", local.identity.member)
            .with("remote-peer-id-from", header.from)
    };
    let cluster = local.identity.cluster;
    let versions = |text| {
        warn(text)
            .with("local-member-cluster-id", cluster)
            .with("local-member-server-version", local.compat.server_version())
            .with("local-member-server-minimum-cluster-version", Version::MIN_CLUSTER)
            .with("remote-peer-server-name", header.from)
            .with("remote-peer-server-version", &header.version)
            .with("remote-peer-server-minimum-cluster-version", &header.min_cluster_version)
    };
    Some(match refusal {
        DialRefusal::IncompatibleVersion => {
            let is_low =
                parse_version(&header.version).is_none_or(|remote| remote < Version::MIN_CLUSTER);
            let from = header.from;
            let remote = &header.version;
            let who = if is_low { "remote" } else { "local" };
            let own = local.compat.server_version();
            let error = format!("{who} version is too low: remote[{from}]={remote}, local={own}");
            versions("failed version compatibility check").with("error", error)
        }
        DialRefusal::ClusterIdMismatch => {
            versions("request cluster ID mismatch").with("remote-peer-cluster-id", header.cluster)
        }
        DialRefusal::Removed => stream("rejected stream from remote peer because it was removed"),
        DialRefusal::SenderNotFound => {
            stream("failed to find remote peer in cluster").with("cluster-id", cluster)
        }
        DialRefusal::ToMismatch => {
            // A header that names no receiver is logged with an empty field.
            let to = header.to.map(|to| to.to_string()).unwrap_or_default();
            stream("ignored streaming request; ID mismatch")
                .with("remote-peer-id-header", to)
                .with("cluster-id", cluster)
        }
        DialRefusal::NotServing => return None,
    })
}

/// The line that the dialing side logs, if any.
pub fn dialing_side_line(
    identity: Identity,
    peer: MemberId,
    refusal: DialRefusal,
) -> Option<LogLine> {
    let local = identity.member;
    match refusal {
        DialRefusal::IncompatibleVersion => Some(
            LogLine::warn(
                "request sent was ignored by remote peer due to server version incompatibility",
            )
            .with("local-member-id", local)
            .with("remote-peer-id", peer)
            .with("error", "incompatible version"),
        ),
        DialRefusal::ClusterIdMismatch => Some(
            LogLine::warn("request sent was ignored by remote peer due to cluster ID mismatch")
                .with("remote-peer-id", peer)
                .with("local-member-id", local)
                .with("local-member-cluster-id", identity.cluster)
                .with("error", "cluster ID mismatch"),
        ),
        DialRefusal::Removed
        | DialRefusal::SenderNotFound
        | DialRefusal::ToMismatch
        | DialRefusal::NotServing => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::ClusterId;

    const OWN: Identity = Identity { cluster: ClusterId(0xc1), member: MemberId(0xa) };

    fn local() -> Local<'static> {
        Local {
            identity: OWN,
            compat: CompatVersion::V3_6,
            is_removed: &|id| id == MemberId(0xdd),
            is_peer: &|id| id == MemberId(0xb),
        }
    }

    fn header() -> PeerHeader {
        PeerHeader {
            from: MemberId(0xb),
            to: Some(OWN.member),
            cluster: OWN.cluster,
            version: "3.5.30".to_owned(),
            min_cluster_version: "3.0.0".to_owned(),
            peer_urls: Vec::new(),
        }
    }

    fn changed(change: impl FnOnce(&mut PeerHeader)) -> Result<(), DialRefusal> {
        let mut header = header();
        change(&mut header);
        check_dial(local(), &header)
    }

    #[test]
    fn peers_of_the_same_cluster_are_served() {
        assert_eq!(check_dial(local(), &header()), Ok(()));
        assert_eq!(changed(|header| header.version = "3.8.0-alpha.0".to_owned()), Ok(()));
        assert_eq!(changed(|header| header.min_cluster_version = "3.6.99".to_owned()), Ok(()));
    }

    #[test]
    fn the_first_failed_check_determines_the_refusal() {
        use DialRefusal::*;
        for version in ["2.3.8", "", "nonsense"] {
            let refused = changed(|header| header.version = version.to_owned());
            assert_eq!(refused, Err(IncompatibleVersion), "{version:?}");
        }
        let newer = changed(|header| header.min_cluster_version = "3.7.0".to_owned());
        assert_eq!(newer, Err(IncompatibleVersion));
        let foreign = changed(|header| {
            header.cluster = ClusterId(1);
            header.from = MemberId(0xdd);
        });
        assert_eq!(foreign, Err(ClusterIdMismatch));
        let removed = changed(|header| {
            header.from = MemberId(0xdd);
            header.to = Some(MemberId(1));
        });
        assert_eq!(removed, Err(Removed));
        let unknown = changed(|header| {
            header.from = MemberId(9);
            header.to = Some(MemberId(1));
        });
        assert_eq!(unknown, Err(SenderNotFound));
        assert_eq!(changed(|header| header.to = Some(MemberId(1))), Err(ToMismatch));
    }

    #[test]
    fn a_post_is_checked_for_version_and_cluster_only() {
        let post = changed(|header| {
            header.from = MemberId(0xdd);
            header.to = None;
        });
        assert_eq!(post, Ok(()));
        let foreign = changed(|header| {
            header.cluster = ClusterId(1);
            header.to = None;
        });
        assert_eq!(foreign, Err(DialRefusal::ClusterIdMismatch));
    }

    #[test]
    fn both_sides_log_a_mismatch() {
        let mut header = header();
        header.cluster = ClusterId(0xc2);
        let refusal = check_dial(local(), &header).unwrap_err();
        let dialed = refusing_side_line(local(), &header, refusal).unwrap();
        assert_eq!(dialed.message, "request cluster ID mismatch");
        assert_eq!(dialed.fields.last(), Some(&("remote-peer-cluster-id", "c2".to_owned())));
        let dialer = dialing_side_line(OWN, MemberId(0xb), refusal).unwrap();
        assert_eq!(
            dialer.message,
            "request sent was ignored by remote peer due to cluster ID mismatch"
        );
        assert_eq!(dialing_side_line(OWN, MemberId(0xb), DialRefusal::Removed), None);
        header.version = "2.3.0".to_owned();
        let line = refusing_side_line(local(), &header, DialRefusal::IncompatibleVersion).unwrap();
        assert_eq!(
            line.fields.last().unwrap().1,
            "remote version is too low: remote[b]=2.3.0, local=3.6.18"
        );
    }
}
