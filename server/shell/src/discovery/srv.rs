//! Discovers cluster members from a domain's SRV records: `--discovery-srv` (contract-cluster.md,
//! section 2.6; RFC 2782).

use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use detcd::config::Config;
use detcd::config::url::Url;
use detcd::report::{Level, LogLine};
use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, RCODE, TYPE};

use super::DiscoveryError;
use crate::addresses::resolve;

/// Peer URL schemes and their SRV service names.
const SERVICES: [(&str, &str); 2] = [("https", "etcd-server-ssl"), ("http", "etcd-server")];

/// The system resolver's default timeout and number of attempts.
const TIMEOUT: Duration = Duration::from_secs(5);
const ATTEMPTS: u32 = 2;
const DNS_PORT: u16 = 53;
const SETTINGS: &str = "/etc/resolv.conf";

/// The maximum size of a UDP response.
const DATAGRAM_MAX: usize = 4096;

/// Whether to run SRV discovery. A member with a log already knows its cluster.
pub fn is_needed(config: &Config, has_log: bool) -> bool {
    !has_log && !config.discovery_srv.is_empty()
}

/// Returns the members in the records, in the format of `--initial-cluster`.
///
/// # Errors
///
/// If the peer URLs do not resolve, no record is found, or none names this member.
pub fn members(config: &Config, log: &dyn Fn(LogLine)) -> Result<String, DiscoveryError> {
    let settings = std::fs::read_to_string(SETTINGS).unwrap_or_default();
    members_by(config, &name_servers(&settings), log).map_err(DiscoveryError)
}

/// The name servers in `resolv.conf`, or localhost if it has none.
fn name_servers(settings: &str) -> Vec<SocketAddr> {
    let named = settings.lines().filter_map(|line| line.trim().strip_prefix("nameserver"));
    let addresses = named.filter_map(|address| address.trim().parse::<IpAddr>().ok());
    let servers: Vec<_> = addresses.map(|address| (address, DNS_PORT).into()).collect();
    match servers.is_empty() {
        true => vec![(Ipv4Addr::LOCALHOST, DNS_PORT).into()],
        false => servers,
    }
}

fn members_by(
    config: &Config,
    servers: &[SocketAddr],
    log: &dyn Fn(LogLine),
) -> Result<String, String> {
    let own = own_addresses(config)?;
    let suffix = config.flags.text("discovery-srv-name");
    let mut members = Vec::new();
    let mut wrong = Vec::new();
    for (scheme, service) in SERVICES {
        let service = match suffix {
            "" => service.to_owned(),
            suffix => format!("{service}-{suffix}"),
        };
        let name = format!("_{service}._tcp.{}", config.discovery_srv);
        let found = look_up(servers, &name).and_then(|hosts| {
            named(config, &own, (scheme, &service), hosts).map_err(io::Error::other)
        });
        match found {
            Ok(found) => members.extend(found),
            Err(error) => {
                wrong.push(format!("error querying DNS SRV records for _{service} {error}"));
            }
        }
    }
    if !wrong.is_empty() {
        let line = LogLine::new(Level::Warn, "failed to resolve during SRV discovery");
        log(line.with("error", wrong.join("\n")));
    }
    if members.is_empty() {
        return Err(wrong.join("\n"));
    }
    for member in &members {
        let line = LogLine::new(Level::Info, "got bootstrap from DNS for etcd-server");
        log(line.with("node", member.as_str()));
    }
    let is_own = |member: &String| member.split('=').next() == Some(&config.name);
    match members.iter().any(is_own) {
        true => Ok(members.join(",")),
        false => Err(format!("cannot find local etcd member {:?} in SRV records", config.name)),
    }
}

/// The schemes and resolved addresses of this member's advertised peer URLs.
fn own_addresses(config: &Config) -> Result<Vec<(String, SocketAddr)>, String> {
    let mut own = Vec::new();
    for url in &config.initial_advertise_peer_urls {
        let url = Url::parse(url).map_err(|error| error.to_string())?;
        let (host, port) = url.host_port().ok_or_else(|| format!("{} has no port", url.host))?;
        let address = resolve(host, port).map_err(|error| format!("{host}: {error}"))?;
        own.push((url.scheme, address));
    }
    Ok(own)
}

