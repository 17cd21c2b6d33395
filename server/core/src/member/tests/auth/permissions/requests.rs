//! Random requests, drawn field by field from the API's protobuf descriptors. A new field is
//! generated without a change here, and a new method fails the test until `decode` knows it.

use bytes::Bytes;
use prost::Message as _;
use prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor,
    Value,
};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::oracle::Keys;
use crate::api::{AuthRequest, Request};
use crate::member::io::{StreamKind, StreamMessage};
use crate::proto::DESCRIPTORS;

/// Keys and range ends: neighbors, prefixes, the bounds of two locks, and the extremes.
pub const KEYS: [&[u8]; 14] = [
    b"\0", b"\0\0", b"a", b"a\0", b"a/", b"a/1", b"a/2", b"a0", b"b", b"b/", b"b/1", b"b0", b"c",
    b"\xff",
];
pub const USERS: [&str; 3] = ["anna", "ben", "carl"];
pub const ROLES: [&str; 4] = ["red", "green", "blue", "root"];
pub const PASSWORD: &str = "word";

/// How deep messages nest: three transactions, and an operation in the innermost.
const DEPTH_MAX: usize = 7;

/// A message for a unary or a streaming method.
#[derive(Clone, Debug)]
pub enum Message {
    Unary(Request),
    Stream(StreamKind, StreamMessage),
}

/// All methods of all services.
pub fn methods() -> Vec<MethodDescriptor> {
    let pool = DescriptorPool::decode(DESCRIPTORS).expect("they were built with the program");
    pool.services().flat_map(|service| service.methods().collect::<Vec<_>>()).collect()
}

pub struct Generator {
    entropy: ChaCha8Rng,
    /// The number of values so far. Each is unique, so that it identifies its key.
    values: u64,
}

/// What makes a request likely to be served.
pub struct Hints<'a> {
    pub stored: &'a Keys,
    /// Keys that the caller may read or write.
    pub granted: Vec<&'static [u8]>,
    /// The index in `KEYS` of the key that was drawn last.
    pub last: usize,
}

impl Generator {
    pub fn new(seed: u64) -> Generator {
        Generator { entropy: ChaCha8Rng::seed_from_u64(seed), values: 0 }
    }

    pub fn below(&mut self, end: usize) -> usize {
        self.entropy.next_u32() as usize % end
    }

