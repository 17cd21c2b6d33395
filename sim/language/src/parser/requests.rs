//! Parses scripted client operations and their expected responses.

use std::time::Duration;

use detsim_record::{AuthCall, Blob, ConcurrencyCall, Contender, DowngradeAction, Right};

use super::super::ast::{AlarmOf, Answer, Compare, Extent, Operation, Request, SORTS, Target};
use super::super::error::Problem;
use super::super::lexer::TokenKind;
use super::super::value::{self, Parameter, Settings, Value, ValueType, words};
use super::Scope;
use super::cursor::{Cursor, Parsed};

const fn parameter(name: &'static str, kind: ValueType) -> Parameter {
    value::parameter(name, kind, "")
}

const PREFIX: Parameter = parameter("prefix", ValueType::Switch);
const TO: Parameter = parameter("to", ValueType::Text);
const PREV_KV: Parameter = parameter("prev-kv", ValueType::Switch);
const SERIALIZABLE: Parameter = parameter("serializable", ValueType::Switch);
const LEASE: Parameter = parameter("lease", ValueType::Integer);
const REV: Parameter = parameter("rev", ValueType::Integer);

/// Range options other than the keys, in canonical order.
const RANGE: [Parameter; 11] = [
    parameter("serializable", ValueType::Switch),
    REV,
    parameter("limit", ValueType::Integer),
    parameter("count-only", ValueType::Switch),
    parameter("keys-only", ValueType::Switch),
    parameter("sort", ValueType::Words(&words(&SORTS))),
    parameter("descending", ValueType::Switch),
    parameter("min-mod", ValueType::Integer),
    parameter("max-mod", ValueType::Integer),
    parameter("min-create", ValueType::Integer),
    parameter("max-create", ValueType::Integer),
];

/// The requests allowed in a transaction; `(` opens a nested transaction.
const IN_TXN: [&str; 4] = ["put", "get", "delete", "("];

impl Scope {
    pub(super) fn operation(&self, word: &str, cursor: &mut Cursor) -> Parsed<Operation> {
        let via = self.via(cursor)?;
        let timeout = match cursor.pull("timeout") {
            None => None,
            Some((_, text)) if value::duration(&text).is_some() => value::duration(&text),
            Some((column, text)) => {
                let what = format!("`timeout=` takes a duration like `1.5s`, found `{text}`");
                return Err((column, Problem::Invalid(what)));
            }
        };
        let request = self.request(word, cursor)?;
        cursor.would_take("`via=`", ["via", "timeout"]);
        Ok(Operation { request, via, timeout, expect: self.answers(cursor)? })
    }

    /// `via=n1`, at any position.
    pub(super) fn via(&self, cursor: &mut Cursor) -> Parsed<Option<Target>> {
        let Some((column, text)) = cursor.pull("via") else { return Ok(None) };
        let target = self.find_target(&text).filter(Target::is_one);
        target.map(Some).ok_or_else(|| {
            let known = self.members.join(", ");
            let what =
                format!("`via=` takes a member ({known}), leader, follower or any, found `{text}`");
            (column, Problem::Invalid(what))
        })
    }

