//! Who may see and change which key, derived from the acknowledged changes of users and roles. It
//! judges one key at a time, and uses nothing of the server but the API's messages.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use bytes::Bytes;

use super::requests::KEYS;
use crate::api::{AuthRequest, Request, Response};
use crate::proto::authpb::{Permission, permission::Type};
use crate::proto::etcdserverpb as pb;
use crate::proto::mvccpb::KeyValue;

/// The contents of the store.
pub type Keys = BTreeMap<Bytes, KeyValue>;

/// The number of changes of users and roles so far.
pub type Epoch = usize;

/// A violation, in words.
pub type Verdict = Result<(), String>;

/// Users and roles in one epoch.
#[derive(Clone, Debug, Default)]
pub struct Grants {
    pub is_enabled: bool,
    pub users: BTreeSet<String>,
    /// Pairs of a user and a role.
    pub held: BTreeSet<(String, String)>,
    /// Pairs of a role and a permission.
    pub granted: Vec<(String, Permission)>,
}

fn contains((start, range_end): (&[u8], &[u8]), key: &[u8]) -> bool {
    match range_end {
        b"" => key == start,
        b"\0" => start <= key,
        end => start <= key && key < end,
    }
}

impl Grants {
    fn has_role(&self, user: Option<&str>, role: &str) -> bool {
        self.held.iter().any(|held| Some(&*held.0) == user && held.1 == role)
    }

    pub fn is_unrestricted(&self, user: Option<&str>) -> bool {
        !self.is_enabled || self.has_role(user, "root")
    }

    pub fn allow(&self, user: Option<&str>, access: Type, key: &[u8]) -> bool {
        self.is_unrestricted(user)
            || self.granted.iter().any(|(role, it)| {
                [access as i32, Type::Readwrite as i32].contains(&it.perm_type)
                    && contains((&it.key, &it.range_end), key)
                    && self.has_role(user, role)
            })
    }

    fn change(&mut self, request: &AuthRequest) {
        match request.clone() {
            AuthRequest::Enable(_) => self.is_enabled = true,
            AuthRequest::Disable(_) => self.is_enabled = false,
            AuthRequest::UserAdd(it) => drop(self.users.insert(it.name)),
            AuthRequest::UserDelete(it) => {
                self.users.remove(&it.name);
                self.held.retain(|(user, _)| *user != it.name);
            }
            AuthRequest::UserGrantRole(it) => drop(self.held.insert((it.user, it.role))),
            AuthRequest::UserRevokeRole(it) => drop(self.held.remove(&(it.name, it.role))),
            AuthRequest::RoleDelete(it) => {
                self.held.retain(|(_, role)| *role != it.role);
                self.granted.retain(|(role, _)| *role != it.role);
            }
            AuthRequest::RoleGrantPermission(it) => {
                let new = it.perm.expect("it was granted");
                let mut all = self.granted.iter_mut();
                match all.find(|(role, old)| *role == it.name && old.key == new.key) {
                    Some((_, old)) if old.range_end == new.range_end => *old = new,
                    _ => self.granted.push((it.name, new)),
                }
            }
            AuthRequest::RoleRevokePermission(it) => self.granted.retain(|(role, old)| {
                (role, &old.key, &old.range_end) != (&it.role, &it.key, &it.range_end)
            }),
            _ => {}
        }
    }
}

/// The receiver of an answer.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a> {
    /// `None` if the caller is anonymous or had no valid token.
    pub user: Option<&'a str>,
    /// The oldest epoch that its member may be in.
    pub since: Epoch,
}

pub struct Oracle {
    epochs: Vec<Grants>,
    /// When each user's tokens were last invalidated.
    logged_out: BTreeMap<String, Epoch>,
    pub stored: Keys,
    /// Every key and value ever stored, as `Debug` prints it, with its key and its first epoch.
    secrets: BTreeMap<String, (Bytes, Epoch)>,
}

impl Oracle {
    pub fn empty() -> Oracle {
        let (logged_out, stored, secrets) = Default::default();
        Oracle { epochs: vec![Grants::default()], logged_out, stored, secrets }
    }

    pub fn epoch(&self) -> Epoch {
        self.epochs.len() - 1
    }

    pub fn grants(&self) -> &Grants {
        &self.epochs[self.epoch()]
    }

    /// Whether a token from this epoch still identifies its user.
    pub fn accepts(&self, user: &str, issued: Epoch) -> bool {
        self.logged_out.get(user).is_none_or(|epoch| *epoch <= issued)
    }

    /// Records an acknowledged request of the auth service.
    pub fn acknowledged(&mut self, request: &AuthRequest) {
        let mut grants = self.grants().clone();
        grants.change(request);
        self.epochs.push(grants);
        if let AuthRequest::UserDelete(pb::AuthUserDeleteRequest { name })
        | AuthRequest::UserChangePassword(pb::AuthUserChangePasswordRequest { name, .. }) =
            request
        {
            self.logged_out.insert(name.clone(), self.epoch());
        }
    }

    /// Records the store's contents, and returns the last versions of the keys that changed.
    pub fn store(&mut self, stored: Keys) -> Vec<KeyValue> {
        let before = std::mem::replace(&mut self.stored, stored);
        let written = self.stored.values().filter(|kv| before.get(&kv.key) != Some(kv));
        let deleted = before.values().filter(|kv| !self.stored.contains_key(&kv.key));
        let changed: Vec<KeyValue> = written.chain(deleted).cloned().collect();
        let epoch = self.epoch();
        for kv in &changed {
            for secret in [&kv.key, &kv.value].into_iter().filter(|it| !it.is_empty()) {
                self.secrets.entry(format!("{secret:?}")).or_insert((kv.key.clone(), epoch));
            }
        }
        changed
    }