/// Names the hosts of a service: this member keeps its name, and the others are numbered.
fn named(
    config: &Config,
    own: &[(String, SocketAddr)],
    (scheme, service): (&str, &str),
    hosts: Vec<(String, u16)>,
) -> Result<Vec<String>, String> {
    let mut members = Vec::new();
    let mut others = 0;
    for (host, port) in hosts {
        // A host that does not resolve cannot be joined.
        let Ok(address) = resolve(&host, &port.to_string()) else { continue };
        let url = format!("{scheme}://{host}:{port}");
        let name = match own.iter().find(|(_, own)| *own == address) {
            Some((expected, _)) if expected != scheme => {
                return Err(format!(
                    "bootstrap at {url} from DNS for {service} has scheme mismatch with expected \
                     peer {expected}://{address}"
                ));
            }
            Some(_) => config.name.clone(),
            None => {
                others += 1;
                (others - 1).to_string()
            }
        };
        members.push(format!("{name}={url}"));
    }
    Ok(members)
}

/// The hosts and ports in a name's SRV records, in order of priority.
fn look_up(servers: &[SocketAddr], name: &str) -> io::Result<Vec<(String, u16)>> {
    let question = question(name)?;
    let mut failure = io::Error::other("no name server configured");
    for server in servers.iter().cycle().take(servers.len() * ATTEMPTS as usize) {
        let answer = ask(*server, &question).and_then(|answer| hosts(&answer));
        match answer {
            Ok(Some(hosts)) => return Ok(hosts),
            Ok(None) => {
                let text = format!("lookup {name} on {server}: no such host");
                return Err(io::Error::new(ErrorKind::NotFound, text));
            }
            Err(error) => {
                failure =
                    io::Error::new(error.kind(), format!("lookup {name} on {server}: {error}"));
            }
        }
    }
    Err(failure)
}

fn question(name: &str) -> io::Result<Vec<u8>> {
    // An attacker who could guess this id is already on this host or the path to its name server.
    let mut packet = Packet::new_query(std::process::id() as u16);
    packet.set_flags(PacketFlag::RECURSION_DESIRED);
    let name = Name::new(name).map_err(io::Error::other)?;
    packet.questions.push(Question::new(name, TYPE::SRV.into(), CLASS::IN.into(), false));
    packet.build_bytes_vec().map_err(io::Error::other)
}

