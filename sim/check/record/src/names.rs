//! Replaces member IDs with member names in user-facing text. etcd and the checkers refer to
//! members by IDs of sixteen hex digits, which a reader would have to look up.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::{Body, Command, MemberIndex, MemberName, MembershipChange, PerMember, RunRecord};

/// Member IDs are hashes, so they rarely have fewer digits than this.
const DIGITS_MIN: usize = 12;
/// A member ID has 64 bits.
const DIGITS_MAX: usize = 16;

/// Member index and name, by member ID.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Names(BTreeMap<u64, (MemberIndex, String)>);

impl Names {
    /// Collects the names from a run's white-box observations and member lists.
    pub fn of(run: &RunRecord) -> Names {
        let mut indices = run.identities();
        for (identity, name) in listed(run) {
            if let Some(index) = run.history.members.index_where(|member| member.0 == name) {
                indices.entry(identity).or_insert(index);
            }
        }
        // The ID 0 stands for one that is not known.
        indices.remove(&0);
        let mut names = BTreeMap::new();
        for (&identity, &index) in &indices {
            let Some(MemberName(host)) = run.history.members.at(index) else { continue };
            // A host that was removed and added again has had two member IDs.
            let has_one_id = indices.values().filter(|other| **other == index).count() == 1;
            let name = if has_one_id { host.clone() } else { format!("{host} ({identity:x})") };
            names.insert(identity, (index, name));
        }
        Names(names)
    }

    /// Replaces the member IDs in `text` with names.
    pub fn replace_ids<'a>(&self, text: &'a str) -> Cow<'a, str> {
        let mut replaced = String::new();
        // `replaced` stands for the text before this offset.
        let mut done = 0;
        let is_in_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
        let bytes = text.as_bytes();
        let mut at = 0;
        while at < bytes.len() {
            let length = bytes[at..].iter().take_while(|byte| is_in_word(**byte)).count();
            if (DIGITS_MIN..=DIGITS_MAX).contains(&length)
                && let Ok(identity) = u64::from_str_radix(&text[at..at + length], 16)
                && let Some((_, name)) = self.0.get(&identity)
                // An ID that is already part of its name stays: `n1 (8211f1d0f64f3269)`. The range
                // includes one byte after the ID, for the closing parenthesis.
                && !text.get(..=at + length).is_some_and(|before| before.ends_with(name))
            {
                replaced.push_str(&text[done..at]);
                replaced.push_str(name);
                done = at + length;
            }
            at += length.max(1);
        }
        if done == 0 {
            return Cow::Borrowed(text);
        }
        replaced.push_str(&text[done..]);
        Cow::Owned(replaced)
    }

    /// A member's name, or its ID in hex if the name is unknown.
    pub fn of_identity(&self, identity: u64) -> String {
        self.0.get(&identity).map_or_else(|| format!("{identity:x}"), |(_, name)| name.clone())
    }

    /// The member index for a member ID.
    pub fn index_of(&self, identity: u64) -> Option<MemberIndex> {
        self.0.get(&identity).map(|(index, _)| *index)
    }
}

/// Member IDs and names from published attributes, configuration changes and member lists.
fn listed(run: &RunRecord) -> Vec<(u64, &str)> {
    let mut found = Vec::new();
    for entry in &run.internals.committed {
        match &entry.command {
            Command::Attributes { member, name, .. } => found.push((*member, name.as_str())),
            Command::ConfChange { change: Some(MembershipChange::Add(added)), .. } => {
                found.push((added.id, &added.name));
            }
            _ => {}
        }
    }
    for operation in &run.history.operations {
        if let Some(Body::Members { members, .. }) = operation.body() {
            found.extend(members.iter().map(|member| (member.id, member.name.as_str())));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RaftRole;
    use crate::samples::RecordBuilder;

    #[test]
    fn member_ids_in_text_are_replaced_with_names() {
        let mut history = RecordBuilder::new(2);
        history.run.internals.identities = vec![0x8211_f1d0_f64f_3269, 0x0bc3_c398_fb3c_1467];
        let names = Names::of(&history.run);
        assert_eq!(
            names.replace_ids(
                "[8211f1d0f64f3269 bc3c398fb3c1467] of 8211f1d0f64f32690, x8211f1d0f64f3269"
            ),
            "[n1 n2] of 8211f1d0f64f32690, x8211f1d0f64f3269"
        );
        assert_eq!(names.replace_ids("äö 8211f1d0f64f3269 ü"), "äö n1 ü");
        assert!(matches!(names.replace_ids("nobody"), Cow::Borrowed("nobody")));
    }

    #[test]
    fn a_host_with_two_member_ids_is_named_with_the_id() {
        let mut history = RecordBuilder::new(1);
        history.raft(1, 0, RaftRole::Follower, 1, 0);
        history.run.internals.raft[0].identity = 0x8211_f1d0_f64f_3269;
        history.run.internals.identities = vec![0x91bc_3c39_8fb3_c146];
        let names = Names::of(&history.run);
        assert_eq!(names.replace_ids("8211f1d0f64f3269 is gone"), "n1 (8211f1d0f64f3269) is gone");
        assert_eq!(names.replace_ids("n1 (8211f1d0f64f3269)"), "n1 (8211f1d0f64f3269)");
    }
}
