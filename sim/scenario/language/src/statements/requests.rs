//! The statements that send one client request. Each also takes `via=`, `timeout=`, `as=` and
//! `; expect`.

use std::time::Duration;

use detsim_record::ConcurrencyCall::{Campaign, Leader, Lock, Observe, Proclaim, Resign, Unlock};
use detsim_record::{
    AuthCall, Blob, Compare, Contender, DowngradeAction, Operator, Right, Target as Field,
};

use super::answers::{ANSWERS, TTL, WHOSE};
use super::names::{
    MEMBER, NEW_REVISION, NEW_SNAPSHOT, NEW_WATCH, ONE, REVISION, TARGET, WATCH, check_variables,
};
use crate::ast::{AlarmOf, Extent, Operation, Request, Revision, SORTS, Target, WatchEnd};
use crate::capability::Capability::{Backups, Http, RangeStream};
use crate::lexer::TokenKind;
use crate::syntax::*;
use crate::value::{Parameter, Settings, ValueType, parameter, switch, words};

const VALUE_SIZE: Then<Set<Word<u64>>> = Then(Set("size", SIZE), |_, bytes| {
    crate::limits::check_setting("size", &crate::value::Value::Size(*bytes))
});

syntax! {
    pub const REQUEST: Request;

    "put k v" or "write" "set": "writes a key"
    "put k v as=first": "names the revision in the response, for later requests"
    Request::Put { key, value, size, lease, prev_kv } = ["put" {key: KEY} {value: VALUE}
        {size: Or(VALUE_SIZE, 0)} {lease: LEASE} {prev_kv: Switch("prev-kv")}];

    "get k" or "read": "reads a key"
    "get a to=z; expect count=2" or "range": "reads a range of keys, and checks the response"
    "get k rev=first": "reads a key at the revision that the request with `as=first` returned"
    Request::Get { key, extent, revision, how } = ["get" {key: KEY} {extent: EXTENT}
        {revision: Or(REV, NEWEST)}
        {how: Check(RANGE_OPTIONS, |how| how.words("sort").len() < 2,
            "`sort=` accepts only one field")}],
        needs how.has("streamed").then_some(RangeStream);

    "delete k" or "del" "remove": "deletes a key"
    Request::Delete { key, extent, prev_kv } =
        ["delete" {key: KEY} {extent: EXTENT} {prev_kv: Switch("prev-kv")}];

    "watch k prefix for=5s" or "subscribe": "watches the keys with a prefix for five seconds"
    "watch k rev=2 for=1s; expect events=\"put k v, delete k\"": "checks the events of a watch"
    "watch k stream=s as=w": "opens the watch `w` on the stream `s`, and goes on with the script"
    Request::Watch { key, extent, revision, prev_kv, progress, stream, end } = ["watch" {key: KEY}
        {extent: EXTENT} {revision: Opt(REV)} {prev_kv: Switch("prev-kv")} {progress: PROGRESS}
        {stream: Opt(Set("stream", TEXT))} {end: WATCH_END}];

    "watch-events w for=1s; expect count=2": "waits, and checks what an open watch has received"
    Request::WatchEvents { watch, lasts } =
        ["watch-events" {watch: WATCH} {lasts: OrShown(FOR, WATCHED_FOR)}];

    "watch-cancel w": "cancels an open watch"
    Request::WatchCancel { watch } = ["watch-cancel" {watch: WATCH}];

    "txn if value k = a then put k b else get k" or "cas" "transaction": "runs a transaction"
    Request::Txn { compare, success, failure } = ["txn" {compare: Clause("if", COMPARE)}
        {success: Clause("then", IN_TXN)} {failure: Clause("else", IN_TXN)}],
        if !(success.is_empty() && failure.is_empty());

    "compact 7": "discards the history before revision 7"
    Request::Compact { revision, physical } =
        ["compact" {revision: Opt(REVISION)} {physical: Switch("physical")}];

    "lease-grant 7 ttl=10s" or "lease": "grants a lease with the id 7"
    Request::LeaseGrant { id, ttl_s } = ["lease-grant" {id: ID} {ttl_s: TTL}];

    "lease-revoke 7": "revokes a lease, which deletes its keys"
    Request::LeaseRevoke { id } = ["lease-revoke" {id: ID}];

    "lease-keep-alive 7": "renews a lease once"
    Request::LeaseKeepAlive { id } = ["lease-keep-alive" {id: ID}];

    "lease-time-to-live 7 keys": "reads a lease's remaining TTL and its keys"
    Request::LeaseTimeToLive { id, keys } = ["lease-time-to-live" {id: ID} {keys: Switch("keys")}];

    "lease-list": "lists all leases"
    Request::LeaseList = ["lease-list"];

    "lock l lease=7": "waits until lease 7 holds the lock `l`"
    Request::Concurrency(Lock(Contender { name, lease })) = ["lock" {name: NAME} {lease: HOLDER}];

    "unlock l lease=7": "releases a lock"
    Request::Concurrency(Unlock(Contender { name, lease })) =
        ["unlock" {name: NAME} {lease: HOLDER}];

    "campaign e v lease=7" or "elect": "waits until lease 7 wins the election `e`, with value `v`"
    Request::Concurrency(Campaign { contender: Contender { name, lease }, value }) =
        ["campaign" {name: NAME} {value: VALUE_BYTES} {lease: HOLDER}];

    "proclaim e w lease=7": "changes the value of an election's leader"
    Request::Concurrency(Proclaim { contender: Contender { name, lease }, create_revision, value })
        = ["proclaim" {name: NAME} {value: VALUE_BYTES} {lease: HOLDER}
            {create_revision: unwritten::<i64>()}];

    "resign e lease=7": "gives up the leadership of an election"
    Request::Concurrency(Resign { contender: Contender { name, lease }, create_revision }) =
        ["resign" {name: NAME} {lease: HOLDER} {create_revision: unwritten::<i64>()}];

    "leader e; expect value=v": "reads the key of an election's leader"
    Request::Concurrency(Leader { name }) = ["leader" {name: NAME}];

    "observe e timeout=2s": "follows an election's leaders until the timeout"
    Request::Concurrency(Observe { name }) = ["observe" {name: NAME}];

    "member-add n4 learner": "adds a member to the cluster, here as a learner"
    Request::MemberAdd { member, learner, urls } =
        ["member-add" {member: MEMBER} {learner: Switch("learner")} {urls: Opt(URLS)}];

    "member-remove n3": "removes a member from the cluster"
    Request::MemberRemove { member } = ["member-remove" {member: MEMBER}];

    "member-update n3 urls=http://10.0.0.9:2380": "changes a member's peer URLs"
    Request::MemberUpdate { member, urls } = ["member-update" {member: MEMBER} {urls: URLS}];

    "member-promote n3": "promotes a learner to a voter"
    Request::MemberPromote { member } = ["member-promote" {member: MEMBER}];

    "member-list": "lists the members"
    Request::MemberList { serializable } = ["member-list" {serializable: Switch("serializable")}];

    "move-leader n2" or "transfer-leader": "transfers the Raft leadership to a member"
    Request::MoveLeader { to } = ["move-leader" {to: TARGET}], members [to];

    "status via=n1": "reads a member's status"
    Request::Status = ["status"];

    "http /readyz via=n1": "sends an HTTP GET, as for a health check or /metrics"
    Request::Http { path } = ["http" {path: PATH}], needs [Http];

    "hash rev=3": "reads the hash of a member's keys up to a revision"
    Request::Hash { revision } = ["hash" {revision: Or(REV, NEWEST)}];

    "hash database": "reads the hash of a member's whole database"
    Request::HashDatabase = ["hash" "database"];

    "alarm-list": "lists the active alarms"
    Request::AlarmList = ["alarm-list"];

    "alarm-raise corrupt n3": "raises an alarm for a member"
    Request::AlarmRaise(alarm) = ["alarm-raise" {alarm: ALARM}];

    "alarm-disarm nospace n1": "disarms an alarm; without arguments, it disarms all alarms"
    Request::AlarmDisarm(alarm) = ["alarm-disarm" {alarm: Opt(ALARM)}];

    "defragment via=n1" or "defrag": "defragments a running member's database"
    Request::Defragment = ["defragment"];

    "auth enable": "turns authentication on; see also `auth disable` and `auth status`"
    Request::Auth(AuthCall::Enable) = ["auth" "enable"];
    Request::Auth(AuthCall::Disable) = ["auth" "disable"];
    Request::Auth(AuthCall::Status) = ["auth" "status"];

    "user add anna password=word": "adds a user; `user` also has `password`, `delete` and `get`"
    Request::Auth(AuthCall::UserAdd { user, password }) =
        ["user" "add" {user: USER} {password: PASSWORD}];
    Request::Auth(AuthCall::UserPassword { user, password }) =
        ["user" "password" {user: USER} {password: PASSWORD}];
    Request::Auth(AuthCall::UserDelete { user }) = ["user" "delete" {user: USER}];
    Request::Auth(AuthCall::UserGet { user }) = ["user" "get" {user: USER}];

    "user list": "lists the users"
    Request::Auth(AuthCall::UserList) = ["user" "list"];

    "user grant anna r": "gives the role `r` to a user; `user revoke` takes it away"
    Request::Auth(AuthCall::UserGrant { user, role }) = ["user" "grant" {user: USER} {role: ROLE}];
    Request::Auth(AuthCall::UserRevoke { user, role }) =
        ["user" "revoke" {user: USER} {role: ROLE}];

    "role add r": "adds a role; `role` also has `delete`, `get` and `list`"
    Request::Auth(AuthCall::RoleAdd { role }) = ["role" "add" {role: ROLE}];
    Request::Auth(AuthCall::RoleDelete { role }) = ["role" "delete" {role: ROLE}];
    Request::Auth(AuthCall::RoleGet { role }) = ["role" "get" {role: ROLE}];
    Request::Auth(AuthCall::RoleList) = ["role" "list"];

    "role grant r write a to=b": "lets a role write a range of keys"
    Request::Auth(AuthCall::RoleGrant { role, right, key, range_end }) = ["role" "grant"
        {role: ROLE} {right: OneOf("a permission", &Right::WORDS)} {key: KEY_BYTES}
        {range_end: Or(RANGE_END, Blob::default())}];

    "role revoke r a to=b": "removes a role's permission for a range of keys"
    Request::Auth(AuthCall::RoleRevoke { role, key, range_end }) = ["role" "revoke"
        {role: ROLE} {key: KEY_BYTES} {range_end: Or(RANGE_END, Blob::default())}];

    "login anna password=word": "makes all clients act as this user from now on"
    Request::Login { user, password } = ["login" {user: USER} {password: PASSWORD}];

    "downgrade enable 3.5": "begins a downgrade; `validate` only checks it, and `cancel` ends it"
    Request::Downgrade { action: DowngradeAction::Enable, version } =
        ["downgrade" "enable" {version: free("a version")}];
    Request::Downgrade { action: DowngradeAction::Validate, version } =
        ["downgrade" "validate" {version: free("a version")}];
    Request::Downgrade { action: DowngradeAction::Cancel, version } =
        ["downgrade" "cancel" {version: unwritten::<String>()}];

    "save monday" or "snapshot": "saves a snapshot of the database under a name"
    Request::Save { backup } = ["save" {backup: NEW_SNAPSHOT}], needs [Backups];
}

