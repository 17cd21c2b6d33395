//! The `auth` workload. Administrators change users, passwords, roles and grants, while workers log
//! in as those users and access keys. Grants and requests take their ranges from a few keys, so the
//! ranges overlap, nest and adjoin.
//!
//! Administrators use the scenario's login, which must be root. Each worker logs in separately.

use std::collections::VecDeque;
use std::time::Duration;

use detsim_kernel::seed::{Draw, Stream};
use detsim_language::value::{Entry, Settings, ValueType};
use detsim_record::{
    AuthCall, Blob, Call, Compare, DeleteRange, Operation, Operator, Outcome, Put, Range, Right,
    Target, Txn, TxnOp, Watch,
};
use detsim_spec::errors::NOT_ENABLED;

use super::generator::ValueGenerator;
use super::{Clients, LOGGED_OUT, Pace, Workload, parameter, send, wake_within};

/// The workload's name and parameters.
pub const ENTRY: Entry = Entry {
    name: "auth",
    needs: &[],
    meaning: "users, passwords, roles and grants change while those users log in and work; \
              needs `auth enable` and `login root`",
    parameters: &[
        parameter("clients", ValueType::Count, "6", "number of workers"),
        parameter(
            "rate",
            ValueType::Rate,
            "100/s",
            "operations per second of all workers together",
        ),
        parameter("changes", ValueType::Rate, "8/s", "requests per second of the administrators"),
        parameter(
            "idle",
            ValueType::Span,
            "1s..5s",
            "length of a client's occasional pauses, in which its auth token may expire",
        ),
    ],
};

/// The number of administrators, who have the first slots. There are two so that their changes
/// race.
const ADMINISTRATORS: usize = 2;
/// The number of users, and of roles.
const NAMES: u64 = 3;
const PREFIX: &str = "u";
const KEYS: u64 = 6;
/// The limit on a role's grants. Go's sort is unstable for more than twelve elements, which would
/// make etcd's responses unpredictable.
const GRANTS_MAX: usize = 8;
/// A worker takes the long pause of `idle=` after one request in this many.
const IDLE_ONE_IN: u64 = 60;
/// How long a watch stays open.
const OPEN: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// The workload. Slots are the administrators, then the workers.
pub struct AuthWorkload {
    /// The administrators' queued requests. At first these create the users and roles.
    queued: VecDeque<AuthCall>,
    /// How often each user's password was changed.
    password_changes: [i64; NAMES as usize],
    /// The ranges that each role may have been granted.
    grants: [Vec<(Blob, Blob)>; NAMES as usize],
    workers: Vec<Worker>,
    administrator_pace: Pace,
    worker_pace: Pace,
    idle: (Duration, Duration),
}

struct Worker {
    values: ValueGenerator,
    needs_login: bool,
    has_watch: bool,
}

fn user_name(number: u64) -> String {
    format!("user{number}")
}

fn role_name(number: u64) -> String {
    format!("role{number}")
}

/// A user's password after this many changes.
fn password(changes: i64) -> String {
    format!("word{changes}")
}

fn key(number: u64) -> Blob {
    Blob::text(&format!("{PREFIX}{number}"))
}

/// A random key or range, as `key` and `range_end`.
fn draw_span(stream: &mut Stream) -> (Blob, Blob) {
    let first = stream.below(KEYS);
    let end = match stream.below(5) {
        0 | 1 => Blob::default(),
        2 => key(first + 1),
        _ => key(stream.within(first + 1..=KEYS)),
    };
    (key(first), end)
}

/// A random transaction. It has few parts, so that often only one of them lacks permission.
fn draw_txn(put: &mut dyn FnMut(Blob) -> Put, stream: &mut Stream) -> Txn {
    let mut draw_branch = || {
        let (key, range_end) = draw_span(stream);
        let prev_kv = stream.one_in(3);
        match stream.below(8) {
            0 | 1 => vec![TxnOp::Put(put(key))],
            2 => vec![TxnOp::Range(Range { key, range_end, ..Range::default() })],
            3 => vec![TxnOp::DeleteRange(DeleteRange { key, range_end, prev_kv })],
            4 | 5 => vec![TxnOp::Txn(draw_txn(put, stream))],
            _ => Vec::new(),
        }
    };
    let success = draw_branch();
    let failure = draw_branch();
    let (key, range_end) = draw_span(stream);
    let compare =
        Compare { key, range_end, operator: Operator::Greater, target: Target::Version(0) };
    Txn { compare: if stream.one_in(2) { vec![compare] } else { Vec::new() }, success, failure }
}