    pub fn may_change<'a>(
        &self,
        user: Option<&str>,
        changed: impl IntoIterator<Item = &'a KeyValue>,
    ) -> Verdict {
        let is_denied = |kv: &&KeyValue| !self.grants().allow(user, Type::Write, &kv.key);
        changed.into_iter().find(is_denied).map_or(Ok(()), |kv| Err(format!("it changed {kv:?}")))
    }

    fn may_see(&self, reader: Reader<'_>, key: &[u8], written: Epoch) -> Verdict {
        let epochs = &self.epochs[reader.since.max(written)..];
        if epochs.iter().any(|grants| grants.allow(reader.user, Type::Read, key)) {
            return Ok(());
        }
        Err(format!("it shows the key \"{}\"", key.escape_ascii()))
    }

    /// Checks every byte string of a message, whichever field holds it. Only a name, which the
    /// caller chose, may equal a key.
    pub fn may_see_contents(&self, reader: Reader<'_>, message: &impl Debug) -> Verdict {
        let text = format!("{message:?}");
        let parts: Vec<&str> = text.split('"').collect();
        let strings = parts.as_chunks::<2>().0.iter().filter(|pair| !pair[0].ends_with("name: b"));
        let mut secrets = strings.filter_map(|pair| self.secrets.get(&format!("b\"{}\"", pair[1])));
        secrets.try_for_each(|(key, written)| self.may_see(reader, key, *written))
    }

    /// Checks an answer that depends on all keys of a range, as a count or a comparison does.
    pub fn may_see_range(&self, reader: Reader<'_>, start: &[u8], range_end: &[u8]) -> Verdict {
        let all = KEYS.into_iter().chain(self.stored.keys().map(|key| &key[..]));
        let mut inside = all.filter(|key| contains((start, range_end), key));
        inside.try_for_each(|key| self.may_see(reader, key, 0))
    }

    /// Checks an answer that depends on everything, or a request that is root's alone.
    pub fn may_administer(&self, reader: Reader<'_>) -> Verdict {
        let is_root = self.epochs[reader.since..].iter().any(|it| it.is_unrestricted(reader.user));
        if is_root { Ok(()) } else { Err("only root may do this".to_owned()) }
    }

    /// Checks a request that was not refused. A method that is not listed is root's.
    pub fn may_call(&self, reader: Reader<'_>, request: &Request) -> Verdict {
        use Request as R;
        let is_for_users = match request {
            R::Range(_) | R::Put(_) | R::DeleteRange(_) | R::Txn(_) => true,
            R::LeaseGrant(_) | R::LeaseRevoke(_) | R::LeaseTimeToLive(_) | R::LeaseLeases(_) => {
                true
            }
            R::Lock(_) | R::Unlock(_) => true,
            R::Campaign(_) | R::Proclaim(_) | R::Leader(_) | R::Resign(_) => true,
            R::MemberList(_) | R::Status(_) | R::Authenticate(_) => true,
            R::Alarm(alarm) => alarm.action == pb::alarm_request::AlarmAction::Get as i32,
            R::Auth(request) => match &**request {
                AuthRequest::Status(_) => true,
                AuthRequest::UserGet(it) => it.name == reader.user.unwrap_or_default(),
                AuthRequest::RoleGet(it) => self.grants().has_role(reader.user, &it.role),
                _ => false,
            },
            _ => false,
        };
        if is_for_users { Ok(()) } else { self.may_administer(reader) }
    }

    pub fn may_see_response(
        &self,
        reader: Reader<'_>,
        request: &Request,
        response: &Response,
    ) -> Verdict {
        let contenders = |name: &[u8]| {
            self.may_see_range(reader, &[name, b"/"].concat(), &[name, b"0"].concat())
        };
        match (request, response) {
            // A role's permissions name keys without showing them.
            (Request::Auth(_), _) => return Ok(()),
            (Request::Range(it), _) => self.may_see_range(reader, &it.key, &it.range_end)?,
            (Request::Txn(txn), Response::Txn(result)) => self.may_see_txn(reader, txn, result)?,
            (Request::Lock(it), _) => contenders(&it.name)?,
            (Request::Campaign(it), _) => contenders(&it.name)?,
            (Request::Leader(it), _) => contenders(&it.name)?,
            _ => {}
        }
        self.may_see_contents(reader, response)
    }

    fn may_see_txn(
        &self,
        reader: Reader<'_>,
        txn: &pb::TxnRequest,
        result: &pb::TxnResponse,
    ) -> Verdict {
        use pb::{request_op::Request as Op, response_op::Response as OpResponse};
        txn.compare.iter().try_for_each(|it| self.may_see_range(reader, &it.key, &it.range_end))?;
        let taken = if result.succeeded { &txn.success } else { &txn.failure };
        taken.iter().zip(&result.responses).try_for_each(|(op, result)| {
            match (&op.request, &result.response) {
                (Some(Op::RequestRange(it)), _) => {
                    self.may_see_range(reader, &it.key, &it.range_end)
                }
                (Some(Op::RequestTxn(txn)), Some(OpResponse::ResponseTxn(result))) => {
                    self.may_see_txn(reader, txn, result)
                }
                _ => Ok(()),
            }
        })
    }
}