    pub fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())].clone()
    }

    pub fn request(&mut self, method: &MethodDescriptor, hints: &mut Hints<'_>) -> Message {
        let message = self.message(&method.input(), hints, 0);
        decode(method.name(), message.encode_to_vec().into())
    }

    fn message(
        &mut self,
        kind: &MessageDescriptor,
        hints: &mut Hints<'_>,
        depth: usize,
    ) -> DynamicMessage {
        let mut message = DynamicMessage::new(kind.clone());
        let mut fields: Vec<FieldDescriptor> =
            kind.fields().filter(|it| it.containing_oneof().is_none() && self.is_set(it)).collect();
        fields.extend(kind.oneofs().map(|oneof| self.pick(&oneof.fields().collect::<Vec<_>>())));
        for field in fields.iter().filter(|_| depth < DEPTH_MAX) {
            let value = if field.is_list() {
                let length = self.pick(&[0, 1, 1, 1, 2]);
                Value::List((0..length).map(|_| self.value(field, hints, depth)).collect())
            } else {
                self.value(field, hints, depth)
            };
            message.set_field(field, value);
        }
        message
    }

    fn is_set(&mut self, field: &FieldDescriptor) -> bool {
        let percent = match (field.name(), field.kind()) {
            // A voter that never starts would cost the quorum.
            ("isLearner", _) => 100,
            ("hashedPassword" | "options", _) => 10,
            ("range_end" | "lease" | "prev_kv" | "keys" | "start_revision", _) => 50,
            ("compare" | "failure", _) => 50,
            ("value" | "permType", _) => 80,
            ("ID" | "TTL" | "rev", _) | (_, Kind::Bytes | Kind::String | Kind::Message(_)) => 97,
            _ => 15,
        };
        self.below(100) < percent
    }

    fn value(&mut self, field: &FieldDescriptor, hints: &mut Hints<'_>, depth: usize) -> Value {
        match field.kind() {
            Kind::Message(kind) => Value::Message(self.message(&kind, hints, depth + 1)),
            Kind::Bool => Value::Bool(true),
            Kind::Enum(kind) if self.below(10) == 0 => {
                Value::EnumNumber(kind.values().len() as i32)
            }
            Kind::Enum(kind) => Value::EnumNumber(self.below(kind.values().len()) as i32),
            Kind::Bytes => Value::Bytes(self.bytes(field.name(), hints)),
            Kind::String => Value::String(self.text(field).to_owned()),
            Kind::Int64 => Value::I64(self.number(field.name(), hints)),
            Kind::Uint64 => Value::U64(self.below(3) as u64),
            other => panic!("no values of type {other:?} for {}", field.full_name()),
        }
    }

    fn bytes(&mut self, field: &str, hints: &mut Hints<'_>) -> Bytes {
        Bytes::from_static(match field {
            "value" => {
                self.values += 1;
                return format!("value {}", self.values).into();
            }
            "name" => self.pick(&[b"a", b"b"]),
            "range_end" => match self.below(8) {
                0 => b"\0",
                1 => self.pick(&KEYS),
                // The end of the granted keys that follow.
                2..5 => {
                    let mut rest = KEYS[hints.last + 1..].iter().copied();
                    rest.find(|key| !hints.granted.contains(key)).unwrap_or(b"\0")
                }
                _ => KEYS[(hints.last + self.pick(&[1, 1, 2, 4, 7])).min(KEYS.len() - 1)],
            },
            _ => {
                let is_free = hints.granted.is_empty() || self.below(6) == 0;
                let key = self.pick(if is_free { &KEYS[..] } else { &hints.granted });
                hints.last = KEYS.partition_point(|known| *known < key);
                key
            }
        })
    }

    fn text(&mut self, field: &FieldDescriptor) -> &'static str {
        let is_of_role = field.parent_message().name().starts_with("AuthRole");
        match field.name() {
            "password" => PASSWORD,
            "peerURLs" => "http://127.0.0.1:1",
            name if name == "role" || is_of_role => {
                let count = if self.below(3) == 0 { ROLES.len() } else { ROLES.len() - 1 };
                self.pick(&ROLES[..count])
            }
            _ => self.pick(&USERS),
        }
    }

    fn number(&mut self, field: &str, hints: &Hints<'_>) -> i64 {
        let newest = hints.stored.values().map(|kv| kv.mod_revision).max().unwrap_or(1);
        let created = hints.stored.get(KEYS[hints.last]).map_or(0, |kv| kv.create_revision);
        match field {
            _ if self.below(30) == 0 => self.pick(&[-1, i64::MIN, i64::MAX]),
            "TTL" => self.pick(&[2, 100, 100]),
            "rev" => created,
            _ if field.contains("revision") => newest + 2 - self.below(25) as i64,
            _ => 1 + self.below(4) as i64,
        }
    }
}

fn decode(method: &str, bytes: Bytes) -> Message {
    macro_rules! methods {
        (
            unary: $($unary:ident $(= $variant:ident)?),*;
            auth: $($auth:ident $(= $auth_variant:ident)?),*;
            streams: $($stream:ident = $kind:ident),*
        ) => {
            match method {
                $(stringify!($unary) => Message::Unary(variant!(Request $unary $($variant)?)),)*
                $(stringify!($auth) => {
                    let request = variant!(AuthRequest $auth $($auth_variant)?);
                    Message::Unary(Request::Auth(Box::new(request)))
                })*
                $(stringify!($stream) => {
                    Message::Stream(StreamKind::$kind, variant!(StreamMessage $kind))
                })*
                other => panic!("the test does not know the method {other}"),
            }
        };
    }
    macro_rules! variant {
        ($of:ident $method:ident $variant:ident) => {
            variant!($of $variant)
        };
        ($of:ident $variant:ident) => {
            $of::$variant(prost::Message::decode(bytes).expect("it was encoded here"))
        };
    }
    methods! {
        unary: Range, Put, DeleteRange, Txn, Compact, LeaseGrant, LeaseRevoke, LeaseTimeToLive,
            LeaseLeases, MemberAdd, MemberRemove, MemberUpdate, MemberPromote, MemberList, Alarm,
            Status, Defragment, Hash, HashKV = HashKv, MoveLeader, Downgrade, Authenticate, Lock,
            Unlock, Campaign, Proclaim, Leader, Resign;
        auth: AuthEnable = Enable, AuthDisable = Disable, AuthStatus = Status, UserAdd, UserGet,
            UserList, UserDelete, UserChangePassword, UserGrantRole, UserRevokeRole, RoleAdd,
            RoleGet, RoleList, RoleDelete, RoleGrantPermission, RoleRevokePermission;
        streams: Watch = Watch, LeaseKeepAlive = KeepAlive, Snapshot = Snapshot,
            RangeStream = Range, Observe = Observe
    }
}