impl AuthWorkload {
    /// Creates the workload. `settings` must include the defaults.
    pub fn new(settings: &Settings) -> AuthWorkload {
        let number = |name| settings.number(name).expect("every parameter is set");
        let clients = number("clients") as usize;
        let worker = |slot| Worker {
            values: ValueGenerator::new(PREFIX, slot),
            needs_login: true,
            has_watch: false,
        };
        let users = (0..NAMES)
            .map(|number| AuthCall::UserAdd { user: user_name(number), password: password(0) });
        let roles = (0..NAMES).map(|number| AuthCall::RoleAdd { role: role_name(number) });
        let grants = (0..NAMES)
            .map(|number| AuthCall::UserGrant { user: user_name(number), role: role_name(number) });
        AuthWorkload {
            queued: users.chain(roles).chain(grants).collect(),
            password_changes: Default::default(),
            grants: Default::default(),
            workers: (0..clients).map(worker).collect(),
            administrator_pace: Pace::new(number("changes"), ADMINISTRATORS),
            worker_pace: Pace::new(number("rate"), clients),
            idle: settings.span("idle").expect("every parameter is set"),
        }
    }

    /// A random request of an administrator. Some are invalid, because they name something that
    /// does not exist or exists already.
    fn draw_change(&mut self, stream: &mut Stream) -> AuthCall {
        let of_user = stream.below(NAMES);
        let of_role = stream.below(NAMES);
        let user = user_name(of_user);
        let role = role_name(of_role);
        let changes = &mut self.password_changes[of_user as usize];
        let grants = &mut self.grants[of_role as usize];
        match stream.below(100) {
            0..32 if grants.len() < GRANTS_MAX => {
                let (key, end) = draw_span(stream);
                let range_end = if stream.one_in(12) { Blob::UNBOUNDED } else { end };
                grants.push((key.clone(), range_end.clone()));
                let (_, right) = *stream.pick(&Right::WORDS);
                AuthCall::RoleGrant { role, right, key, range_end }
            }
            // A role that has reached `GRANTS_MAX` gets a revocation in place of a grant.
            0..52 => {
                let (key, range_end) = match grants.len() as u64 {
                    0 => draw_span(stream),
                    count => grants[stream.below(count) as usize].clone(),
                };
                AuthCall::RoleRevoke { role, key, range_end }
            }
            52..63 => AuthCall::UserGrant { user, role },
            63..70 => AuthCall::UserRevoke { user, role },
            70..73 => {
                *changes += 1;
                AuthCall::UserPassword { user, password: password(*changes) }
            }
            73..75 => AuthCall::UserDelete { user },
            75..80 => AuthCall::UserAdd { user, password: password(*changes) },
            80..83 => {
                // Deleting a role changes every user who has it, so all users are read next.
                self.queued
                    .extend((0..NAMES).map(|number| AuthCall::UserGet { user: user_name(number) }));
                self.queued.push_back(AuthCall::RoleAdd { role: role.clone() });
                AuthCall::RoleDelete { role }
            }
            83..87 => AuthCall::RoleAdd { role },
            87..91 => AuthCall::UserGet { user },
            91..97 => AuthCall::RoleGet { role },
            97 => AuthCall::UserList,
            98 => AuthCall::RoleList,
            _ => AuthCall::Status,
        }
    }

