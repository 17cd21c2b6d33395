//! The membership as etcd before 3.7 reads it from a raft snapshot: the JSON form of the v2 store,
//! a tree of paths with an event history.
//!
//! Only the parts that a member reads at startup are included: members, removed IDs and the cluster
//! version.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Serialize;

use crate::config::json::to_json;
use crate::id::MemberId;
use crate::membership::{MemberInfo, Membership, json};
use crate::message::SnapshotMark;

/// The version of the format, as the store records it.
const STORE_VERSION: u64 = 2;

/// How many events the store keeps.
const EVENTS_MAX: usize = 1000;

/// A placeholder URL for a member that has since been removed, because the format requires
/// one. Nothing listens on it.
const GONE: &str = "http://127.0.0.1:9";

/// Go's zero time, which marks a node that never expires.
const NEVER: &str = "0001-01-01T00:00:00Z";

/// The JSON of a v2 store that holds the membership. Clones share it.
#[derive(Clone, Debug, PartialEq)]
pub struct MembersImage(Bytes);

/// A v2 store that is being filled.
struct Draft {
    root: EncodedNode,
    events: Vec<Event>,
    stats: Stats,
}

/// A key or a directory of the store.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct EncodedNode {
    path: String,
    created_index: usize,
    modified_index: usize,
    expire_time: &'static str,
    value: String,
    /// This is `None` for a key.
    children: Option<BTreeMap<String, EncodedNode>>,
}

/// The kind of request that has written a key.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    Create,
    Set,
}

#[derive(Serialize)]
struct Event {
    action: Action,
    node: EventNode,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct EventNode {
    key: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    value: String,
    modified_index: usize,
    created_index: usize,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Stats {
    gets_success: u64,
    gets_fail: u64,
    sets_success: u64,
    sets_fail: u64,
    delete_success: u64,
    delete_fail: u64,
    update_success: u64,
    update_fail: u64,
    create_success: u64,
    create_fail: u64,
    compare_and_swap_success: u64,
    compare_and_swap_fail: u64,
    compare_and_delete_success: u64,
    compare_and_delete_fail: u64,
    expire_count: u64,
    watchers: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Store<'a> {
    root: &'a EncodedNode,
    watcher_hub: WatcherHub<'a>,
    current_index: usize,
    stats: &'a Stats,
    current_version: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct WatcherHub<'a> {
    event_history: EventHistory<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct EventHistory<'a> {
    queue: Queue<'a>,
    start_index: usize,
    last_index: usize,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Queue<'a> {
    events: Vec<Option<&'a Event>>,
    size: usize,
    front: usize,
    back: usize,
    capacity: usize,
}

#[derive(Serialize)]
struct RaftAttributes<'a> {
    /// This is `None` for a member without URLs, because Go encodes a nil slice as `null`.
    #[serde(rename = "peerURLs")]
    peer_urls: Option<&'a [String]>,
    #[serde(rename = "isLearner", skip_serializing_if = "json::is_false")]
    is_learner: bool,
}

#[derive(Serialize)]
struct Attributes<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    name: &'a str,
    #[serde(rename = "clientURLs", skip_serializing_if = "<[String]>::is_empty")]
    client_urls: &'a [String],
}

impl EncodedNode {
    fn new(path: String, index: usize) -> EncodedNode {
        EncodedNode {
            path,
            created_index: index,
            modified_index: index,
            expire_time: NEVER,
            value: String::new(),
            children: None,
        }
    }

    fn directory(path: String, index: usize) -> EncodedNode {
        EncodedNode { children: Some(BTreeMap::new()), ..EncodedNode::new(path, index) }
    }
}

impl Default for MembersImage {
    fn default() -> MembersImage {
        Draft::default().finish()
    }
}

impl Default for Draft {
    fn default() -> Draft {
        let mut root = EncodedNode::directory("/".to_owned(), 0);
        // The membership is below `/0`, and the keys of the v2 API would be below `/1`.
        for name in ["0", "1"] {
            let children = root.children.get_or_insert_default();
            children.insert(name.to_owned(), EncodedNode::directory(format!("/{name}"), 0));
        }
        Draft { root, events: Vec::new(), stats: Stats::default() }
    }
}

impl MembersImage {
    /// The store after a cluster's initial entries, which add its members. `lookups_failed` becomes
    /// `getsFail` in the store's statistics, where `etcdutl snapshot restore` writes 1 since 3.6.
    pub fn founded(members: &[MemberInfo], lookups_failed: u64) -> MembersImage {
        let mut draft = Draft::default();
        for member in members {
            draft.add(member);
        }
        draft.stats.gets_fail = lookups_failed;
        draft.finish()
    }

