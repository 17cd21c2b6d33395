//! Discovers cluster members from a domain's SRV records: `--discovery-srv` (contract-cluster.md,
//! section 2.6).
//!
//! Members that see different parts of the records would found separate clusters. So a new cluster
//! needs all of them, whereas etcd skips those that it cannot resolve. A member that joins may skip
//! them too, because its list is then compared with the cluster's.

use std::io;
use std::net::SocketAddr;

use detcd::config::url::Url;
use detcd::config::{ClusterState, Config};
use detcd::report::LogLine;

use super::{DiscoveryError, records};
use crate::addresses::resolve;

/// Peer URL schemes and their SRV service names.
const SERVICES: [(&str, &str); 2] = [("https", "etcd-server-ssl"), ("http", "etcd-server")];

/// Whether to run SRV discovery. A member with a log already knows its cluster.
pub fn is_needed(config: &Config, has_log: bool) -> bool {
    !has_log && !config.discovery_srv.is_empty()
}

/// Returns the members in the records, in the format of `--initial-cluster`.
///
/// # Errors
///
/// If the peer URLs do not resolve, no record is found, or none names this member. For a new
/// cluster, also if the lookup of a service fails or one of the records cannot be used.
pub fn members(config: &Config, log: &dyn Fn(LogLine)) -> Result<String, DiscoveryError> {
    members_by(config, records::look_up, log).map_err(DiscoveryError)
}

