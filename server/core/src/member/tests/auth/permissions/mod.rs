//! Permissions, judged by their effect: no answer or event shows a key, and no request changes one,
//! outside the caller's grants.
//!
//! Random callers send random requests to all methods, read their streams at random, and cancel
//! calls, while grants change and a follower falls behind. After each step, the oracle judges all
//! that was sent to clients and all that changed in the store. `--nocapture` prints what was served
//! and refused, and `DETCD_PERMISSION_SEEDS=1000` makes a longer run.

mod oracle;
mod requests;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use prost_reflect::MethodDescriptor;

use self::oracle::{Epoch, Grants, Oracle, Reader, Verdict};
use self::requests::{Generator, Hints, KEYS, Message, PASSWORD, ROLES, USERS};
use crate::api::{ApiError, AuthRequest, AuthResponse, Request, Response};
use crate::auth::signer;
use crate::config::CompatVersion;
use crate::id::{RequestId, StreamId};
use crate::member::io::{Credentials, Input, StreamItem, StreamMessage};
use crate::member::tests::cluster::Cluster;
use crate::proto::authpb::{Permission, permission::Type};
use crate::proto::etcdserverpb as pb;

const SEEDS: u64 = 24;
const STEPS: usize = 2_000;

/// The methods and services to draw from, with equal weights. The empty name stands for all.
const MIX: [&str; 12] = [
    "",
    "",
    "KV",
    "KV",
    "Txn",
    "Txn",
    "RangeStream",
    "Watch",
    "Lease",
    "Lock",
    "Election",
    "Snapshot",
];

/// Streams are closed while more than this many are open.
const OPEN_MAX: usize = 16;

/// The errors by which a caller is refused.
const REFUSALS: [ApiError; 5] = [
    ApiError::PermissionDenied,
    ApiError::UserEmpty,
    ApiError::InvalidAuthToken,
    ApiError::AuthRevisionOld,
    ApiError::AuthFailed,
];

#[derive(Clone, Debug)]
struct Client {
    credentials: Credentials,
    /// Its user, and the epoch in which its token was issued.
    login: Option<(String, Epoch)>,
}

/// A pending request or an open stream.
#[derive(Clone, Debug)]
struct Call {
    method: MethodDescriptor,
    index: usize,
    credentials: Credentials,
    /// The user, if the credentials were valid when the call began.
    user: Option<String>,
    first: Message,
    has_items: bool,
}

/// How often a method answered while auth was enabled. Each message of a stream counts.
#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    served_to_root: u64,
    served_to_others: u64,
    refused: u64,
}

struct Run<'a> {
    methods: &'a [MethodDescriptor],
    counts: &'a mut BTreeMap<String, Counts>,
    cluster: Cluster,
    random: Generator,
    oracle: Oracle,
    /// The revision of the keys that the oracle knows.
    revision: i64,
    /// Recent logins, whether they are still valid or not.
    logins: Vec<Client>,
    requests: BTreeMap<RequestId, Call>,
    streams: BTreeMap<StreamId, Call>,
    /// A follower that is partitioned or catching up, and since when.
    lagging: Option<(usize, Epoch)>,
}

fn root() -> Client {
    Client { credentials: Credentials::Process, login: Some(("root".to_owned(), Epoch::MAX)) }
}

