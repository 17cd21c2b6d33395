//! Lets members with old and with new certificates talk to each other during a change.

use crate::Member;

const TRUST: &str = "peer-trusted-ca-file";
/// The section of a configuration file that has the flags which begin with `peer-`.
const SECTION: &str = "peer-transport-security";

impl Member {
    /// Returns this member with the TLS settings or certificate authorities that it needs in order
    /// to talk to peers configured like `other`. Returns `None` if it needs no addition, or none
    /// can help.
    pub fn trusting(&self, other: &Member) -> Option<Member> {
        if !other.has_tls("peer") {
            return None;
        }
        let mut member = self.clone();
        let theirs = other.get(TRUST).and_then(|path| other.trusted(&path));
        if let Some(path) = self.get(TRUST) {
            let own = member.trusted.iter_mut().find(|trusted| trusted.path == path)?;
            let missing =
                theirs?.authorities.iter().filter(|authority| !own.authorities.contains(authority));
            let missing = Vec::from_iter(missing);
            own.authorities.extend(missing.iter().copied());
            return (!missing.is_empty()).then_some(member);
        }
        if self.has_tls("peer") || self.is_on("peer-auto-tls") {
            return None;
        }
        if let Some((_, own)) = &mut member.file
            && let Some((_, keys)) = &other.file
        {
            own.insert(SECTION.to_owned(), keys.get(SECTION)?.clone());
        }
        member.given.extend(
            other.given.iter().filter(|setting| setting.flag().starts_with("peer-")).cloned(),
        );
        member.certificates.extend(other.certificates.iter().cloned());
        member.trusted.extend(other.trusted.iter().cloned());
        Some(member)
    }
}
