//! Members as JSON, as etcd writes them into configuration changes, the database and `/members`.
//! Field order, omissions and escapes are those of Go's encoder; IDs are decimal and may exceed
//! 2^53.

use serde::{Deserialize, Deserializer, Serialize};

use crate::config::json::to_json;
use crate::id::MemberId;
use crate::membership::MemberInfo;

/// A member in the form in which it is written.
#[derive(Serialize)]
struct EncodedMember<'a> {
    id: u64,
    #[serde(rename = "peerURLs")]
    peer_urls: Option<&'a [String]>,
    #[serde(rename = "isLearner", skip_serializing_if = "is_false")]
    is_learner: bool,
    #[serde(skip_serializing_if = "str::is_empty")]
    name: &'a str,
    #[serde(rename = "clientURLs", skip_serializing_if = "<[String]>::is_empty")]
    client_urls: &'a [String],
    #[serde(rename = "isPromote", skip_serializing_if = "is_false")]
    is_promote: bool,
}

impl EncodedMember<'_> {
    fn of(member: &MemberInfo) -> EncodedMember<'_> {
        EncodedMember {
            id: member.id.0,
            peer_urls: if member.peer_urls.is_empty() { None } else { Some(&member.peer_urls) },
            is_learner: member.is_learner,
            name: &member.name,
            client_urls: &member.client_urls,
            is_promote: false,
        }
    }
}

/// Go's `omitempty` rule for booleans.
pub(crate) fn is_false(value: &bool) -> bool {
    !value
}

/// A member as it was read. As in Go, a field that is missing or `null` has its zero value.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct DecodedMember {
    #[serde(deserialize_with = "null_is_default")]
    id: u64,
    #[serde(rename = "peerURLs", deserialize_with = "null_is_default")]
    peer_urls: Vec<String>,
    #[serde(rename = "isLearner", deserialize_with = "null_is_default")]
    is_learner: bool,
    #[serde(deserialize_with = "null_is_default")]
    name: String,
    #[serde(rename = "clientURLs", deserialize_with = "null_is_default")]
    client_urls: Vec<String>,
    #[serde(rename = "isPromote", deserialize_with = "null_is_default")]
    pub is_promote: bool,
}

impl From<DecodedMember> for MemberInfo {
    fn from(decoded: DecodedMember) -> MemberInfo {
        let DecodedMember { id, peer_urls, is_learner, name, client_urls, .. } = decoded;
        MemberInfo { id: MemberId(id), name, peer_urls, client_urls, is_learner }
    }
}

fn null_is_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// A member's JSON. Empty fields are omitted, except the peer URLs, which become `null`.
pub fn encode_member(member: &MemberInfo) -> String {
    to_json(&EncodedMember::of(member))
}

/// The context of the configuration change that promotes a learner.
pub(super) fn encode_promotion(id: MemberId) -> String {
    let member = MemberInfo { id, ..MemberInfo::default() };
    to_json(&EncodedMember { is_promote: true, ..EncodedMember::of(&member) })
}

/// Parses a member's JSON. Unknown fields are ignored.
///
/// # Errors
///
/// If the text is not JSON in the shape of a member.
pub fn decode_member(text: &[u8]) -> Result<MemberInfo, serde_json::Error> {
    serde_json::from_slice::<DecodedMember>(text).map(MemberInfo::from)
}

/// A JSON array of members, as `GET /members` returns it, without the final newline.
pub fn encode_members<'a>(members: impl IntoIterator<Item = &'a MemberInfo>) -> String {
    let members: Vec<_> = members.into_iter().map(EncodedMember::of).collect();
    to_json(&members)
}

/// Reads a JSON array of members, in the order in which they are given.
///
/// # Errors
///
/// If the text is not a JSON array of members.
pub fn decode_members(text: &[u8]) -> Result<Vec<MemberInfo>, serde_json::Error> {
    let members: Vec<DecodedMember> = serde_json::from_slice(text)?;
    Ok(members.into_iter().map(MemberInfo::from).collect())
}