    fn request(&self, word: &str, cursor: &mut Cursor) -> Parsed<Request> {
        Ok(match word {
            "watch" => watch(cursor)?,
            "txn" => self.txn(cursor)?,
            "compact" => compact(cursor)?,
            "lease-grant" => lease_grant(cursor)?,
            "lease-revoke" => Request::LeaseRevoke { id: cursor.integer("a lease's id")? },
            "lease-keep-alive" => Request::LeaseKeepAlive { id: cursor.integer("a lease's id")? },
            "lease-time-to-live" => {
                let id = cursor.integer("a lease's id")?;
                let keys = cursor.settings(&[parameter("keys", ValueType::Switch)])?.has("keys");
                Request::LeaseTimeToLive { id, keys }
            }
            "lease-list" => Request::LeaseList,
            "member-add" => {
                let member = self.member(cursor)?;
                let settings = cursor.settings(&[
                    parameter("learner", ValueType::Switch),
                    parameter("urls", ValueType::Text),
                ])?;
                let urls = self.urls(cursor, &settings)?;
                Request::MemberAdd { member, learner: settings.has("learner"), urls }
            }
            "member-remove" => Request::MemberRemove { member: self.member(cursor)? },
            "member-update" => {
                let member = self.member(cursor)?;
                let settings = cursor.settings(&[parameter("urls", ValueType::Text)])?;
                match self.urls(cursor, &settings)? {
                    Some(urls) => Request::MemberUpdate { member, urls },
                    None => return Err(cursor.unexpected()),
                }
            }
            "member-promote" => Request::MemberPromote { member: self.member(cursor)? },
            "member-list" => {
                let serializable = cursor.settings(&[SERIALIZABLE])?.has("serializable");
                Request::MemberList { serializable }
            }
            "move-leader" => Request::MoveLeader { to: self.target(cursor)? },
            "status" => Request::Status,
            "http" => http(cursor)?,
            "alarm-list" => Request::AlarmList,
            "alarm-raise" => Request::AlarmRaise(self.alarm(cursor)?),
            "alarm-disarm" => {
                let words = AlarmOf::WORDS.map(|(word, _)| word);
                let is_named = cursor.peek_word().is_some_and(|word| words.contains(&word));
                if !is_named {
                    cursor.would_take("an alarm", words);
                    return Ok(Request::AlarmDisarm(None));
                }
                Request::AlarmDisarm(Some(self.alarm(cursor)?))
            }
            "defragment" => Request::Defragment,
            "downgrade" => downgrade(cursor)?,
            "login" | "auth" | "user" | "role" => users(word, cursor)?,
            "save" => Request::Save { backup: cursor.free("a name for the snapshot")? },
            "hash" => hash(cursor)?,
            "lock" | "unlock" | "campaign" | "proclaim" | "resign" | "leader" | "observe" => {
                Request::Concurrency(concurrency(word, cursor)?)
            }
            word => key_request(word, cursor)?,
        })
    }

    fn urls(&self, cursor: &Cursor, settings: &Settings) -> Parsed<Option<String>> {
        let urls = settings.text("urls");
        self.check_variables(cursor, urls.unwrap_or_default())?;
        Ok(urls.map(str::to_owned))
    }

    /// `corrupt n3`, `nospace nobody`.
    fn alarm(&self, cursor: &mut Cursor) -> Parsed<AlarmOf> {
        let words = AlarmOf::WORDS.map(|(word, _)| word);
        let word = cursor.one_of("nospace or corrupt", &words)?;
        let member = match cursor.takes(AlarmOf::NOBODY) {
            true => None,
            false => Some(self.member(cursor)?),
        };
        Ok(alarm_of(word, member))
    }

    /// `; expect ...`, if it follows.
    pub(super) fn answers(&self, cursor: &mut Cursor) -> Parsed<Vec<Answer>> {
        if cursor.peek() != Some(&TokenKind::Semicolon) {
            cursor.would_take("`; expect`", []);
            return Ok(Vec::new());
        }
        cursor.advance();
        cursor.must_take("expect")?;
        let mut answers = Vec::new();
        while answers.is_empty() || !cursor.at_end() {
            answers.push(self.answer(cursor)?);
        }
        Ok(answers)
    }

    fn answer(&self, cursor: &mut Cursor) -> Parsed<Answer> {
        let words = ["ok", "fail", "unknown", "error", "any", "none", "succeeded", "not-succeeded"];
        let parameters = [
            parameter("value", ValueType::Text),
            parameter("count", ValueType::Count),
            parameter("keys", ValueType::Text),
            parameter("events", ValueType::Text),
            parameter("revision", ValueType::Count),
            parameter("hash", ValueType::Text),
            parameter("ttl", ValueType::Duration),
            parameter("nospace", ValueType::Text),
            parameter("corrupt", ValueType::Text),
            parameter("cluster-version", ValueType::Text),
            parameter("metric", ValueType::Text),
        ];
        let expected = "ok, fail, unknown, error, any, none, succeeded, not-succeeded, value=, \
                      count=, keys=, events=, revision=, hash=, ttl=, nospace=, corrupt=, \
                      cluster-version= or metric=";
        match cursor.setting(&parameters)? {
            Some((name, Value::Text(text))) => return self.assertion(&name, text, cursor),
            Some((name, Value::Count(number))) if name == "count" => {
                return Ok(Answer::Count(number as i64));
            }
            Some((_, Value::Count(number))) => return Ok(Answer::Revision(number as i64)),
            Some((_, Value::Duration(ttl))) => return Ok(Answer::Ttl(ttl.as_secs() as i64)),
            _ => {}
        }
        let word = cursor.one_of(expected, &words)?;
        let text = match cursor.peek() {
            Some(TokenKind::Quoted(text)) if matches!(word, "fail" | "unknown" | "error") => {
                text.clone()
            }
            _ => String::new(),
        };
        if !text.is_empty() {
            cursor.advance();
        }
        Ok(match word {
            "ok" => Answer::Ok,
            "fail" => Answer::Fail(text),
            "unknown" => Answer::Unknown(text),
            "error" => Answer::Error(text),
            "any" => Answer::Any,
            "none" => Answer::None,
            "succeeded" => Answer::Succeeded,
            _ => Answer::NotSucceeded,
        })
    }

