//! Keeps members, tools and faults away from the files of this machine. As in the other worlds, a
//! member's disk is both the root and the working directory for the paths of a scenario.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use detsim_language::capability::Capability;
use detsim_language::flags;
use detsim_record::MemberIndex;
use detsim_servers::{Flags, add_defaults};
use detsim_world::{Launch, WorldError};

use crate::{NAME, ProcessWorld, io_error};

const LOG_OUTPUTS: &str = "log-outputs";
/// The flags that say where members find each other.
const DISCOVERY: [&str; 4] =
    ["discovery", "discovery-endpoints", "discovery-proxy", "discovery-srv"];

/// The URLs in a flag, in lower case. One may lack its scheme, as the endpoints of a discovery do.
pub fn urls((name, value): &(String, String)) -> impl Iterator<Item = String> {
    let has_names = name == "initial-cluster";
    let has_urls = has_names
        || name.ends_with("-urls")
        || name.ends_with("tracing-address")
        || DISCOVERY.contains(&name.as_str());
    let items = value.split(',').filter(move |_| has_urls);
    let urls = items.filter_map(move |item| match has_names {
        true => item.split_once('=').map(|(_, url)| url),
        false => Some(item),
    });
    urls.map(|url| url.trim().to_ascii_lowercase())
}

/// The host of a URL, if that may be another machine: a name that may resolve, or an IPv6 address
/// that is not this machine's. IPv4 addresses are moved to loopback instead.
fn foreign_host(url: &str) -> Option<&str> {
    // gRPC writes a target as `dns:///host`.
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest.trim_start_matches('/'));
    let address = rest.split('/').next()?;
    let host =
        address.rsplit_once(':').filter(|_| !address.ends_with(']')).map_or(address, |it| it.0);
    let is_local = match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) => ip.to_canonical().is_ipv4() || ip.is_loopback() || ip.is_unspecified(),
        // No resolver looks up a name with an empty label.
        Err(_) => host.is_empty() || host.eq_ignore_ascii_case("localhost") || host.contains(".."),
    };
    (!is_local).then_some(host)
}

/// A URL for a request, which cannot be refused as a flag can. Members fail to resolve its host, if
/// that may be another machine.
pub fn unreachable_if_foreign(url: &str) -> String {
    // A member rejects a URL without a scheme, and does not dial it.
    let Some((scheme, rest)) = url.split_once("://") else { return url.to_owned() };
    let Some(host) = foreign_host(url) else { return url.to_owned() };
    let invalid = format!("{}..invalid", host.replace(['[', ']', ':'], "-"));
    format!("{scheme}://{}", rest.replacen(host, &invalid, 1))
}

/// The value that a server uses for a flag. If the flag is repeated, that is the last one.
pub fn last_value<'a>(flags: &'a Flags, flag: &str) -> Option<&'a str> {
    flags.iter().rfind(|(name, _)| name == flag).map(|(_, value)| value.as_str())
}

/// Refuses the flags whose paths cannot be moved to a member's disk.
pub fn check(flags: &Flags) -> Result<(), WorldError> {
    let is_socket = |url: String| url.starts_with("unix:") || url.starts_with("unixs:");
    // A placeholder, such as `${n1.peer}`, is checked again at the start, when it has its value.
    let is_final = |host: &str| !host.starts_with("${");
    for flag @ (name, value) in flags {
        let why = match name.as_str() {
            "config-file" if !value.is_empty() => {
                "a config file would override the flags that confine the member to its directory"
            }
            LOG_OUTPUTS if value.contains([':', '%', '?', '#']) => {
                "the member would read it as a URL, which may point outside its directory"
            }
            _ if urls(flag).any(is_socket) => {
                "a Unix socket could be outside the member's directory"
            }
            _ if urls(flag).any(|url| foreign_host(&url).is_some_and(is_final)) => {
                "a host name or an IPv6 address may belong to another machine"
            }
            _ if !flags::is_flag(name) && !name.ends_with("-dir") && value.contains('/') => {
                "etcd has no such flag, and its value may be a path outside the member's directory"
            }
            _ => continue,
        };
        let what = format!("pass on `{name}={value}`: {why}");
        return Err(WorldError::Unsupported { world: NAME, what });
    }
    Ok(())
}

/// A member's environment variables. Fails for one that might name a file or an address, or that
/// sets a flag which this world must see.
pub fn variables(launch: &Launch) -> Result<Vec<(String, String)>, WorldError> {
    for (name, value) in launch.variables() {
        let is_confined_flag = |flag: String| {
            ["-dir", "-urls", "-file", "-address"].iter().any(|ending| flag.ends_with(ending))
                || flag.starts_with("discovery")
                || ["name", "initial-cluster", LOG_OUTPUTS].contains(&flag.as_str())
        };
        // Failpoints are named after Go packages.
        let has_path = value.contains('/') && name != "GOFAIL_FAILPOINTS";
        let is_loader_or_proxy = name.starts_with("LD_") || name.ends_with("_PROXY");
        if has_path || is_loader_or_proxy || flags::set_by(name).is_some_and(is_confined_flag) {
            let what = format!("pass on `{name}`: it may name a file or an address");
            return Err(WorldError::Unsupported { world: NAME, what });
        }
    }
    Ok(launch.variables().cloned().collect())
}

