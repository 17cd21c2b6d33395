//! Records the world, server binaries and CPU features needed to repeat a run on real servers.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The world, binaries and settings needed to repeat a run on real servers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Environment {
    /// The world's name.
    pub world: String,
    /// The binaries, in the order of `server=N`.
    pub servers: Vec<ServerBinary>,
    /// The CPU features that the servers saw, if the world decides them: `fixed-1`.
    pub cpu: Option<String>,
    /// All connections use mutual TLS.
    pub has_tls: bool,
    /// The trace hash covers the servers' memory.
    pub hashes_memory: bool,
}

/// A server's binary. A scenario that was written by hand may give its version alone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerBinary {
    /// `etcd` or `detcd`.
    pub name: String,
    /// Its version: `3.6.18`.
    pub version: String,
    /// Its SHA-256, in hexadecimal.
    pub sha256: Option<String>,
    /// How detsim obtained it: `official` for etcd's own build, or else the Go toolchain that built
    /// it, `go1.26.8`. `None` for the user's binary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
    /// The binary's path on the machine that recorded the run.
    pub path: Option<PathBuf>,
}

impl Environment {
    /// The command-line options that select this environment.
    pub fn arguments(&self) -> Vec<String> {
        let mut arguments = vec!["--world".to_owned(), self.world.clone()];
        for server in &self.servers {
            arguments.extend(["--server".to_owned(), server.argument()]);
        }
        if self.has_tls {
            arguments.push("--tls".to_owned());
        }
        if self.hashes_memory {
            arguments.push("--hash-memory".to_owned());
        }
        arguments
    }

    /// Whether a server is the user's own build, which may have patches, and which another machine
    /// cannot get by its version.
    pub fn has_custom_build(&self) -> bool {
        self.servers.iter().any(|server| server.origin.is_none())
    }

    /// Describes how this environment differs from an earlier one: `the server was etcd 3.5.0, and
    /// is etcd 3.5.5`. Paths, `hashes_memory`, and fields that either one omits are ignored.
    /// Only the first difference is described.
    pub fn change_since(&self, then: &Environment) -> Option<String> {
        let change = |what: &str, then: &str, now: &str| {
            (then != now).then(|| format!("{what} was {then}, and is {now}"))
        };
        let known = |what: &str, then: &Option<String>, now: &Option<String>| {
            change(what, then.as_deref()?, now.as_deref()?)
        };
        let binary = |(then, now): (&ServerBinary, &ServerBinary)| {
            known(&format!("the build of {}", now.release()), &then.origin, &now.origin).or_else(
                || known(&format!("the SHA-256 of {}", now.release()), &then.sha256, &now.sha256),
            )
        };
        // A scenario that names no server means any.
        let is_covered = then.servers.is_empty()
            || (then.servers.len() == self.servers.len()
                && then.servers.iter().zip(&self.servers).all(|(then, now)| then.covers(now)));
        let server = if is_covered {
            None
        } else {
            change("the server", &then.releases(), &self.releases())
        };
        let switch = |is_on| if is_on { "on" } else { "off" };
        change("the world", &then.world, &self.world)
            .or(server)
            .or_else(|| then.servers.iter().zip(&self.servers).find_map(binary))
            .or_else(|| known("the set of CPU features", &then.cpu, &self.cpu))
            .or_else(|| change("TLS", switch(then.has_tls), switch(self.has_tls)))
    }

    fn releases(&self) -> String {
        self.servers.iter().map(ServerBinary::release).collect::<Vec<_>>().join(" with ")
    }
}

impl ServerBinary {
    /// Its name and version: `etcd 3.6.18`.
    pub fn release(&self) -> String {
        format!("{} {}", self.name, self.version)
    }

    /// Whether `other` has this release. A minor version stands for any of its patches.
    fn covers(&self, other: &ServerBinary) -> bool {
        // The final dots keep `3.5.1` from matching `3.5.10`.
        format!("{}.", other.release()).starts_with(&format!("{}.", self.release()))
    }

    /// The value of `--server` that selects it. A release is named by its version, because its
    /// path is in the cache of one machine.
    pub fn argument(&self) -> String {
        let ServerBinary { name, version, .. } = self;
        match (self.origin.as_deref(), &self.path) {
            (Some("official"), _) => format!("{name}={version}-official"),
            (None, Some(path)) => format!("{name}={}", path.display()),
            _ => format!("{name}={version}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sandbox(version: &str, sha256: Option<&str>, cpu: &str) -> Environment {
        let server = ServerBinary {
            name: "etcd".to_owned(),
            version: version.to_owned(),
            sha256: sha256.map(str::to_owned),
            origin: None,
            path: Some(format!("/{cpu}/{sha256:?}").into()),
        };
        let world = "sandbox".to_owned();
        let cpu = Some(cpu.to_owned());
        Environment { world, servers: vec![server], cpu, ..Environment::default() }
    }

    #[test]
    fn a_change_names_what_makes_a_run_another() {
        let then = sandbox("3.5.0", Some("aa"), "fixed-1");
        let change = |now: Environment| now.change_since(&then).unwrap_or_default();
        assert_eq!(change(sandbox("3.5.0", None, "fixed-1")), "");
        assert_eq!(then.change_since(&sandbox("3.5", None, "fixed-1")), None);
        assert_eq!(
            change(sandbox("3.5.5", Some("bb"), "fixed-1")),
            "the server was etcd 3.5.0, and is etcd 3.5.5"
        );
        assert_eq!(
            change(sandbox("3.5.0", Some("bb"), "fixed-1")),
            "the SHA-256 of etcd 3.5.0 was aa, and is bb"
        );
        assert_eq!(
            change(sandbox("3.5.0", Some("aa"), "host-7")),
            "the set of CPU features was fixed-1, and is host-7"
        );
    }

    #[test]
    fn each_of_several_servers_may_lack_its_patch_version() {
        let running = |versions: &[&str]| Environment {
            servers: versions
                .iter()
                .flat_map(|version| sandbox(version, None, "fixed-1").servers)
                .collect(),
            ..Environment::default()
        };
        let now = running(&["3.5.21", "3.6.4"]);
        assert_eq!(now.change_since(&running(&["3.5", "3.6"])), None);
        assert_eq!(now.change_since(&running(&["3.5", "3.6.4"])), None);
        assert!(now.change_since(&running(&["3.6", "3.5"])).is_some());
        assert!(now.change_since(&running(&["3.5.2", "3.6"])).is_some());
        assert!(now.change_since(&running(&["3.5"])).is_some());
    }
}