syntax! {
    pub const ALARM: AlarmOf;
    AlarmOf { alarm, member } = [{alarm: OneOf("an alarm", &AlarmOf::WORDS)} {member: WHOSE}];
}

const KEY: Word<String> = free("a key");
const VALUE: Word<String> = free("a value");
const KEY_BYTES: Word<Blob> = blob("a key");
const VALUE_BYTES: Word<Blob> = blob("a value");
const USER: Word<String> = free("a user");
const ROLE: Word<String> = free("a role");
const NAME: Word<Blob> = blob("the name of a lock or an election");
const ID: Word<i64> = plain("a lease's id");
const REV: Set<Custom<Revision>> = Set("rev", REVISION);
/// Revision 0 stands for the newest one.
const NEWEST: Revision = Revision { after: None, offset: 0 };
/// As in etcd's API, the id 0 stands for no lease.
const LEASE: Or<Set<Word<i64>>> = Or(Set("lease", INTEGER), 0);
/// The lease that holds a lock, or takes part in an election.
const HOLDER: Check<Or<Set<Word<i64>>>> =
    Check(LEASE, |id| *id != 0, "this request needs a lease: add `lease=7`, after `lease-grant 7`");
const PASSWORD: OrShown<Set<Word<String>>> = OrShown(Set("password", TEXT), String::new());
const URLS: Then<Set<Word<String>>> =
    Then(Set("urls", TEXT), |parser, urls| check_variables(parser, urls));