    /// Converts `name=text` to an assertion on the response.
    fn assertion(&self, name: &str, text: String, cursor: &mut Cursor) -> Parsed<Answer> {
        let listed = |text: &str| text.split(',').map(|it| it.trim().to_owned()).collect();
        Ok(match name {
            "value" => Answer::Value(text),
            "keys" => Answer::Keys(listed(&text)),
            "events" => Answer::Events(listed(&text)),
            "hash" => return self.hash_of(cursor, text),
            "cluster-version" => Answer::ClusterVersion(text),
            "metric" => {
                match text.split_once(' ').map(|(series, value)| (series, value.parse())) {
                    Some((series, Ok(value))) => Answer::Metric(series.to_owned(), value),
                    _ => return cursor.invalid(
                        "`metric=` takes a series and a whole number: \"etcd_server_has_leader 1\"",
                    ),
                }
            }
            _ => {
                let member = (text != AlarmOf::NOBODY).then_some(text);
                if let Some(member) = member.as_ref().filter(|it| !self.is_member_or_bound(it)) {
                    let known = self.members.join(", ");
                    let what =
                        format!("`{name}=` takes a member ({known}) or nobody, found `{member}`");
                    return cursor.invalid(&what);
                }
                Answer::Alarm(alarm_of(name, member))
            }
        })
    }

    fn txn(&self, cursor: &mut Cursor) -> Parsed<Request> {
        let mut compare = Vec::new();
        if cursor.takes("if") {
            compare.push(comparison(cursor)?);
            while cursor.takes("and") {
                compare.push(comparison(cursor)?);
            }
        }
        let success = if cursor.takes("then") { self.branch(cursor)? } else { Vec::new() };
        let failure = if cursor.takes("else") { self.branch(cursor)? } else { Vec::new() };
        if success.is_empty() && failure.is_empty() {
            return Err(cursor.unexpected());
        }
        Ok(Request::Txn { compare, success, failure })
    }

    /// Parses the requests of a transaction's branch. Nested transactions are parenthesized.
    fn branch(&self, cursor: &mut Cursor) -> Parsed<Vec<Request>> {
        let mut requests = Vec::new();
        loop {
            let word = cursor.one_of("put, get, delete or ( txn", &IN_TXN)?;
            requests.push(match word {
                "(" => {
                    cursor.must_take("txn")?;
                    let inner = self.txn(cursor)?;
                    cursor.must_take(")")?;
                    inner
                }
                word => key_request(word, cursor)?,
            });
            if !cursor.takes("and") {
                return Ok(requests);
            }
        }
    }
}

fn comparison(cursor: &mut Cursor) -> Parsed<Compare> {
    let fields = ["value", "version", "create", "mod", "lease"];
    let field = cursor.one_of("value, version, create, mod or lease", &fields)?;
    let key = cursor.free("a key")?;
    let operator = cursor.one_of("=, !=, < or >", &["=", "!=", "<", ">"])?;
    let operand = match field {
        "value" => cursor.free("a value")?,
        _ => cursor.integer("a whole number")?.to_string(),
    };
    Ok(Compare { field: field.to_owned(), key, operator: operator.to_owned(), operand })
}

