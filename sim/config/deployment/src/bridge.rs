//! Lets members with old and with new certificates talk to each other during a change.

use crate::{Member, Side};

/// The section of a configuration file that has the flags which begin with `peer-`.
const PEER_TLS_SECTION: &str = "peer-transport-security";

impl Member {
    /// Returns this member with the TLS settings or certificate authorities that it needs in order
    /// to talk to peers configured like `other`. Returns `None` if it needs no addition, or none
    /// can help.
    pub fn trusting(&self, other: &Member) -> Option<Member> {
        if !other.has_tls(Side::Peer) {
            return None;
        }
        let mut member = self.clone();
        // A member that already verifies its peers only needs their authorities.
        if let Some(path) = self.get("peer-trusted-ca-file") {
            let own = member.trusted.iter_mut().find(|trusted| trusted.path == path)?;
            let mut missing = other.trusted_by(Side::Peer)?.authorities.clone();
            missing.retain(|authority| !own.authorities.contains(authority));
            if missing.is_empty() {
                return None;
            }
            own.authorities.extend(missing);
            return Some(member);
        }
        if self.has_tls(Side::Peer) || self.is_on("peer-auto-tls") {
            return None;
        }
        // A member without TLS for peers takes the other's settings and files, so that it can dial.
        if let Some((_, own)) = &mut member.file
            && let Some((_, keys)) = &other.file
        {
            own.insert(PEER_TLS_SECTION.to_owned(), keys.get(PEER_TLS_SECTION)?.clone());
        }
        member.given.extend(
            other.given.iter().filter(|setting| setting.flag().starts_with("peer-")).cloned(),
        );
        member.certificates.extend(other.certificates.iter().cloned());
        member.trusted.extend(other.trusted.iter().cloned());
        Some(member)
    }
}