/// Like `members`, with a resolver that tests can replace.
fn members_by(
    config: &Config,
    look_up: impl Fn(&str) -> io::Result<Vec<(String, u16)>>,
    log: &dyn Fn(LogLine),
) -> Result<String, String> {
    let own = own_addresses(config)?;
    let suffix = config.flags.text("discovery-srv-name");
    let mut members = Vec::new();
    let mut errors = Vec::new();
    let mut is_complete = true;
    for (scheme, service) in SERVICES {
        let service = match suffix {
            "" => service.to_owned(),
            suffix => format!("{service}-{suffix}"),
        };
        let name = format!("_{service}._tcp.{}", config.discovery_srv);
        let mut failures = Vec::new();
        let mut absence = None;
        match look_up(&name) {
            // Most domains offer only one of the two services.
            Ok(hosts) if hosts.is_empty() => absence = Some(format!("lookup {name}: no such host")),
            Ok(hosts) => {
                members.extend(name_hosts(config, &own, scheme, &service, hosts, &mut failures));
            }
            Err(error) => failures.push(format!("lookup {name}: {error}")),
        }
        is_complete &= failures.is_empty();
        for error in failures.into_iter().chain(absence) {
            errors.push(format!("error querying DNS SRV records for _{service} {error}"));
        }
    }
    let error = errors.join("\n");
    if !errors.is_empty() {
        log(LogLine::warn("failed to resolve during SRV discovery").with("error", &error));
    }
    if members.is_empty() {
        return Err(error);
    }
    if !is_complete && config.initial_cluster_state == ClusterState::New {
        return Err(format!(
            "{error}\nthe members could form separate clusters; make every SRV record resolve, or \
             remove it, and start again"
        ));
    }
    for member in &members {
        log(LogLine::info("got bootstrap from DNS for etcd-server").with("node", member));
    }
    let is_own = |member: &String| member.split('=').next() == Some(&config.name);
    if members.iter().any(is_own) {
        Ok(members.join(","))
    } else {
        Err(format!("cannot find local etcd member {:?} in SRV records", config.name))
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

/// Names the hosts of a service: this member keeps its name, and the others are numbered from 0.
/// As in etcd, each service counts for itself, so a name may occur once for each scheme. A record
/// that cannot be used is left out, and the reason is added to `failures`.
fn name_hosts(
    config: &Config,
    own: &[(String, SocketAddr)],
    scheme: &str,
    service: &str,
    hosts: Vec<(String, u16)>,
    failures: &mut Vec<String>,
) -> Vec<String> {
    let mut members = Vec::new();
    let mut others = 0;
    for (host, port) in hosts {
        let resolved = resolve(&host, &port.to_string())
            .inspect_err(|error| failures.push(format!("lookup {host}: {error}")));
        let Ok(address) = resolved else { continue };
        let url = format!("{scheme}://{host}:{port}");
        let name = match own.iter().find(|(_, own)| *own == address) {
            Some((expected, _)) if expected != scheme => {
                failures.push(format!(
                    "bootstrap at {url} from DNS for {service} has scheme mismatch with expected \
                     peer {expected}://{address}"
                ));
                continue;
            }
            Some(_) => config.name.clone(),
            None => {
                let name = others.to_string();
                others += 1;
                name
            }
        };
        members.push(format!("{name}={url}"));
    }
    members
}

#[cfg(test)]
mod tests {
    use detcd::config::flags::parse;

    use super::*;

    fn config(url: &str, more: &[(&str, &str)]) -> Config {
        let flags = [("name", "own"), ("discovery-srv", "example.com")];
        let urls = [("initial-advertise-peer-urls", url), ("listen-peer-urls", url)];
        let all = flags.iter().chain(&urls).chain(more);
        let all: Vec<_> =
            all.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        parse(&all).unwrap()
    }

    fn look_up(name: &str) -> io::Result<Vec<(String, u16)>> {
        let ports: &[u16] = match name {
            "_etcd-server._tcp.example.com" => &[2380, 2480, 2580],
            "_etcd-server-ssl-blue._tcp.example.com" => &[2680],
            _ => &[],
        };
        Ok(ports.iter().map(|port| ("localhost".to_owned(), *port)).collect())
    }

    #[test]
    fn a_domain_names_the_members_of_a_cluster() {
        let find =
            |url: &str, more: &[(&str, &str)]| members_by(&config(url, more), look_up, &|_| {});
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
    fn records_of_which_no_host_resolves_are_an_error() {
        let config = config("http://127.0.0.1:1", &[]);
        // A name with a NUL byte fails without a query to a name server.
        let error = members_by(&config, |_| Ok(vec![("a\0".to_owned(), 2380)]), &|_| {});
        assert!(error.unwrap_err().contains("_etcd-server lookup a\0: "));
    }

    #[test]
    fn a_part_of_the_records_is_enough_to_join_a_cluster_but_not_to_found_one() {
        let own = || ("localhost".to_owned(), 2380);
        let unresolved = || ("a\0".to_owned(), 2480);
        let other = || ("localhost".to_owned(), 2580);
        let failure = || Err(io::Error::other("timeout"));
        type Records<'a> = &'a dyn Fn() -> io::Result<Vec<(String, u16)>>;
        let cases: [(Records<'_>, Records<'_>, &str); 4] = [
            (&|| Ok(vec![]), &|| Ok(vec![own(), unresolved()]), "_etcd-server lookup a\0"),
            (&|| Ok(vec![unresolved()]), &|| Ok(vec![own()]), "_etcd-server-ssl lookup a\0"),
            (&failure, &|| Ok(vec![own()]), "_etcd-server-ssl._tcp.example.com: timeout"),
            (&|| Ok(vec![own(), other()]), &|| Ok(vec![own()]), "scheme mismatch"),
        ];
        for (secure, plain, cause) in cases {
            let find = |state| {
                let config = config("http://127.0.0.1:2380", &[("initial-cluster-state", state)]);
                let look_up = |name: &str| if name.contains("-ssl") { secure() } else { plain() };
                members_by(&config, look_up, &|_| {})
            };
            let error = find("new").unwrap_err();
            assert!(error.contains(cause) && error.contains("separate clusters"), "{error}");
            assert!(find("existing").unwrap().ends_with("own=http://localhost:2380"));
        }
    }

    #[test]
    fn lookup_errors_name_the_record() {
        let config = config("http://127.0.0.1:1", &[("discovery-srv-name", "red")]);
        let error = members_by(&config, look_up, &|_| {}).unwrap_err();
        let first = "error querying DNS SRV records for _etcd-server-ssl-red lookup \
                     _etcd-server-ssl-red._tcp.example.com: no such host";
        assert_eq!(error.lines().next(), Some(first));
        assert_eq!(error.lines().count(), 2);
    }
}