/// Replaces each path that a server or a tool writes to by its `place`.
pub fn move_paths(flags: &mut Flags, place: impl Fn(&str) -> PathBuf) {
    let place = |path: &str| place(path).display().to_string();
    // Without a data directory, etcd derives one from the member's name, which could contain `..`.
    let name = last_value(flags, "name").unwrap_or("default");
    let by_name = format!("{name}.etcd");
    add_defaults(flags, [("data-dir", String::new())]);
    let output = |output: &str| match output {
        "" | "default" | "stderr" | "stdout" => output.to_owned(),
        "/dev/stderr" | "/dev/stdout" | "systemd/journal" => "stderr".to_owned(),
        file => place(file),
    };
    for (flag, value) in flags {
        *value = match flag.as_str() {
            "data-dir" if value.is_empty() => place(&by_name),
            LOG_OUTPUTS => value.split(',').map(output).collect::<Vec<_>>().join(","),
            _ if flag.ends_with("-dir") && !value.is_empty() => place(value),
            _ => continue,
        };
    }
}

/// Creates the directories of the log files in flags whose paths were moved. A server expects them.
pub fn create_log_directories(flags: &Flags) -> Result<(), WorldError> {
    let outputs = flags.iter().filter(|(name, _)| name == LOG_OUTPUTS);
    let files = outputs.flat_map(|(_, value)| value.split(',')).map(Path::new);
    for directory in files.filter(|file| file.is_absolute()).filter_map(Path::parent) {
        std::fs::create_dir_all(directory).map_err(io_error(directory))?;
    }
    Ok(())
}

impl ProcessWorld {
    /// Where a member's path is on this machine. If members share files, `../../n1/disk/` leads to
    /// the disk of n1.
    pub(crate) fn place(&self, member: MemberIndex, path: &str) -> PathBuf {
        if self.capabilities.has(Capability::SharedFiles) {
            for (name, owner) in self.names.iter().zip(&self.members) {
                if let Some(below) = path.strip_prefix(&format!("../../{}/disk/", name.0)) {
                    return owner.host.data(below);
                }
            }
        }
        self.members[member].host.data(path)
    }

    /// Like `place`, but relative if possible. A tool runs in the member's disk directory, and
    /// quotes paths in its errors.
    pub(crate) fn place_for_tool(&self, member: MemberIndex, path: &str) -> PathBuf {
        let place = self.place(member, path);
        let relative = detsim_hosts::path(path);
        let is_below = !relative.is_empty() && place == self.members[member].host.data(path);
        if is_below { relative.into() } else { place }
    }

    /// Fails if a disk has a symbolic link, which only another program can have made.
    pub(crate) fn refuse_links(&self) -> Result<(), WorldError> {
        match self.members.iter().find_map(|member| member.host.find_link()) {
            None => Ok(()),
            Some(link) => Err(WorldError::Harness(format!(
                "{} is a symbolic link, which may point outside the member's directory: remove it",
                link.display()
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_url_leads_to_another_machine() {
        let is_passed_on =
            |url: &str| check(&vec![("initial-cluster".to_owned(), format!("a={url}"))]).is_ok();
        for url in
            ["http://10.0.0.1:2380", "http://localhost", "http://[::1]:1/a", "http://a..invalid:1"]
        {
            assert!(is_passed_on(url) && unreachable_if_foreign(url) == url, "{url}");
        }
        for url in [
            "https://db.example:2380",
            "http://db",
            "http://[2001:db8::1]:2380",
            "http://[fe80::1]",
        ] {
            assert!(!is_passed_on(url), "{url}");
            assert_eq!(foreign_host(&unreachable_if_foreign(url)), None, "{url}");
        }
    }

    #[test]
    fn an_endpoint_without_a_scheme_leads_to_no_other_machine() {
        let is_passed_on = |endpoints: &str| {
            check(&vec![("discovery-endpoints".to_owned(), endpoints.to_owned())]).is_ok()
        };
        assert!(is_passed_on("10.0.0.1:2379,localhost:2379,${n1.client}") && is_passed_on(""));
        for endpoints in ["db.example:2379", "10.0.0.1:2379,db:2379", "dns:///db", "[fe80::1]:1"] {
            assert!(!is_passed_on(endpoints), "{endpoints}");
        }
        for flag in ["discovery-srv", "distributed-tracing-address"] {
            assert!(check(&vec![(flag.to_owned(), "db.example".to_owned())]).is_err(), "{flag}");
        }
    }

    #[test]
    fn a_repeated_flag_has_its_last_value() {
        let flags = ["first", "last"].map(|dir| ("data-dir".to_owned(), dir.to_owned())).to_vec();
        assert_eq!(last_value(&flags, "data-dir"), Some("last"));
        assert_eq!(last_value(&flags, "wal-dir"), None);
    }
}