/// The end of a permission's range. Unlike a key, it needs no quotes if it contains `=`, because
/// it is the value of a setting.
const RANGE_END: Set<Word<Blob>> = Set(
    "to",
    Word(
        "a key",
        |word| Some(Blob::text(word)),
        |end| TEXT.text(&String::from_utf8_lossy(&end.0).into()),
    ),
);
/// The path of `http`. Every path of the JSON gateway and of the lock and election services begins
/// with `/v3`. Those carry calls of etcd's API, which scripts write as statements of their own.
const PATH: Check<Word<String>> = Check(
    free("a path, such as /metrics"),
    |path| {
        path.starts_with('/')
            && !path.starts_with("/v3")
            && path.bytes().all(|byte| byte.is_ascii_graphic())
    },
    "`http` needs a path such as /metrics or /readyz; for /v3, use `option gateway`",
);

const PROGRESS: Check<Opt<Set<Word<Duration>>>> = Check(
    Opt(Set("progress", DURATION)),
    |given| given.is_none_or(|interval| interval.as_millis() > 0),
    "`progress=` must be at least 1ms",
);
const FOR: Set<Word<Duration>> = Set("for", DURATION);
/// The default of `for=`.
const WATCHED_FOR: Duration = Duration::from_secs(1);
const WATCH_NAME: Set<Custom<String>> = Set("as", NEW_WATCH);
/// How a watch ends: `for=` gives it a duration, and `as=` keeps it open.
const WATCH_END: Custom<WatchEnd> = custom(
    |parser| {
        let column = parser.column();
        let lasts = Opt(FOR).parse(parser)?;
        match Opt(WATCH_NAME).parse(parser)? {
            Some(_) if lasts.is_some() => {
                invalid(column, "a watch with `as=` stays open until `watch-cancel`: remove `for=`")
            }
            Some(name) => Ok(WatchEnd::Named(name)),
            None => Ok(WatchEnd::After(lasts.unwrap_or(WATCHED_FOR))),
        }
    },
    |end| match end {
        WatchEnd::After(lasts) => FOR.print(lasts),
        WatchEnd::Named(name) => WATCH_NAME.print(name),
    },
);

