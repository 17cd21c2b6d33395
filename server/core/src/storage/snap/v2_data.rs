//! Tracks whether a v2 store holds data of the v2 API: keys under `/1`, users and roles under `/2`.
//! detcd serves none of it, and its raft snapshots would lack it.
//!
//! Only paths are tracked, not values or indexes. Where a request's outcome depends on these, the
//! data is assumed to stay: this may report data that is gone, but never misses any.

use std::collections::BTreeMap;

use prost::Message as _;
use thiserror::Error;

use crate::config::V2DataPolicy;
use crate::proto::v2pb::Request;
use crate::report::LogLine;
use crate::storage::disk;

/// The first byte of a v2 request: the tag of its ID, which v3 requests carry in their header.
const ID_TAG: u8 = 0x08;

/// How many paths a summary names.
const NAMED_MAX: usize = 3;

/// The paths that may exist in a v2 store, other than the membership's.
#[derive(Clone, Debug, Default)]
pub struct V2Data {
    nodes: BTreeMap<String, V2Node>,
    /// The Unix time in nanoseconds up to which the leader has expired keys.
    synced_ns: i64,
}

/// A key or a directory.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct V2Node {
    pub is_directory: bool,
    /// Unix time in nanoseconds; `PERMANENT` without a TTL.
    pub expires_ns: i64,
}

/// The expiry of a node without a TTL, which etcd writes as 0.
const PERMANENT: i64 = i64::MAX;

/// Converts an expiry time as etcd writes it to that of a `V2Node`.
pub(super) fn expiry(unix_ns: i64) -> i64 {
    if unix_ns > 0 { unix_ns } else { PERMANENT }
}

/// There is data of the v2 API, and the operator has not allowed detcd to discard it.
#[derive(Debug, Error)]
#[error(
    "{holder} holds data of etcd's v2 API, which detcd would lose: {summary}. Run etcd 3.5 with \
     --enable-v2, move the data elsewhere and delete it; if it is still reported then, restart \
     that etcd once with --snapshot-count=1. To discard the data instead, start detcd with \
     --v2-deprecation=write-only-drop-data"
)]
pub struct V2DataError {
    holder: &'static str,
    summary: String,
}

impl V2Data {
    /// Returns a warning if there is data that the policy discards. `holder` says where it was
    /// found, as the subject of a sentence.
    ///
    /// # Errors
    ///
    /// If there is data and the policy refuses it.
    pub fn check(
        &self,
        holder: &'static str,
        policy: V2DataPolicy,
    ) -> Result<Option<LogLine>, V2DataError> {
        let Some(summary) = self.summary() else { return Ok(None) };
        match policy {
            V2DataPolicy::Refuse => Err(V2DataError { holder, summary }),
            V2DataPolicy::Discard => {
                let text = "discarding data of the v2 API, as --v2-deprecation allows";
                Ok(Some(LogLine::warn(text).with("data", summary)))
            }
        }
    }

    /// Adds a node. If the path is known, the node keeps the later expiry, and is a directory if
    /// either version is, because the request that would have replaced it may have failed.
    pub(super) fn add(&mut self, path: &str, V2Node { is_directory, expires_ns }: V2Node) {
        // The top-level directories cannot be deleted, and `/0` is the membership.
        if path.matches('/').count() < 2 || path.starts_with("/0/") {
            return;
        }
        let node = self.nodes.entry(path.to_owned()).or_default();
        node.is_directory |= is_directory;
        node.expires_ns = node.expires_ns.max(expires_ns);
    }

    /// Applies the payload of a committed entry. Anything but a v2 request has no effect.
    pub fn apply(&mut self, payload: &[u8]) {
        let Some(request) = decode(payload) else { return };
        match request.method() {
            "DELETE" => self.delete(&request),
            "SYNC" => self.synced_ns = self.synced_ns.max(request.time()),
            _ => self.write(&request),
        }
    }

    /// Like `apply`, for an entry that may never be committed: it can add data, but remove none.
    pub fn apply_uncommitted(&mut self, payload: &[u8]) {
        if let Some(request) = decode(payload) {
            self.write(&request);
        }
    }

    /// Adds the nodes that a request may create, or extends their expiry.
    fn write(&mut self, request: &Request) {
        // An update fails without an existing node. etcd looks at `prevExist` first, and otherwise
        // takes a comparison for an update.
        let is_update = request.prev_exist.unwrap_or_else(|| compares(request));
        let path = match request.method() {
            "PUT" if is_update && !self.may_exist(request.path()) => return,
            "PUT" => request.path().to_owned(),
            "POST" => posted_path(request.path()),
            // `DELETE` and `SYNC` can only remove nodes, and the other methods only read.
            _ => return,
        };
        for parent in parents(&path) {
            self.add(parent, V2Node { is_directory: true, expires_ns: PERMANENT });
        }
        self.add(
            &path,
            V2Node { is_directory: request.dir(), expires_ns: expiry(request.expiration()) },
        );
    }

    /// Whether the store may have a node at `path`. Any node may be one that a `POST` has created
    /// in its directory, because the names of those are unknown.
    fn may_exist(&self, path: &str) -> bool {
        self.nodes.contains_key(path) || self.nodes.contains_key(&posted_path(disk::parent(path)))
    }

    fn delete(&mut self, request: &Request) {
        let path = request.path();
        let Some(node) = self.nodes.get(path) else { return };
        // The comparison may have failed, so the node is assumed to stay.
        if compares(request) {
            return;
        }
        // `0` follows `/` in ASCII, so this range holds exactly the paths below `path`.
        let inside = self.nodes.range(format!("{path}/")..format!("{path}0"));
        let inside: Vec<String> = inside.map(|(path, _)| path.clone()).collect();
        let is_empty = !inside.iter().any(|path| self.is_live(path));
        if request.recursive() || !node.is_directory || (request.dir() && is_empty) {
            for path in inside.iter().map(String::as_str).chain([path]) {
                self.nodes.remove(path);
            }
        }
    }

