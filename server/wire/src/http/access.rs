//! HTTP access control: the host whitelist and CORS origins (contract-api.md, section 8.4).

use std::sync::atomic::{AtomicBool, Ordering};

use detcd::config::flags::Settings;
use detcd::member::Member;

const ANY: &str = "*";

/// `--host-whitelist`, `--cors`, `--enable-grpc-gateway` and `--enable-pprof`.
#[derive(Debug)]
pub struct Access {
    /// Whether the JSON gateway is enabled.
    pub has_gateway: bool,
    /// Whether `/debug/pprof` is enabled.
    pub has_profiles: bool,
    hosts: Vec<String>,
    origins: Vec<String>,
    /// Whether authentication is enabled. All connections share it.
    has_auth: AtomicBool,
}

impl Default for Access {
    fn default() -> Access {
        Access {
            has_gateway: true,
            has_profiles: false,
            hosts: vec![ANY.to_owned()],
            origins: vec![ANY.to_owned()],
            has_auth: AtomicBool::new(false),
        }
    }
}

fn allows(list: &[String], requested: &str) -> bool {
    list.iter().any(|one| one == ANY || one == requested)
}

impl Access {
    /// Reads the server's flags.
    pub fn of(flags: &Settings) -> Access {
        Access {
            has_gateway: flags.is_on("enable-grpc-gateway"),
            // etcd also serves profiles whenever it logs at the level `debug`.
            has_profiles: flags.is_on("enable-pprof") || flags.text("log-level") == "debug",
            hosts: flags.list("host-whitelist").to_vec(),
            origins: flags.list("cors").to_vec(),
            has_auth: AtomicBool::new(false),
        }
    }

    /// Copies the member's authentication state, for `has_auth`.
    pub fn follow(&self, member: &Member) {
        self.has_auth.store(member.is_auth_enabled(), Ordering::Relaxed);
    }

    /// Whether authentication was enabled at the last `follow`.
    pub fn has_auth(&self) -> bool {
        self.has_auth.load(Ordering::Relaxed)
    }

    /// The path prefixes whose handlers serve every path below them.
    pub fn subtrees(&self) -> Vec<&'static str> {
        let gateway = self.has_gateway.then_some("/v3/");
        gateway.into_iter().chain(self.has_profiles.then_some("/debug/pprof/")).collect()
    }

    /// The error message for a `Host` that is not whitelisted. This guards against DNS rebinding.
    /// As in etcd, an empty whitelist allows every host.
    pub fn host_refusal(&self, host: &str) -> Option<String> {
        let name = match host.rsplit_once(':') {
            Some((name, port)) if port.bytes().all(|digit| digit.is_ascii_digit()) => name,
            _ => host,
        };
        let name = name.trim_start_matches('[').trim_end_matches(']');
        if self.hosts.is_empty() || allows(&self.hosts, name) {
            return None;
        }
        Some(format!(
            "The host {name:?} is not a name of this server, so the request may come from a \
                 foreign page (DNS rebinding, CVE-2018-5702). Use TLS, or add the name to \
                 --host-whitelist.\n"
        ))
    }

    /// The `Access-Control-Allow-Origin` value for a request from the origin `requested`, or
    /// `None` if that origin is not allowed.
    pub fn allowed_origin(&self, requested: Option<&str>) -> Option<String> {
        if allows(&self.origins, ANY) {
            return Some(ANY.to_owned());
        }
        requested.filter(|requested| allows(&self.origins, requested)).map(str::to_owned)
    }
}

/// The CORS response headers for an allowed origin.
pub(super) fn cors(origin: Option<&str>) -> Vec<(&str, &str)> {
    let Some(origin) = origin else { return Vec::new() };
    let headers = ("Access-Control-Allow-Headers", "accept, content-type, authorization");
    let methods = ("Access-Control-Allow-Methods", "POST, GET, OPTIONS, PUT, DELETE");
    vec![headers, methods, ("Access-Control-Allow-Origin", origin)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_hosts_and_origins_are_allowed() {
        let list = |text: &str| vec![text.to_owned()];
        let hosts = list("etcd.local");
        let origins = list("https://ui:1");
        let access = Access { hosts, origins, ..Access::default() };
        assert_eq!(
            (access.host_refusal("etcd.local:2379"), access.host_refusal("etcd.local")),
            (None, None)
        );
        assert!(
            access.host_refusal("127.0.0.1:2379").is_some_and(|text| text.contains("127.0.0.1"))
        );
        assert_eq!(access.allowed_origin(Some("https://ui:1")).as_deref(), Some("https://ui:1"));
        assert_eq!(
            (access.allowed_origin(Some("https://ui:2")), access.allowed_origin(None)),
            (None, None)
        );
        let open = Access::default();
        assert_eq!(
            (open.host_refusal("anything"), open.allowed_origin(None).as_deref()),
            (None, Some("*"))
        );
    }
}