    /// The store for the current membership of a running cluster.
    pub fn of(membership: &Membership) -> MembersImage {
        let mut draft = Draft::default();
        for member in membership.members() {
            draft.add(member);
            if !member.name.is_empty() || !member.client_urls.is_empty() {
                let attributes =
                    Attributes { name: &member.name, client_urls: &member.client_urls };
                let path = format!("/0/members/{}/attributes", member.id);
                draft.put(Action::Set, path, to_json(&attributes));
            }
        }
        for id in membership.removed() {
            draft.put(Action::Create, format!("/0/removed_members/{id}"), String::new());
        }
        if let Some(version) = membership.cluster_version() {
            draft.put(Action::Set, "/0/version".to_owned(), version.to_string());
        }
        draft.finish()
    }

    /// The store as of `mark`. `membership` may be newer: voters and learners come from the mark,
    /// and members removed since then get a placeholder URL.
    pub fn at(mark: &SnapshotMark, membership: &Membership) -> MembersImage {
        let Some(conf_state) = &mark.conf_state else { return MembersImage::of(membership) };
        let mut members = Vec::new();
        for &id in conf_state.voters.iter().chain(&conf_state.learners) {
            let is_learner = conf_state.learners.contains(&id);
            members.push(MemberInfo { is_learner, ..known_or_gone(membership, MemberId(id)) });
        }
        let is_member = |id: &MemberId| members.iter().any(|member| member.id == *id);
        let removed: Vec<MemberId> = membership.removed().filter(|id| !is_member(id)).collect();
        let version = membership.cluster_version().cloned();
        let downgrade = membership.downgrade().clone();
        MembersImage::of(&Membership::from_parts(members, removed, version, downgrade))
    }

    /// The JSON exactly as etcd encodes it.
    pub fn to_json(&self) -> Bytes {
        self.0.clone()
    }
}

/// A member's details, or a placeholder if it has been removed.
fn known_or_gone(membership: &Membership, id: MemberId) -> MemberInfo {
    match membership.get(id) {
        Some(member) => member.clone(),
        None => MemberInfo { id, peer_urls: vec![GONE.to_owned()], ..MemberInfo::default() },
    }
}

impl Draft {
    fn add(&mut self, member: &MemberInfo) {
        let attributes = RaftAttributes {
            peer_urls: Some(&member.peer_urls[..]).filter(|urls| !urls.is_empty()),
            is_learner: member.is_learner,
        };
        let path = format!("/0/members/{}/raftAttributes", member.id);
        self.put(Action::Create, path, to_json(&attributes));
    }

    /// Puts a value at an absolute path, creating parent directories.
    fn put(&mut self, action: Action, path: String, value: String) {
        let index = self.events.len() + 1;
        let mut node = &mut self.root;
        for name in path.split('/').skip(1) {
            let below = format!("{}/{name}", node.path.trim_end_matches('/'));
            // A node becomes a directory when it gets its first child.
            let children = node.children.get_or_insert_default();
            node = children.entry(name.to_owned()).or_insert(EncodedNode::new(below, index));
        }
        node.value.clone_from(&value);
        match action {
            Action::Create => self.stats.create_success += 1,
            Action::Set => self.stats.sets_success += 1,
        }
        let node = EventNode { key: path, value, modified_index: index, created_index: index };
        self.events.push(Event { action, node });
    }