impl<'a> Run<'a> {
    fn new(
        seed: u64,
        methods: &'a [MethodDescriptor],
        counts: &'a mut BTreeMap<String, Counts>,
    ) -> Run<'a> {
        let mut random = Generator::new(seed);
        let mut cluster = Cluster::new(3);
        let compat = [CompatVersion::V3_7, CompatVersion::V3_6, CompatVersion::V3_5];
        let compat = compat[(seed / 2 % 4 % 3) as usize];
        // A follower catches up by snapshot or from the log.
        let snapshot_count = random.pick(&[20, 10_000]);
        for config in &mut cluster.configs {
            (config.compat, config.bcrypt_cost) = (compat, 4);
            (config.snapshot_count, config.snapshot_catchup_entries) = (snapshot_count, 1);
            config.signer = (seed % 2 == 1).then(|| signer("secret", true));
        }
        cluster.start_all();
        let (revision, logins, requests, streams, lagging) = Default::default();
        let oracle = Oracle::empty();
        Run {
            methods,
            counts,
            cluster,
            random,
            oracle,
            revision,
            logins,
            requests,
            streams,
            lagging,
        }
    }

    fn step(&mut self) {
        match self.random.below(200) {
            0..115 => {
                let name = self.random.pick(&MIX);
                let client = self.client();
                let method = self.method(name);
                self.call(&client, &method);
            }
            115..160 => self.use_stream(),
            160..163 => self.cancel_request(),
            163..182 => self.call_as_root("Put"),
            182..186 => self.call_as_root("Auth"),
            186..187 => self.call_as_root("UserChangePassword"),
            187..189 => self.revoke(),
            189..192 => self.call_as_root("Authenticate"),
            192..194 => self.provision(),
            194..199 => self.wait(Duration::from_millis(110)),
            _ => self.partition_or_heal(),
        }
    }

    /// The method of this name, a random one of this service, or any one if the name is empty.
    fn method(&mut self, name: &str) -> MethodDescriptor {
        let is_meant = |method: &&MethodDescriptor| {
            [method.name(), method.parent_service().name(), ""].contains(&name)
        };
        self.random.pick(&self.methods.iter().filter(is_meant).collect::<Vec<_>>()).clone()
    }

    fn client(&mut self) -> Client {
        let user = self.random.pick(&USERS).to_owned();
        let (credentials, login) = match self.random.below(25) {
            0 => (Credentials::None, None),
            1 => (Credentials::Token("forged.1".into()), None),
            2 => return root(),
            3..11 if !self.logins.is_empty() => return self.random.pick(&self.logins),
            _ => (Credentials::Certificate(user.clone()), Some((user, Epoch::MAX))),
        };
        Client { credentials, login }
    }

    /// Adds what random deletions take away, grants some more, and enables auth.
    fn provision(&mut self) {
        for name in USERS.into_iter().chain(["root"]) {
            if self.oracle.grants().users.contains(name) {
                continue;
            }
            let name = name.to_owned();
            let password = PASSWORD.to_owned();
            let user = pb::AuthUserAddRequest { name, password, ..Default::default() };
            self.administer("UserAdd", AuthRequest::UserAdd(user));
        }
        for name in ROLES.map(str::to_owned) {
            self.administer("RoleAdd", AuthRequest::RoleAdd(pb::AuthRoleAddRequest { name }));
        }
        let grant = pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
        self.administer("UserGrantRole", AuthRequest::UserGrantRole(grant));
        self.administer("AuthEnable", AuthRequest::Enable(pb::AuthEnableRequest {}));
        for name in ["RoleGrantPermission", "UserGrantRole", "LeaseGrant"].repeat(3) {
            self.call_as_root(name);
        }
    }

    /// Revokes a role or a permission that exists, which random requests seldom name.
    fn revoke(&mut self) {
        let Grants { held, granted, .. } = self.oracle.grants().clone();
        if !held.is_empty() && self.random.below(2) == 0 {
            let (name, role) = self.random.pick(&Vec::from_iter(held));
            let request = pb::AuthUserRevokeRoleRequest { name, role };
            self.administer("UserRevokeRole", AuthRequest::UserRevokeRole(request));
        } else if !granted.is_empty() {
            let (role, Permission { key, range_end, .. }) = self.random.pick(&granted);
            let request = pb::AuthRoleRevokePermissionRequest { role, key, range_end };
            self.administer("RoleRevokePermission", AuthRequest::RoleRevokePermission(request));
        }
    }

    fn administer(&mut self, method: &str, request: AuthRequest) {
        let method = self.method(method);
        self.begin(&root(), &method, Message::Unary(Request::Auth(request.into())));
    }

    fn call_as_root(&mut self, name: &str) {
        let method = self.method(name);
        self.call(&root(), &method);
    }

    fn draw(&mut self, method: &MethodDescriptor, user: Option<&str>) -> Message {
        let grants = self.oracle.grants();
        let is_granted =
            |key: &&[u8]| [Type::Read, Type::Write].iter().any(|it| grants.allow(user, *it, key));
        let granted = KEYS.into_iter().filter(is_granted).collect();
        self.random.request(method, &mut Hints { stored: &self.oracle.stored, granted, last: 0 })
    }

    fn call(&mut self, client: &Client, method: &MethodDescriptor) {
        let message = self.draw(method, client.login.as_ref().map(|(user, _)| &**user));
        self.begin(client, method, message);
    }

    fn begin(&mut self, client: &Client, method: &MethodDescriptor, first: Message) {
        let indexes: Vec<usize> = (0..3).filter(|index| self.lag(*index).is_none()).collect();
        let index = self.random.pick(&indexes);
        let credentials = client.credentials.clone();
        let login = client.login.clone().filter(|(user, epoch)| self.oracle.accepts(user, *epoch));
        let method = method.clone();
        let user = login.map(|(user, _)| user);
        let call = Call { method, index, credentials, user, first, has_items: false };
        match call.first.clone() {
            Message::Unary(request) => {
                let id = self.cluster.request_as(index, request, &call.credentials);
                self.requests.insert(id, call.clone());
            }
            Message::Stream(kind, message) => {
                let window_bytes = self.random.pick(&[0, 1, 300, 1 << 20]);
                let id = self.cluster.open_as(index, kind, window_bytes, &call.credentials);
                self.cluster.input(index, Input::StreamMessage { id, message: message.into() });
                self.streams.insert(id, call.clone());
            }
        }
        self.judge(Some(&call));
    }

    /// Sends another message on a stream, reads from it, or closes it.
    fn use_stream(&mut self) {
        let open = self.streams.iter().filter(|(_, call)| self.lag(call.index).is_none());
        let open: Vec<StreamId> = open.map(|(id, _)| *id).collect();
        if open.is_empty() {
            return;
        }
        let id = self.random.pick(&open);
        let call = self.streams[&id].clone();
        let input = if open.len() > OPEN_MAX {
            self.streams.remove(&id);
            Input::StreamClose(id)
        } else if self.random.below(2) == 0 {
            Input::StreamWindow { id, bytes: self.random.pick(&[100, 40_000]) }
        } else {
            let user = self.random.pick(&[call.user.as_deref(), None]);
            let Message::Stream(_, message) = self.draw(&call.method, user) else {
                unreachable!("the method is a streaming one")
            };
            Input::StreamMessage { id, message: message.into() }
        };
        self.cluster.inputs.push_back((call.index, input));
        // A client need not wait for the effect of one input before it causes the next.
        if self.random.below(2) == 0 {
            self.cluster.inputs.push_back((call.index, Input::StreamWindow { id, bytes: 100 }));
        }
        self.cluster.settle();
        self.judge(Some(&call));
    }

    fn cancel_request(&mut self) {
        let pending = self.requests.iter().find(|(_, call)| self.lag(call.index).is_none());
        let Some((id, call)) = pending.map(|(id, call)| (*id, call.clone())) else { return };
        self.requests.remove(&id);
        self.cluster.input(call.index, Input::Cancel(id));
        self.judge(Some(&call));
    }

    fn wait(&mut self, span: Duration) {
        self.cluster.run(span);
        self.judge(None);
    }

    fn lag(&self, index: usize) -> Option<Epoch> {
        self.lagging.filter(|(lagging, _)| *lagging == index).map(|(_, since)| since)
    }

    fn partition_or_heal(&mut self) {
        let leader = self.cluster.leader().expect("a quorum is always connected");
        let Some((index, _)) = self.lagging else {
            let index = (leader + 1 + self.random.below(2)) % 3;
            self.cluster.isolate(index);
            self.lagging = Some((index, self.oracle.epoch()));
            return;
        };
        self.cluster.cut.clear();
        let applied = |run: &Run<'_>, index| run.cluster.host(index).member().applied();
        let has_caught_up = (0..100).any(|_| {
            self.wait(Duration::from_millis(100));
            applied(self, index) == applied(self, leader)
        });
        assert!(has_caught_up);
        self.lagging = None;
        for client in [self.logins.clone(), self.logins.clone()].concat() {
            let method = self.method("KV");
            self.call(&client, &method);
        }
    }

    /// Judges the effects of a step: of a client's input, or of time if there is no `cause`.
    fn judge(&mut self, cause: Option<&Call>) {
        let leader = self.cluster.leader().expect("a quorum is always connected");
        let store = &self.cluster.host(leader).member().running().expect("it runs").state.store;
        let mut changed = Vec::new();
        if std::mem::replace(&mut self.revision, store.revision()) != store.revision() {
            let all =
                pb::RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
            let all = store.range(&all).expect("the newest revision is readable").kvs;
            changed = self.oracle.store(all.into_iter().map(|kv| (kv.key.clone(), kv)).collect());
        }
        match cause {
            Some(call) => {
                self.hold(call, &(), self.oracle.may_change(call.user.as_deref(), &changed))
            }
            None => assert!(changed.iter().all(|kv| kv.lease != 0), "only leases expire"),
        }
        for (id, result) in std::mem::take(&mut self.cluster.replies) {
            if let Some(call) = self.requests.remove(&id) {
                self.replied(&call, result);
            }
        }
        for (id, items) in std::mem::take(&mut self.cluster.items) {
            items.iter().for_each(|item| self.received(id, item));
        }
        for (id, result) in std::mem::take(&mut self.cluster.ends) {
            if let (Some(call), Err(error)) = (self.streams.remove(&id), result) {
                let is_refused = REFUSALS.contains(&error.translated());
                self.count(&call, |counts| counts.refused += u64::from(is_refused));
            }
        }
    }

    fn reader<'c>(&self, call: &'c Call) -> Reader<'c> {
        Reader {
            user: call.user.as_deref(),
            since: self.lag(call.index).unwrap_or(self.oracle.epoch()),
        }
    }

    fn replied(&mut self, call: &Call, result: Result<Response, ApiError>) {
        let Message::Unary(request) = &call.first else { unreachable!("streams have no reply") };
        let result = result.map_err(ApiError::translated);
        let users = &self.oracle.grants().users;
        let may_be_unknown = self.lag(call.index).is_some()
            || call.user.as_ref().is_some_and(|user| !users.contains(user));
        match &result {
            // As in etcd, this refuses a caller whose certificate names no user.
            Err(ApiError::UserNotFound) if may_be_unknown => {
                return self.count(call, |counts| counts.refused += 1);
            }
            Err(error) if REFUSALS.contains(error) => {
                return self.count(call, |counts| counts.refused += 1);
            }
            // The request is validated before its caller.
            Err(ApiError::BadMemberUrls) => return,
            _ => self.hold(call, &result, self.oracle.may_call(self.reader(call), request)),
        }
        let Ok(response) = result else { return };
        self.hold(
            call,
            &response,
            self.oracle.may_see_response(self.reader(call), request, &response),
        );
        self.count_served(call);
        match (request, response) {
            (Request::Auth(request), _) => self.oracle.acknowledged(request),
            (Request::Authenticate(login), Response::Auth(AuthResponse::Authenticate(it))) => {
                let login = Some((login.name.clone(), self.oracle.epoch()));
                self.logins
                    .insert(0, Client { credentials: Credentials::Token(it.token.into()), login });
                if self.lagging.is_none() {
                    self.logins.truncate(5);
                }
            }
            // An alarm would stop the writes of the remaining steps.
            (Request::Alarm(alarm), _) if alarm.action == 1 => {
                let disarm = Request::Alarm(pb::AlarmRequest { action: 2, ..*alarm });
                self.cluster.ask_as(call.index, disarm, &Credentials::Process).expect("root may");
            }
            _ => {}
        }
    }

    fn received(&mut self, id: StreamId, item: &StreamItem) {
        let Some(call) = self.streams.get(&id).cloned() else { return };
        let oracle = &self.oracle;
        let reader = self.reader(&call);
        let verdict = match (item, &call.first) {
            (StreamItem::Snapshot(_), _) => oracle.may_administer(reader),
            (StreamItem::KeepAlive(renewed), _) if renewed.ttl > 0 => {
                let attached = oracle.stored.values().filter(|kv| kv.lease == renewed.id);
                oracle.may_change(reader.user, attached)
            }
            (_, Message::Stream(_, StreamMessage::Range(range))) if !call.has_items => oracle
                .may_see_range(reader, &range.key, &range.range_end)
                .and_then(|()| oracle.may_see_contents(reader, item)),
            _ => oracle.may_see_contents(reader, item),
        };
        self.hold(&call, item, verdict);
        self.streams.entry(id).and_modify(|call| call.has_items = true);
        match item {
            StreamItem::Watch(response) if response.events.is_empty() => {
                let is_refused = response.cancel_reason.starts_with("rpc error");
                self.count(&call, |counts| counts.refused += u64::from(is_refused));
            }
            _ => self.count_served(&call),
        }
    }

    fn hold(&self, call: &Call, answer: &impl Debug, verdict: Verdict) {
        if let Err(violation) = verdict {
            let Call { user, credentials, first, .. } = call;
            let grants = self.oracle.grants();
            panic!("{violation}\n{user:?} with {credentials:?}\n{first:?}\n{answer:?}\n{grants:?}");
        }
    }

    fn count_served(&mut self, call: &Call) {
        if self.oracle.grants().is_unrestricted(call.user.as_deref()) {
            self.count(call, |counts| counts.served_to_root += 1);
        } else {
            self.count(call, |counts| counts.served_to_others += 1);
        }
    }

    fn count(&mut self, call: &Call, add: impl FnOnce(&mut Counts)) {
        if self.oracle.grants().is_enabled {
            add(self.counts.entry(call.method.name().to_owned()).or_default());
        }
    }
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn no_key_is_shown_or_changed_outside_the_callers_grants() {
    let seeds = std::env::var("DETCD_PERMISSION_SEEDS");
    let seeds = seeds.map_or(SEEDS, |seeds| seeds.parse().expect("a number of seeds"));
    let methods = requests::methods();
    let mut counts = BTreeMap::new();
    for seed in 0..seeds {
        println!("seed {seed}");
        let mut run = Run::new(seed, &methods, &mut counts);
        (0..3).for_each(|_| run.provision());
        (0..STEPS).for_each(|_| run.step());
    }
    counts.iter().for_each(|(method, counts)| println!("{method:20} {counts:?}"));
    // A server that refuses everything must not pass, nor a generator that is never refused.
    for method in &methods {
        let name = method.name();
        let service = method.parent_service();
        let Counts { served_to_others, refused, .. } = counts[name];
        assert!(refused >= 3, "{name} was refused {refused} times");
        let is_for_users = ["KV", "Watch", "Lease", "Lock", "Election"].contains(&service.name());
        if is_for_users && name != "Compact" {
            assert!(served_to_others >= 10, "{name} was served {served_to_others} times");
        }
    }
}