    /// A worker's request. One login in five tries the password before the latest. If there was no
    /// change yet, that is a password that the user never had.
    fn draw_work(&mut self, index: usize, stream: &mut Stream) -> Call {
        let number = index as u64 % NAMES;
        let worker = &mut self.workers[index];
        if worker.needs_login {
            let latest = self.password_changes[number as usize];
            let password = password(latest - i64::from(stream.one_in(5)));
            return Call::Authenticate { user: user_name(number), password };
        }
        let (key, range_end) = draw_span(stream);
        let prev_kv = stream.one_in(3);
        // Only reads may reach the keys of other workloads.
        let read_end = if stream.one_in(6) { Blob::UNBOUNDED } else { range_end.clone() };
        let range = Range::between(key.clone(), read_end.clone());
        let mut put = |key| Put { key, value: worker.values.value(0), prev_kv, ..Put::default() };
        match stream.below(100) {
            0..30 => Call::Range(range),
            30..40 => Call::Range(Range { serializable: true, ..range }),
            40..60 => Call::Put(put(key)),
            60..70 => Call::DeleteRange(DeleteRange { key, range_end, prev_kv }),
            70..90 => Call::Txn(Box::new(draw_txn(&mut put, stream))),
            90..95 => Call::Watch(Watch { key, range_end: read_end, ..Watch::default() }),
            // Only root may make the following calls, so a worker must be refused.
            95 => Call::HashKv { revision: 0 },
            96 => Call::Defragment,
            _ => Call::Auth(Box::new(match stream.below(8) {
                0 => AuthCall::UserList,
                1 => AuthCall::RoleList,
                2 => AuthCall::UserAdd { user: user_name(NAMES), password: password(0) },
                3 => AuthCall::RoleDelete { role: role_name(number) },
                4 => AuthCall::UserGrant { user: user_name(number), role: role_name(0) },
                _ => AuthCall::RoleAdd { role: role_name(NAMES) },
            })),
        }
    }
}

impl Workload for AuthWorkload {
    fn slots(&self) -> usize {
        ADMINISTRATORS + self.workers.len()
    }

    fn begin(&mut self, clients: &mut dyn Clients) {
        // Workers begin with a login, which also comes at the administrators' pace.
        for slot in 0..self.slots() {
            self.administrator_pace.rest(slot, clients);
        }
    }

    fn woken(&mut self, slot: usize, clients: &mut dyn Clients) {
        let call = match slot.checked_sub(ADMINISTRATORS) {
            Some(index) if self.workers[index].has_watch => return clients.close(slot),
            Some(index) => self.draw_work(index, clients.stream(slot)),
            None => {
                let next = self.queued.pop_front();
                Call::Auth(Box::new(next.unwrap_or_else(|| self.draw_change(clients.stream(slot)))))
            }
        };
        if let Call::Watch(_) = call {
            self.workers[slot - ADMINISTRATORS].has_watch = true;
            wake_within(slot, OPEN, clients);
        }
        send(slot, call, clients);
    }

    fn completed(
        &mut self,
        slot: usize,
        operation: &Operation,
        outcome: &Outcome,
        clients: &mut dyn Clients,
    ) {
        let Some(index) = slot.checked_sub(ADMINISTRATORS) else {
            // Only a revocation that has succeeded makes room for another grant.
            if let Call::Auth(change) = &operation.call
                && let Outcome::Ok(_) = outcome
                && let AuthCall::RoleRevoke { role: name, key, range_end } = &**change
                && let Some(number) = (0..NAMES).find(|number| role_name(*number) == *name)
            {
                self.grants[number as usize]
                    .retain(|(start, end)| start != key || end != range_end);
            }
            return self.administrator_pace.rest(slot, clients);
        };
        let worker = &mut self.workers[index];
        worker.has_watch = false;
        worker.needs_login = match operation.call {
            Call::Authenticate { .. } => !outcome.is_ok() && !outcome.failed_with(NOT_ENABLED),
            // After a rejected token, a worker often tries it again first, because another member
            // may still accept it.
            _ => outcome.failed_with(LOGGED_OUT) && clients.stream(slot).one_in(3),
        };
        let goes_idle = clients.stream(slot).one_in(IDLE_ONE_IN);
        if worker.needs_login {
            // Logins come at the administrators' pace, which is slower by default.
            self.administrator_pace.rest(slot, clients);
        } else if goes_idle {
            wake_within(slot, self.idle, clients);
        } else {
            self.worker_pace.rest(slot, clients);
        }
    }
}