fn key_request(word: &str, cursor: &mut Cursor) -> Parsed<Request> {
    let key = cursor.free("a key")?;
    Ok(match word {
        "put" => {
            let value = cursor.free("a value")?;
            let size = parameter("size", ValueType::Size);
            let settings = cursor.settings(&[size, LEASE, PREV_KV])?;
            let size = settings.number("size").unwrap_or(0);
            let lease = settings.integer("lease").unwrap_or(0);
            Request::Put { key, value, size, lease, prev_kv: settings.has("prev-kv") }
        }
        "get" => {
            let settings = cursor.settings(&[&[PREFIX, TO][..], &RANGE].concat())?;
            if settings.words("sort").len() > 1 {
                return cursor.invalid("a range takes only one sort target");
            }
            let extent = extent(cursor, &settings)?;
            Request::Get { key, extent, how: settings.with_defaults(&RANGE) }
        }
        "delete" => {
            let settings = cursor.settings(&[PREFIX, TO, PREV_KV])?;
            let extent = extent(cursor, &settings)?;
            Request::Delete { key, extent, prev_kv: settings.has("prev-kv") }
        }
        _ => unreachable!("every request's word is handled"),
    })
}

/// The default duration of a scripted watch.
const WATCHES: Duration = Duration::from_secs(1);

fn watch(cursor: &mut Cursor) -> Parsed<Request> {
    let key = cursor.free("a key")?;
    let settings = cursor.settings(&[PREFIX, TO, REV, parameter("for", ValueType::Duration)])?;
    let extent = extent(cursor, &settings)?;
    let revision = settings.integer("rev");
    Ok(Request::Watch { key, extent, revision, lasts: settings.duration("for").unwrap_or(WATCHES) })
}

fn extent(cursor: &Cursor, settings: &Settings) -> Parsed<Extent> {
    match (settings.has("prefix"), settings.text("to")) {
        (true, Some(_)) => cursor.invalid("`prefix` and `to=` are mutually exclusive"),
        (true, None) => Ok(Extent::Prefix),
        (false, Some(end)) => Ok(Extent::To(end.to_owned())),
        (false, None) => Ok(Extent::Key),
    }
}

fn compact(cursor: &mut Cursor) -> Parsed<Request> {
    let revision = match cursor.peek_word().and_then(|word| word.parse().ok()) {
        Some(revision) => {
            cursor.advance();
            Some(revision)
        }
        None => {
            cursor.would_take("a revision", []);
            None
        }
    };
    let physical = cursor.settings(&[parameter("physical", ValueType::Switch)])?.has("physical");
    Ok(Request::Compact { revision, physical })
}

fn lease_grant(cursor: &mut Cursor) -> Parsed<Request> {
    let id = cursor.integer("a lease's id")?;
    let ttl = cursor.settings(&[parameter("ttl", ValueType::Duration)])?.duration("ttl");
    match ttl.filter(|ttl| ttl.subsec_nanos() == 0) {
        Some(ttl) => Ok(Request::LeaseGrant { id, ttl_s: ttl.as_secs() as i64 }),
        None => cursor.invalid("a lease needs whole seconds: `ttl=10s`"),
    }
}

fn http(cursor: &mut Cursor) -> Parsed<Request> {
    let path = cursor.free("a path, such as /metrics")?;
    let is_path = path.starts_with('/') && path.bytes().all(|byte| byte.is_ascii_graphic());
    if !is_path || path.starts_with("/v3") {
        return cursor.invalid("`http` takes the path of a page, such as /metrics or /readyz; for /v3, use `option gateway`");
    }
    Ok(Request::Http { path })
}

fn hash(cursor: &mut Cursor) -> Parsed<Request> {
    let settings = cursor.settings(&[REV, parameter("database", ValueType::Switch)])?;
    match (settings.has("database"), settings.integer("rev")) {
        (false, revision) => Ok(Request::Hash { revision: revision.unwrap_or(0) }),
        (true, None) => Ok(Request::HashDatabase),
        (true, Some(_)) => cursor.invalid("`hash database` takes no revision"),
    }
}

fn downgrade(cursor: &mut Cursor) -> Parsed<Request> {
    let words = DowngradeAction::WORDS.map(|(word, _)| word);
    let word = cursor.one_of("validate, enable or cancel", &words)?;
    let action = value::meant(&DowngradeAction::WORDS, word).expect("one of them");
    let version = match action {
        DowngradeAction::Cancel => String::new(),
        _ => cursor.free("a version")?,
    };
    Ok(Request::Downgrade { action, version })
}