    fn finish(self) -> MembersImage {
        let count = self.events.len();
        let size = count.min(EVENTS_MAX);
        // etcd keeps the events in a ring buffer, and encodes its empty slots as null.
        let mut events = vec![None; EVENTS_MAX];
        for (at, event) in self.events.iter().enumerate() {
            events[at % EVENTS_MAX] = Some(event);
        }
        let back = count % EVENTS_MAX;
        let front = if count > EVENTS_MAX { back } else { 0 };
        let queue = Queue { events, size, front, back, capacity: EVENTS_MAX };
        let start_index = if count == 0 { 0 } else { count - size + 1 };
        let event_history = EventHistory { queue, start_index, last_index: count };
        let json = to_json(&Store {
            root: &self.root,
            watcher_hub: WatcherHub { event_history },
            current_index: count,
            stats: &self.stats,
            current_version: STORE_VERSION,
        });
        MembersImage(json.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::Downgrade;
    use crate::proto::raftpb::ConfState;
    use crate::version::Version;

    fn node(path: &str, index: usize, value: &str, children: &str) -> String {
        format!(
            "{{\"Path\":\"{path}\",\"CreatedIndex\":{index},\"ModifiedIndex\":{index},\
             \"ExpireTime\":\"0001-01-01T00:00:00Z\",\"Value\":\"{value}\",\
             \"Children\":{children}}}"
        )
    }

    fn json(image: &MembersImage) -> String {
        String::from_utf8(image.to_json().into()).unwrap()
    }

    fn member(id: u64, name: &str) -> MemberInfo {
        MemberInfo {
            id: MemberId(id),
            name: name.to_owned(),
            peer_urls: vec![format!("http://h{id}:1")],
            ..MemberInfo::default()
        }
    }

    #[test]
    fn a_new_clusters_store_matches_etcds_tools() {
        let image = MembersImage::founded(&[member(0xa, "a"), member(0xb, "b")], 1);
        let urls = |id| format!("{{\\\"peerURLs\\\":[\\\"http://h{id}:1\\\"]}}");
        let entry = |id: &str, number, index| {
            let path = format!("/0/members/{id}");
            let leaf = node(&format!("{path}/raftAttributes"), index, &urls(number), "null");
            format!(
                "\"{id}\":{}",
                node(&path, index, "", &format!("{{\"raftAttributes\":{leaf}}}"))
            )
        };
        let members = format!("{{{},{}}}", entry("a", 10, 1), entry("b", 11, 2));
        let members = format!("{{\"members\":{}}}", node("/0/members", 1, "", &members));
        let both =
            format!("{{\"0\":{},\"1\":{}}}", node("/0", 0, "", &members), node("/1", 0, "", "{}"));
        let event = |id: &str, number, index| {
            format!(
                "{{\"action\":\"create\",\"node\":{{\"key\":\"/0/members/{id}/raftAttributes\",\
                 \"value\":\"{}\",\"modifiedIndex\":{index},\"createdIndex\":{index}}}}}",
                urls(number)
            )
        };
        let events = format!("{},{}{}", event("a", 10, 1), event("b", 11, 2), ",null".repeat(998));
        let expected = format!(
            "{{\"Root\":{},\"WatcherHub\":{{\"EventHistory\":{{\"Queue\":{{\"Events\":[{events}],\
             \"Size\":2,\"Front\":0,\"Back\":2,\"Capacity\":1000}},\"StartIndex\":1,\
             \"LastIndex\":2}}}},\"CurrentIndex\":2,\"Stats\":{{\"getsSuccess\":0,\"getsFail\":1,\
             \"setsSuccess\":0,\"setsFail\":0,\"deleteSuccess\":0,\"deleteFail\":0,\
             \"updateSuccess\":0,\"updateFail\":0,\"createSuccess\":2,\"createFail\":0,\
             \"compareAndSwapSuccess\":0,\"compareAndSwapFail\":0,\"compareAndDeleteSuccess\":0,\
             \"compareAndDeleteFail\":0,\"expireCount\":0,\"watchers\":0}},\"CurrentVersion\":2}}",
            node("/", 0, "", &both)
        );
        assert_eq!(image.to_json(), expected);
    }

    #[test]
    fn a_running_clusters_store_has_names_version_and_removed_ids() {
        let learner = MemberInfo { is_learner: true, ..member(0xc, "") };
        let membership = Membership::from_parts(
            [member(0xa, "a"), learner],
            [MemberId(0xd)],
            Some(Version::new(3, 6, 0)),
            Downgrade::default(),
        );
        let text = json(&MembersImage::of(&membership));
        for part in [
            r#""attributes":{"Path":"/0/members/a/attributes","CreatedIndex":2,"#,
            r#""Value":"{\"name\":\"a\"}""#,
            r#""Value":"{\"peerURLs\":[\"http://h12:1\"],\"isLearner\":true}""#,
            r#""removed_members":{"Path":"/0/removed_members","CreatedIndex":4,"#,
            r#""version":{"Path":"/0/version","CreatedIndex":5,"#,
            r#""setsSuccess":2,"#,
            r#""createSuccess":3,"#,
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
    }

    #[test]
    fn the_mark_determines_the_membership() {
        let membership = Membership::from_parts(
            [member(0xa, "a"), member(0xb, "b"), member(0xc, "c")],
            [MemberId(0xd), MemberId(0xe)],
            None,
            Downgrade::default(),
        );
        let conf_state =
            ConfState { voters: vec![0xa, 0xd], learners: vec![0xb], ..Default::default() };
        let mark = SnapshotMark { index: 7, term: 2, conf_state: Some(conf_state) };
        let text = MembersImage::at(&mark, &membership).to_json();
        let learner = MemberInfo { is_learner: true, ..member(0xb, "b") };
        let peer_urls = vec!["http://127.0.0.1:9".to_owned()];
        let gone = MemberInfo { id: MemberId(0xd), peer_urls, ..MemberInfo::default() };
        let then = Membership::from_parts(
            [member(0xa, "a"), learner, gone],
            [MemberId(0xe)],
            None,
            Downgrade::default(),
        );
        assert_eq!(text, MembersImage::of(&then).to_json());
    }

    #[test]
    fn the_event_history_drops_its_oldest_events() {
        let members: Vec<MemberInfo> = (1..=1002).map(|id| member(id, "x")).collect();
        let text = json(&MembersImage::founded(&members, 0));
        assert!(text.contains(
            "\"Size\":1000,\"Front\":2,\"Back\":2,\"Capacity\":1000},\"StartIndex\":3,\
             \"LastIndex\":1002}"
        ));
    }
}
