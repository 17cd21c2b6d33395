//! Members as JSON, as etcd writes them into configuration changes, the database and `/members`.
//! Field order, omissions and escapes are those of Go's encoder; IDs are decimal and may exceed
//! 2^53.

use serde::{Deserialize, Deserializer, Serialize};

pub use crate::config::json::{list, to_json};
use crate::id::MemberId;
use crate::membership::MemberInfo;

#[derive(Serialize)]
struct Written<'a> {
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

/// Go's `omitempty` rule for booleans.
pub(crate) fn is_false(value: &bool) -> bool {
    !value
}

#[derive(Deserialize)]
struct Read {
    #[serde(default)]
    id: u64,
    #[serde(rename = "peerURLs", default, deserialize_with = "null_is_default")]
    peer_urls: Vec<String>,
    #[serde(rename = "isLearner", default, deserialize_with = "null_is_default")]
    is_learner: bool,
    #[serde(default, deserialize_with = "null_is_default")]
    name: String,
    #[serde(rename = "clientURLs", default, deserialize_with = "null_is_default")]
    client_urls: Vec<String>,
    #[serde(rename = "isPromote", default, deserialize_with = "null_is_default")]
    is_promote: bool,
}

fn null_is_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// A member's JSON. Empty fields are omitted, except the peer URLs, which become `null`.
pub fn encode_member(member: &MemberInfo) -> String {
    encode(member, false)
}

/// Parses a member's JSON. Unknown fields are ignored.
///
/// # Errors
///
/// If the text is not JSON in the shape of a member.
pub fn decode_member(text: &[u8]) -> Result<MemberInfo, serde_json::Error> {
    Ok(decode(text)?.0)
}

/// A JSON array of members, as `GET /members` returns it, without the final newline.
pub fn encode_members<'a>(members: impl IntoIterator<Item = &'a MemberInfo>) -> String {
    let members: Vec<String> = members.into_iter().map(encode_member).collect();
    format!("[{}]", members.join(","))
}

/// Reads a JSON array of members, in the order in which they are given.
///
/// # Errors
///
/// If the text is not a JSON array of members.
pub fn decode_members(text: &[u8]) -> Result<Vec<MemberInfo>, serde_json::Error> {
    let members: Vec<Read> = serde_json::from_slice(text)?;
    Ok(members.into_iter().map(|read| member(read).0).collect())
}

pub(super) fn encode(member: &MemberInfo, is_promote: bool) -> String {
    to_json(&Written {
        id: member.id.0,
        peer_urls: Some(member.peer_urls.as_slice()).filter(|urls| !urls.is_empty()),
        is_learner: member.is_learner,
        name: &member.name,
        client_urls: &member.client_urls,
        is_promote,
    })
}

/// Parses a member and the `isPromote` field.
pub(super) fn decode(text: &[u8]) -> Result<(MemberInfo, bool), serde_json::Error> {
    Ok(member(serde_json::from_slice(text)?))
}

fn member(read: Read) -> (MemberInfo, bool) {
    let member = MemberInfo {
        id: MemberId(read.id),
        name: read.name,
        peer_urls: read.peer_urls,
        client_urls: read.client_urls,
        is_learner: read.is_learner,
    };
    (member, read.is_promote)
}