/// Like `free`, for text that the request holds as bytes.
const fn blob(what: &'static str) -> Word<Blob> {
    Word(
        what,
        |word| Some(Blob::text(word)),
        |blob| KEY.text(&String::from_utf8_lossy(&blob.0).into()),
    )
}

/// A request with the settings that all requests share, and its expected answers.
pub const OPERATION: Custom<Operation> = Custom {
    parse: operation,
    print: |operation| {
        let settings = Opt(VIA).print(&operation.via) + &Opt(TIMEOUT).print(&operation.timeout);
        let name = Opt(REVISION_NAME).print(&operation.name);
        REQUEST.print(&operation.request) + &settings + &name + &ANSWERS.print(&operation.expect)
    },
    words: ANSWERS.words,
};
const VIA: Set<Custom<Target>> = Set("via", ONE);
const REVISION_NAME: Set<Custom<String>> = Set("as", NEW_REVISION);
const TIMEOUT: Set<Word<Duration>> = Set("timeout", DURATION);

/// An operation that `at` schedules.
pub const NOT_AWAITED: Custom<Box<Operation>> =
    custom(not_awaited, |operation| OPERATION.print(operation));

/// The targets of an operation. All of them must be members.
pub fn members_of(operation: &Operation) -> impl Iterator<Item = &Target> {
    operation.via.iter().chain((REQUEST.members)(&operation.request))
}