/// Queries over UDP, and retries over TCP if the response is truncated.
fn ask(server: SocketAddr, question: &[u8]) -> io::Result<Vec<u8>> {
    let here: SocketAddr = match server {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (std::net::Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let socket = UdpSocket::bind(here)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.connect(server)?;
    socket.send(question)?;
    let mut answer = vec![0; DATAGRAM_MAX];
    loop {
        let size = socket.recv(&mut answer)?;
        if answer[..size].starts_with(&question[..2]) {
            answer.truncate(size);
            break;
        }
    }
    let is_cut = |answer: &[u8]| answer.get(2).is_some_and(|flags| flags & 0x02 != 0);
    if !is_cut(&answer) {
        return Ok(answer);
    }
    let mut stream = TcpStream::connect_timeout(&server, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(&[&(question.len() as u16).to_be_bytes(), question].concat())?;
    let mut length = [0; 2];
    stream.read_exact(&mut length)?;
    answer.resize(u16::from_be_bytes(length).into(), 0);
    stream.read_exact(&mut answer)?;
    Ok(answer)
}

/// Parses a response. Returns `None` if the name has no SRV records.
fn hosts(answer: &[u8]) -> io::Result<Option<Vec<(String, u16)>>> {
    let answer = Packet::parse(answer).map_err(io::Error::other)?;
    match answer.rcode() {
        RCODE::NoError => {}
        RCODE::NameError => return Ok(None),
        other => return Err(io::Error::other(format!("server misbehaving: {other:?}"))),
    }
    let mut records = Vec::new();
    for answer in &answer.answers {
        if let RData::SRV(record) = &answer.rdata {
            records.push((record.priority, record.target.to_string(), record.port));
        }
    }
    records.sort_unstable();
    let hosts = records.into_iter().map(|(_, host, port)| (host, port));
    Ok(Some(hosts.collect()).filter(|hosts: &Vec<_>| !hosts.is_empty()))
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a name server of its own has a thread")]
mod tests {
    use std::thread;

    use detcd::config::flags::parse;
    use simple_dns::ResourceRecord;
    use simple_dns::rdata::SRV;

    use super::*;

    /// Starts a name server that serves `records`.
    fn server(records: &'static [(&str, u16)]) -> SocketAddr {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        thread::spawn(move || {
            let mut question = [0; 512];
            while let Ok((size, from)) = socket.recv_from(&mut question) {
                let query = Packet::parse(&question[..size]).unwrap();
                let name = query.questions[0].qname.clone();
                let mut answer = Packet::new_reply(query.id());
                for (index, (known, port)) in records.iter().enumerate() {
                    if *known == name.to_string() {
                        let target = Name::new("localhost").unwrap();
                        let priority = index as u16;
                        let weight = 0;
                        let port = *port;
                        let rdata = RData::SRV(SRV { priority, weight, port, target });
                        let record = ResourceRecord::new(name.clone(), CLASS::IN, 60, rdata);
                        answer.answers.push(record);
                    }
                }
                if answer.answers.is_empty() {
                    *answer.rcode_mut() = RCODE::NameError;
                }
                socket.send_to(&answer.build_bytes_vec().unwrap(), from).unwrap();
            }
        });
        address
    }

    fn config(url: &str, more: &[(&str, &str)]) -> Config {
        let flags = [("name", "own"), ("discovery-srv", "example.com")];
        let urls = [("initial-advertise-peer-urls", url), ("listen-peer-urls", url)];
        let all = flags.iter().chain(&urls).chain(more);
        let all: Vec<_> =
            all.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        parse(&all).unwrap()
    }

    const RECORDS: &[(&str, u16)] = &[
        ("_etcd-server._tcp.example.com", 2380),
        ("_etcd-server._tcp.example.com", 2480),
        ("_etcd-server._tcp.example.com", 2580),
        ("_etcd-server-ssl-blue._tcp.example.com", 2680),
    ];

    #[test]
    fn a_domain_names_the_members_of_a_cluster() {
        let server = server(RECORDS);
        let find =
            |url: &str, more: &[(&str, &str)]| members_by(&config(url, more), &[server], &|_| {});
        assert_eq!(
            find("http://127.0.0.1:2480", &[]).unwrap(),
            "0=http://localhost:2380,own=http://localhost:2480,1=http://localhost:2580"
        );
        let stranger = find("http://127.0.0.1:1", &[]).unwrap_err();
        assert_eq!(stranger, "cannot find local etcd member \"own\" in SRV records");
        let blue = [("discovery-srv-name", "blue")];
        assert_eq!(find("https://127.0.0.1:2680", &blue).unwrap(), "own=https://localhost:2680");
        let mismatch = find("http://127.0.0.1:2680", &blue).unwrap_err();
        assert!(mismatch.contains("scheme mismatch with expected peer http://"), "{mismatch}");
    }

    #[test]
    fn lookup_errors_name_the_record_and_the_server() {
        let server = server(&[]);
        let error = members_by(&config("http://127.0.0.1:1", &[]), &[server], &|_| {}).unwrap_err();
        let first = format!(
            "error querying DNS SRV records for _etcd-server-ssl lookup \
             _etcd-server-ssl._tcp.example.com on {server}: no such host"
        );
        assert_eq!(error.lines().next(), Some(&*first));
        assert_eq!(error.lines().count(), 2);
    }

    #[test]
    fn no_damaged_answer_causes_a_panic() {
        let answer = ask(server(RECORDS), &question(RECORDS[0].0).unwrap()).unwrap();
        assert_eq!(hosts(&answer).unwrap().unwrap().len(), 3);
        for index in 0..answer.len() {
            assert!(hosts(&answer[..index]).is_err(), "cut at {index}");
            let mut damaged = answer.clone();
            for byte in 0..=u8::MAX {
                damaged[index] = byte;
                drop(hosts(&damaged));
            }
        }
    }

    #[test]
    fn name_servers_are_those_of_the_system() {
        let text = "search a\nnameserver 10.0.0.1\n# nameserver 10.0.0.2\nnameserver ::1\n";
        let expected = ["10.0.0.1:53".parse().unwrap(), "[::1]:53".parse().unwrap()];
        assert_eq!(name_servers(text), expected);
        assert_eq!(name_servers(""), ["127.0.0.1:53".parse().unwrap()]);
    }
}
