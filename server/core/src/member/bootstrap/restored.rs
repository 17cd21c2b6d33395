//! The members of a cluster restored from a snapshot. They are listed and validated as for a new
//! cluster, except that no peer is contacted. Source: contract-cluster.md, sections 2.3 and 7.5.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use super::initial::{InitialCluster, mismatch};
use super::resolve::{Comparison, Progress, RETRY_TIMEOUT, Resolution};
use crate::config::url;
use crate::id::MemberId;
use crate::membership::MemberInfo;
use crate::report::LogLine;
use crate::time::Monotonic;

/// Why the flags describe no cluster to restore, in etcd's words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct RestoredClusterError(String);

fn invalid(error: impl ToString) -> RestoredClusterError {
    RestoredClusterError(error.to_string())
}

/// Name resolution for tools, which may block, unlike a member.
pub trait Resolver {
    /// Resolves a host name.
    fn resolve(&self, host: &str) -> Resolution;
    /// Lets time pass before a failed lookup is retried.
    fn sleep(&self, time: Duration);
}

/// A fixed hosts table. Its answers never change, so `sleep` returns at once.
impl Resolver for BTreeMap<String, IpAddr> {
    fn resolve(&self, host: &str) -> Resolution {
        // Names ignore case, and may end with the root's dot.
        let name = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
        self.get(&name).copied().ok_or_else(|| "no such host".to_owned())
    }

    fn sleep(&self, _: Duration) {}
}

/// The members that a snapshot is restored for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoredCluster {
    /// The member that owns the restored data directory.
    pub local: MemberId,
    /// All members, ascending by id.
    pub members: Vec<MemberInfo>,
}

/// Parses `--initial-cluster` and `--initial-advertise-peer-urls`. Names are resolved only if the
/// URLs differ as text, and are retried for 30 s.
///
/// # Errors
///
/// If a flag is malformed, the list lacks this member or repeats a URL, or its URLs for this member
/// are not the advertised ones.
pub fn restored_cluster(
    name: &str,
    initial_cluster: &str,
    token: &str,
    advertised: &str,
    resolver: &dyn Resolver,
    lines: &mut Vec<LogLine>,
) -> Result<RestoredCluster, RestoredClusterError> {
    let advertised = url::parse_list(advertised.split(',')).map_err(invalid)?;
    let advertised = url::print(&advertised);
    let initial = InitialCluster::parse(initial_cluster).map_err(invalid)?;
    let listed = initial.urls(name).map_err(invalid)?;
    let mut now = Monotonic::ZERO;
    let mut comparison = Comparison::new(&advertised, &listed, now.after(RETRY_TIMEOUT));
    loop {
        match comparison.advance(now, lines) {
            Progress::Equal => break,
            Progress::Different(why) => {
                return Err(invalid(mismatch(name, &advertised, &listed, &why)));
            }
            Progress::Resolve(host) => comparison.resolved(resolver.resolve(&host)),
            Progress::Waiting => {
                resolver.sleep(comparison.deadline().since(now));
                now = comparison.deadline();
            }
        }
    }
    let members = listed_members(initial_cluster, token)?;
    let local = members.iter().find(|member| member.name == name);
    let local = local.expect("the local name is listed").id;
    Ok(RestoredCluster { local, members })
}

/// The members that `--initial-cluster` lists, ascending by id.
///
/// # Errors
///
/// If the list is malformed, repeats a URL, or gives two members the same ID.
pub fn listed_members(
    initial_cluster: &str,
    token: &str,
) -> Result<Vec<MemberInfo>, RestoredClusterError> {
    let initial = InitialCluster::parse(initial_cluster).map_err(invalid)?;
    initial.check_urls_differ().map_err(invalid)?;
    initial.identify(token).map_err(invalid)
}