    /// Whether neither the node nor a directory above it has expired.
    fn is_live(&self, path: &str) -> bool {
        let mut nodes = parents(path).chain([path]).filter_map(|path| self.nodes.get(path));
        nodes.all(|node| node.expires_ns > self.synced_ns)
    }

    /// Names some of the data for an operator, as `key /a, user root and 4 more`; `None` if there
    /// is none. As in etcd, empty directories count, but not those that v2 authentication leaves.
    pub(super) fn summary(&self) -> Option<String> {
        let live = self.nodes.iter().filter(|(path, _)| self.is_live(path));
        let mut names = live.filter_map(|(path, node)| name(path, *node));
        let named = names.by_ref().take(NAMED_MAX).collect::<Vec<_>>().join(", ");
        if named.is_empty() {
            return None;
        }
        match names.count() {
            0 => Some(named),
            more => Some(format!("{named} and {more} more")),
        }
    }
}

/// The v2 request in an entry's payload, if it has one.
fn decode(payload: &[u8]) -> Option<Request> {
    if payload.starts_with(&[ID_TAG]) { Request::decode(payload).ok() } else { None }
}

/// Whether a request is a compare-and-swap or a compare-and-delete.
fn compares(request: &Request) -> bool {
    request.prev_index() > 0 || !request.prev_value().is_empty()
}

/// The path that stands for all nodes that `POST` requests have created in a directory. etcd names
/// them after the store's index, which is not tracked.
fn posted_path(directory: &str) -> String {
    format!("{directory}/*")
}

fn parents(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').map(|(at, _)| &path[..at])
}

/// A node as a client of the v2 API knows it: `/1/a` is `key /a`, and `/2/users/root` is
/// `user root`. The nodes directly below `/2`, such as `/2/users`, have no name, because v2
/// authentication leaves them behind.
fn name(path: &str, node: V2Node) -> Option<String> {
    if let Some(rest) = path.strip_prefix("/2/") {
        let (kind, name) = rest.split_once('/')?;
        return Some(format!("{} {name}", kind.trim_end_matches('s')));
    }
    let kind = if node.is_directory { "directory" } else { "key" };
    Some(format!("{kind} {}", path.strip_prefix("/1").unwrap_or(path)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Encodes `METHOD PATH OPTION...`.
    fn request(line: &str) -> Vec<u8> {
        let words: Vec<&str> = line.split(' ').collect();
        let has = |word| words.contains(&word).then_some(true);
        let time = words.iter().find_map(|word| word.parse().ok());
        Request {
            id: Some(1),
            method: Some(words[0].to_owned()),
            path: Some(words[1].to_owned()),
            dir: has("dir"),
            recursive: has("recursive"),
            prev_exist: has("existing"),
            prev_index: has("compare").map(u64::from),
            expiration: time,
            time,
            ..Request::default()
        }
        .encode_to_vec()
    }

    #[track_caller]
    fn check(requests: &str, expected: &str) {
        let mut data = V2Data::default();
        requests.split("; ").for_each(|line| data.apply(&request(line)));
        assert_eq!(data.summary().unwrap_or_default(), expected);
    }

    #[test]
    fn only_writes_of_clients_are_data() {
        check("PUT /0/version; PUT /0/members/a/attributes; QGET /1/a; SYNC 5", "");
        check("PUT /1/a existing; PUT /1/a compare; DELETE /1/a", "");
        check("PUT /2/users dir; PUT /2/enabled", "");
        check("PUT /2/users/root; PUT /2/roles/guest", "role guest, user root");
        check("PUT /1/_hidden; POST /1/q", "key /_hidden, directory /q, key /q/*");
        check("PUT /1/a/b/c/d/e", "directory /a, directory /a/b, directory /a/b/c and 2 more");
    }

    #[test]
    fn data_is_gone_only_if_its_deletion_surely_succeeded() {
        check("PUT /1/a; DELETE /1/a", "");
        check("PUT /1/a; DELETE /1/a compare", "key /a");
        check("PUT /1/a; DELETE /1 recursive", "key /a");
        check("PUT /1/a/b; DELETE /1/a/b; DELETE /1/a", "directory /a");
        check("PUT /1/a/b; DELETE /1/a dir", "directory /a, key /a/b");
        check("PUT /1/a/b; DELETE /1/a/b; DELETE /1/a dir", "");
        check("PUT /1/a/b; PUT /1/a0; PUT /1/a.; DELETE /1/a recursive", "key /a., key /a0");
        let mut data = V2Data::default();
        ["PUT /1/a", "DELETE /1/a"].iter().for_each(|line| data.apply_uncommitted(&request(line)));
        assert_eq!(data.summary().as_deref(), Some("key /a"));
    }

    #[test]
    fn an_update_can_remove_the_ttl_of_a_posted_key() {
        check("POST /1 5; SYNC 6", "");
        check("POST /1 5; PUT /1/07 existing; SYNC 6", "key /07");
    }

    #[test]
    fn keys_expire_when_the_leader_says_so() {
        check("PUT /1/a 5; SYNC 4", "key /a");
        check("PUT /1/a 5; SYNC 5", "");
        check("PUT /1/a 5; PUT /1/a existing; SYNC 6", "key /a");
        check("PUT /1/a 5; SYNC 5; PUT /1/a 7", "key /a");
        check("PUT /1/a dir 5; SYNC 5; PUT /1/a/b", "directory /a, key /a/b");
    }
}