/// Parses the requests of the lock and election services.
fn concurrency(word: &str, cursor: &mut Cursor) -> Parsed<ConcurrencyCall> {
    let name = Blob::text(&cursor.free("the name of a lock or an election")?);
    let value = match word {
        "leader" => return Ok(ConcurrencyCall::Leader { name }),
        "observe" => return Ok(ConcurrencyCall::Observe { name }),
        "campaign" | "proclaim" => Blob::text(&cursor.free("a value")?),
        _ => Blob::default(),
    };
    let Some(lease) = cursor.settings(&[LEASE])?.integer("lease").filter(|id| *id != 0) else {
        let what =
            format!("`{word}` needs the contender's lease: `lease=7`, after `lease-grant 7`");
        return cursor.invalid(what);
    };
    let (contender, create_revision) = (Contender { name, lease }, 0);
    Ok(match word {
        "lock" => ConcurrencyCall::Lock(contender),
        "unlock" => ConcurrencyCall::Unlock(contender),
        "campaign" => ConcurrencyCall::Campaign { contender, value },
        "proclaim" => ConcurrencyCall::Proclaim { contender, create_revision, value },
        _ => ConcurrencyCall::Resign { contender, create_revision },
    })
}

/// Parses `login`, `auth`, `user` and `role`.
fn users(word: &str, cursor: &mut Cursor) -> Parsed<Request> {
    match word {
        "login" => {
            let (user, password) = with_password(cursor)?;
            Ok(Request::Login { user, password })
        }
        "auth" => auth(cursor),
        "user" => user(cursor),
        _ => role(cursor),
    }
}

/// `anna password=word`.
fn with_password(cursor: &mut Cursor) -> Parsed<(String, String)> {
    let user = cursor.free("a user")?;
    let settings = cursor.settings(&[parameter("password", ValueType::Text)])?;
    Ok((user, settings.text("password").unwrap_or_default().to_owned()))
}

fn auth(cursor: &mut Cursor) -> Parsed<Request> {
    let word = cursor.one_of("enable, disable or status", &["enable", "disable", "status"])?;
    Ok(Request::Auth(match word {
        "enable" => AuthCall::Enable,
        "disable" => AuthCall::Disable,
        _ => AuthCall::Status,
    }))
}

fn user(cursor: &mut Cursor) -> Parsed<Request> {
    let words = ["add", "delete", "password", "grant", "revoke", "get", "list"];
    let word = cursor.one_of("add, delete, password, grant, revoke, get or list", &words)?;
    Ok(Request::Auth(match word {
        "list" => AuthCall::UserList,
        "get" => AuthCall::UserGet { user: cursor.free("a user")? },
        "add" => {
            let (user, password) = with_password(cursor)?;
            AuthCall::UserAdd { user, password }
        }
        "password" => {
            let (user, password) = with_password(cursor)?;
            AuthCall::UserPassword { user, password }
        }
        "delete" => AuthCall::UserDelete { user: cursor.free("a user")? },
        "grant" => {
            AuthCall::UserGrant { user: cursor.free("a user")?, role: cursor.free("a role")? }
        }
        _ => AuthCall::UserRevoke { user: cursor.free("a user")?, role: cursor.free("a role")? },
    }))
}

fn role(cursor: &mut Cursor) -> Parsed<Request> {
    let words = ["add", "delete", "grant", "revoke", "get", "list"];
    let word = cursor.one_of("add, delete, grant, revoke, get or list", &words)?;
    if word == "list" {
        return Ok(Request::Auth(AuthCall::RoleList));
    }
    let role = cursor.free("a role")?;
    Ok(Request::Auth(match word {
        "get" => AuthCall::RoleGet { role },
        "add" => AuthCall::RoleAdd { role },
        "delete" => AuthCall::RoleDelete { role },
        "grant" => {
            let permission = Right::WORDS.map(|(word, _)| word);
            let word = cursor.one_of("read, write or readwrite", &permission)?;
            let right = value::meant(&Right::WORDS, word).expect("one of them");
            let (key, range_end) = keys(cursor)?;
            AuthCall::RoleGrant { role, right, key, range_end }
        }
        _ => {
            let (key, range_end) = keys(cursor)?;
            AuthCall::RoleRevoke { role, key, range_end }
        }
    }))
}

/// `a`, or `a to=b`.
fn keys(cursor: &mut Cursor) -> Parsed<(Blob, Blob)> {
    let key = cursor.free("a key")?;
    let settings = cursor.settings(&[TO])?;
    Ok((Blob::text(&key), Blob::text(settings.text("to").unwrap_or_default())))
}

fn alarm_of(word: &str, member: Option<String>) -> AlarmOf {
    let alarm = value::meant(&AlarmOf::WORDS, word).expect("the parser has seen an alarm");
    AlarmOf { alarm, member }
}
