//! Parses and validates `--initial-cluster`, the named members that a cluster starts with. Source:
//! contract-cluster.md, section 2.3.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use thiserror::Error;

use crate::config::quote::quote;
use crate::config::url::{self, Url, UrlError};
use crate::id::MemberId;
use crate::member::identity::bootstrap_member_id;
use crate::membership::MemberInfo;

/// Members by name, each with its URLs in sorted order. A name that is given twice is one member
/// with both URLs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct InitialCluster {
    members: BTreeMap<String, Vec<Url>>,
}

/// Why the listed members cannot form a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(super) enum InitialError {
    #[error("couldn't find local name {} in the initial cluster configuration", quote(.0))]
    NoLocalName(String),
    #[error("initial cluster {0} has duplicate url")]
    DuplicateUrl(String),
    /// The text imitates Go's printing of etcd's member struct, which has the ID, the peer URLs and
    /// the learner flag, and then the name and the client URLs.
    #[error(
        "member exists with identical ID &{{{} {{[{}] false}} {{{} []}}}}",
        .0.id, .0.peer_urls.join(" "), .0.name
    )]
    IdenticalId(MemberInfo),
    #[error("cannot use 0 as member id")]
    ZeroId,
}

impl InitialCluster {
    /// Reads `name=url,...`. An item without `=` is a member with an empty URL, and so an error.
    pub fn parse(text: &str) -> Result<InitialCluster, UrlError> {
        let mut texts: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for item in text.split(',').filter(|item| !item.is_empty()) {
            let (name, url) = item.split_once('=').unwrap_or((item, ""));
            texts.entry(name).or_default().push(url);
        }
        let mut members = BTreeMap::new();
        for (name, urls) in texts {
            members.insert(name.to_owned(), url::parse_list(urls)?);
        }
        Ok(InitialCluster { members })
    }

    /// A single-member cluster.
    pub fn single(name: &str, urls: Vec<Url>) -> InitialCluster {
        InitialCluster { members: BTreeMap::from([(name.to_owned(), urls)]) }
    }

    /// A member's URLs, sorted.
    pub fn urls(&self, name: &str) -> Result<Vec<String>, InitialError> {
        let urls = self.members.get(name);
        let urls = urls.ok_or_else(|| InitialError::NoLocalName(name.to_owned()))?;
        Ok(url::print(urls))
    }

    /// Checks that no URL is listed twice, by the same member or by different ones.
    pub fn check_urls_differ(&self) -> Result<(), InitialError> {
        let mut seen = BTreeSet::new();
        for url in self.members.values().flatten() {
            if !seen.insert(url.to_string()) {
                return Err(InitialError::DuplicateUrl(self.to_string()));
            }
        }
        Ok(())
    }

    /// The members with their IDs, ascending.
    pub fn identify(&self, token: &str) -> Result<Vec<MemberInfo>, InitialError> {
        let mut members: BTreeMap<MemberId, MemberInfo> = BTreeMap::new();
        for (name, urls) in &self.members {
            let peer_urls = url::print(urls);
            let id = bootstrap_member_id(&peer_urls, token);
            let member = MemberInfo { id, name: name.clone(), peer_urls, ..MemberInfo::default() };
            if id == MemberId(0) {
                return Err(InitialError::ZeroId);
            }
            if members.contains_key(&id) {
                return Err(InitialError::IdenticalId(member));
            }
            members.insert(id, member);
        }
        Ok(members.into_values().collect())
    }
}

impl fmt::Display for InitialCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut pairs: Vec<String> = Vec::new();
        for (name, urls) in &self.members {
            pairs.extend(urls.iter().map(|url| format!("{name}={url}")));
        }
        pairs.sort_unstable();
        f.write_str(&pairs.join(","))
    }
}

/// Why a member's advertised URLs are not the ones listed for it. Both lists are sorted, and `why`
/// is the reason that their `Comparison` gave.
pub(super) fn mismatch(name: &str, advertised: &[String], listed: &[String], why: &str) -> String {
    let with_name = |urls: &[String]| {
        urls.iter().map(|url| format!("{name}={url}")).collect::<Vec<_>>().join(",")
    };
    // As in etcd, the last two messages show the advertised URLs as `--initial-cluster`.
    let as_cluster = with_name(advertised);
    let advertised_text = advertised.join(",");
    let missing = |urls: &[String], known: &[String]| -> Vec<String> {
        let mut missing: Vec<String> =
            urls.iter().filter(|url| !known.contains(url)).cloned().collect();
        missing.dedup();
        missing
    };
    let unadvertised = missing(listed, advertised);
    if !unadvertised.is_empty() {
        return format!(
            "--initial-cluster has {} but missing from \
             --initial-advertise-peer-urls={advertised_text} ({why})",
            with_name(&unadvertised)
        );
    }
    let unlisted = missing(advertised, listed);
    if !unlisted.is_empty() {
        return format!(
            "--initial-advertise-peer-urls has {} but missing from --initial-cluster={as_cluster}",
            unlisted.join(",")
        );
    }
    format!("failed to resolve {advertised_text} to match --initial-cluster={as_cluster} ({why})")
}