/// Parses an [`OPERATION`], and declares the name that `as=` gives to its revision. It takes no
/// token unless the keyword of a request is next, so that the error for another statement is not
/// about that statement's `via=` or `timeout=`.
fn operation(parser: &mut Parser) -> Parsed<Operation> {
    if !REQUEST.forms.iter().any(|form| form.keyword == parser.peek_word()) {
        return Err(Failure::Mismatch);
    }
    let via = take_anywhere(parser, &VIA)?;
    let timeout = take_anywhere(parser, &TIMEOUT)?;
    // On a watch, `as=` names the watch and not a revision, so `WATCH_END` parses it.
    let is_watch = matches!(parser.peek_word(), Some("watch" | "watch-events" | "watch-cancel"));
    let name = if is_watch { None } else { take_anywhere(parser, &REVISION_NAME)? };
    let column = parser.column();
    let request = REQUEST.parse(parser)?;
    // The name is declared only now, so that a request cannot refer to its own revision.
    parser.revisions.extend(name.clone());
    let uses_open_watch =
        matches!(request, Request::WatchEvents { .. } | Request::WatchCancel { .. });
    if uses_open_watch && (via.is_some() || timeout.is_some()) {
        return invalid(column, "`via=` and `timeout=` belong in the line that opens the watch");
    }
    parser.note_expected("`via=`, `timeout=`", [VIA.0, TIMEOUT.0]);
    let column = parser.column();
    let expect = ANSWERS.parse(parser)?;
    if matches!(request, Request::WatchCancel { .. }) && !expect.is_empty() {
        return invalid(
            column,
            "`watch-cancel` has no response to check: put `watch-events` above it",
        );
    }
    Ok(Operation { request, via, timeout, name, expect })
}

/// Takes a setting from anywhere before the semicolon, even from inside a transaction.
fn take_anywhere<S: Syntax>(parser: &mut Parser, setting: &Set<S>) -> Parsed<Option<S::Value>> {
    let len = parser.rest().take_while(|token| **token != TokenKind::Semicolon).count();
    let is_wanted =
        |token: &TokenKind| matches!(token, TokenKind::Setting { name, .. } if name == setting.0);
    if !parser.rest().take(len).any(is_wanted) {
        return Ok(None);
    }
    let token = parser.take_setting(setting.0, len)?;
    parser.value_of(token, &setting.1).map(Some)
}

/// Parses the request of an `at` line. In any other line, a request is no action.
fn not_awaited(parser: &mut Parser) -> Parsed<Box<Operation>> {
    if parser.keyword != "at" {
        return Err(Failure::Mismatch);
    }
    let column = parser.column();
    let operation = operation(parser)?;
    match operation.request {
        Request::WatchEvents { .. } => {
            invalid(column, "`at` cannot schedule `watch-events`: put it below the `run`")
        }
        Request::Watch { end: WatchEnd::Named(_), .. } if !operation.expect.is_empty() => {
            invalid(column, "this watch stays open: check it with `watch-events` below the `run`")
        }
        _ => Ok(Box::new(operation)),
    }
}

const PREFIX: Switch = Switch("prefix");
const TO: Set<Word<String>> = Set("to", TEXT);
const EXTENT: Custom<Extent> = Custom {
    parse: |parser| {
        let column = parser.column();
        let is_prefix = PREFIX.parse(parser)?;
        match Opt(TO).parse(parser)? {
            Some(_) if is_prefix => invalid(column, "`prefix` and `to=` are mutually exclusive"),
            Some(end) => Ok(Extent::To(end)),
            None if is_prefix => Ok(Extent::Prefix),
            None => Ok(Extent::Key),
        }
    },
    print: |extent| match extent {
        Extent::To(end) => TO.print(end),
        other => PREFIX.print(&(*other == Extent::Prefix)),
    },
    words: || PREFIX.words(),
};

/// The options of `get`, which are put into the order of `RANGE`.
const RANGE_OPTIONS: Custom<Settings> = Custom {
    parse: |parser| Ok(RANGE.parse(parser)?.with_defaults(RANGE)),
    print: Settings::to_string,
    words: || RANGE.words(),
};
/// A `min-` bound may be above its `max-` bound, unlike elsewhere in the language. etcd accepts
/// such a request, and the `mixed` workload sends some, which shrinking must be able to write down.
const RANGE: &[Parameter] = &[
    switch("serializable", "reads the member's own state, without a quorum"),
    parameter("limit", ValueType::Integer, "the most keys to return"),
    switch("count-only", "returns only the number of keys"),
    switch("keys-only", "returns no values"),
    switch("streamed", "calls `RangeStream` (since 3.7)"),
    parameter("sort", ValueType::Words(&words(&SORTS)), "the field to sort by"),
    switch("descending", "reverses the order"),
    parameter("min-mod", ValueType::Integer, "the lowest modification revision"),
    parameter("max-mod", ValueType::Integer, "the highest modification revision"),
    parameter("min-create", ValueType::Integer, "the lowest creation revision"),
    parameter("max-create", ValueType::Integer, "the highest creation revision"),
];

