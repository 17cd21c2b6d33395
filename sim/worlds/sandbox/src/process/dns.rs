//! The DNS server of each simulated host. It answers at once from the kernel's table of names. It
//! speaks TCP (RFC 7766), which both Go's resolver and glibc's can be told to use, and UDP.

use std::collections::BTreeMap;
use std::net::IpAddr;

use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, PacketFlag, QTYPE, RCODE, ResourceRecord, TYPE};

/// The configuration files that point a guest's resolvers to this server.
pub const FILES: [(&str, &str); 3] = [
    ("etc/hosts", "127.0.0.1 localhost\n"),
    ("etc/nsswitch.conf", "hosts: files dns\n"),
    ("etc/resolv.conf", "nameserver 127.0.0.53\noptions use-vc\n"),
];

/// Removes the complete queries from the front of a TCP stream, and returns their responses. Each
/// message is preceded by its length in two bytes.
pub fn answer(received: &mut Vec<u8>, names: &BTreeMap<String, IpAddr>) -> Vec<u8> {
    let mut responses = Vec::new();
    while let Some((length, rest)) = received.split_first_chunk()
        && let Some(query) = rest.get(..u16::from_be_bytes(*length).into())
    {
        if let Some(response) = respond(query, names) {
            responses.extend((response.len() as u16).to_be_bytes().into_iter().chain(response));
        }
        received.drain(..2 + query.len());
    }
    responses
}

/// The response to an A, AAAA or PTR query, or `None` if the query is malformed. Only IPv4
/// addresses have PTR records.
pub fn respond(query: &[u8], names: &BTreeMap<String, IpAddr>) -> Option<Vec<u8>> {
    let query = Packet::parse(query).ok()?;
    let question = query.questions.first()?;
    let mut response = Packet::new_reply(query.id());
    response.set_flags(PacketFlag::RECURSION_DESIRED | PacketFlag::RECURSION_AVAILABLE);
    response.questions.push(question.clone());
    let asked = question.qname.to_string().to_lowercase();
    // etcd makes a reverse lookup of a peer's address, to match a wildcard name in the peer's
    // certificate.
    let is_asked_in_reverse = |ip: &IpAddr| {
        let reversed: Vec<String> = ip.to_string().rsplit('.').map(str::to_owned).collect();
        asked == reversed.join(".") + ".in-addr.arpa"
    };
    let owners = names.iter().filter(|(_, ip)| is_asked_in_reverse(ip));
    let owners = owners.filter_map(|(name, _)| Some(RData::PTR(Name::new(name).ok()?.into())));
    let owners = Vec::from_iter(owners);
    let data = match (names.get(&asked), question.qtype) {
        (_, QTYPE::TYPE(TYPE::PTR)) if !owners.is_empty() => owners,
        (Some(IpAddr::V4(ip)), QTYPE::TYPE(TYPE::A)) => vec![RData::A((*ip).into())],
        (Some(IpAddr::V6(ip)), QTYPE::TYPE(TYPE::AAAA)) => vec![RData::AAAA((*ip).into())],
        (Some(_), _) => Vec::new(),
        (None, _) => {
            *response.rcode_mut() = RCODE::NameError;
            Vec::new()
        }
    };
    let record = |data| ResourceRecord::new(question.qname.clone(), CLASS::IN, 0, data);
    response.answers.extend(data.into_iter().map(record));
    response.build_bytes_vec().ok()
}