/// An optional clause of a transaction: its first word, and items that are joined by `and`.
struct Clause<T>(&'static str, Custom<T>);

impl<T> Syntax for Clause<T> {
    type Value = Vec<T>;

    fn parse(&self, parser: &mut Parser) -> Parsed<Vec<T>> {
        let mut items = Vec::new();
        while parser.takes(if items.is_empty() { self.0 } else { "and" }) {
            items.push(self.1.parse(parser)?);
        }
        Ok(items)
    }

    fn print(&self, items: &Vec<T>) -> String {
        let items: Vec<String> = items.iter().map(|item| self.1.print(item)).collect();
        if items.is_empty() { String::new() } else { format!(" {}{}", self.0, items.join(" and")) }
    }

    fn words(&self) -> Vec<&'static str> {
        [vec![self.0, "and"], self.1.words()].concat()
    }
}

/// The properties of a key that a transaction can compare.
const FIELDS: [&str; 5] = ["value", "version", "create", "mod", "lease"];
const OPERATOR: OneOf<Operator> = OneOf(
    "an operator",
    &[
        ("=", Operator::Equal),
        ("!=", Operator::NotEqual),
        ("<", Operator::Less),
        (">", Operator::Greater),
    ],
);

/// A comparison of one key, such as `version k > 0`. Scripts cannot compare a range of keys.
const COMPARE: Custom<Compare> = Custom {
    parse: |parser| {
        let field = parser.word_of("a field", &FIELDS)?;
        let key = KEY_BYTES.parse(parser)?;
        let operator = OPERATOR.parse(parser)?;
        let target = match field.as_str() {
            "value" => Field::Value(VALUE_BYTES.parse(parser)?),
            "version" => Field::Version(INTEGER.parse(parser)?),
            "create" => Field::Create(INTEGER.parse(parser)?),
            "mod" => Field::Mod(INTEGER.parse(parser)?),
            "lease" => Field::Lease(INTEGER.parse(parser)?),
            _ => unreachable!("the word is one of `FIELDS`"),
        };
        Ok(Compare { operator, ..Compare::equal(key, target) })
    },
    print: |Compare { key, operator, target, .. }| {
        let between = KEY_BYTES.print(key) + &OPERATOR.print(operator);
        match target {
            Field::Value(value) => format!(" value{between}{}", VALUE_BYTES.print(value)),
            Field::Version(version) => format!(" version{between} {version}"),
            Field::Create(revision) => format!(" create{between} {revision}"),
            Field::Mod(revision) => format!(" mod{between} {revision}"),
            Field::Lease(id) => format!(" lease{between} {id}"),
        }
    },
    words: || FIELDS.to_vec(),
};

/// A request inside a transaction. A nested transaction is written in parentheses.
const IN_TXN: Custom<Request> = custom(in_txn, |request| match request {
    Request::Txn { .. } => format!(" ( {request} )"),
    request => REQUEST.print(request),
});

fn in_txn(parser: &mut Parser) -> Parsed<Request> {
    let is_nested = parser.takes("(");
    let keywords: &[&str] = if is_nested { &["txn"] } else { &["put", "get", "delete"] };
    if !keywords.contains(&parser.peek_word().unwrap_or_default()) {
        parser.note_expected(&format!("a request ({})", keywords.join(", ")), keywords.to_vec());
        return Err(Failure::Mismatch);
    }
    let is_unstreamed =
        |request: &Request| !matches!(request, Request::Get { how, .. } if how.has("streamed"));
    let request =
        Check(REQUEST, is_unstreamed, "a transaction cannot stream a range: remove `streamed`")
            .parse(parser)?;
    if is_nested {
        parser.must_take(")")?;
    }
    Ok(request)
}
