//! Translates a command line of `docker run`, `podman run` or `nerdctl run` into the form of a
//! Compose service, so that one reader serves both. `create` is read like `run`.

use serde_json::{Value, json};

use super::Reader;
use super::command::program;
use super::images::{is_etcd, plain};
use crate::files::Text;
use crate::{Member, Setting, Unreadable};

/// The common long options that take no value. Any other option is assumed to take one.
const SWITCHES: [&str; 13] = [
    "detach",
    "init",
    "interactive",
    "no-healthcheck",
    "oom-kill-disable",
    "privileged",
    "publish-all",
    "quiet",
    "read-only",
    "replace",
    "rm",
    "sig-proxy",
    "tty",
];

/// The short options that take no value. They can be combined, as in `-it`.
const SHORT_SWITCHES: [char; 5] = ['d', 'i', 'q', 't', 'P'];

/// Describes a command line as a Compose service, or returns `None` if it creates no container.
///
/// The result also has keys that a service in a Compose file lacks. `subcommand` is `run` or
/// `create`, and `aliases` lists the values of `--network-alias`. Any other option without a
/// counterpart, such as `--name`, `--ip` or `--rm`, becomes a key of its own name, with
/// underscores for dashes.
pub fn service_of(words: &[String]) -> Option<Value> {
    let (engine, rest) = words.split_first()?;
    let mut words =
        rest.iter().map(String::as_str).skip_while(|word| *word == "container").peekable();
    let subcommand = words.next()?;
    if !matches!(program(engine), "docker" | "podman" | "nerdctl")
        || !matches!(subcommand, "run" | "create")
    {
        return None;
    }
    let mut service = json!({
        "environment": [], "env_file": [], "volumes": [], "ports": [], "tmpfs": [],
        "aliases": [], "subcommand": subcommand
    });
    while let Some(word) = words.next_if(|word| word.starts_with('-')) {
        let long = word.strip_prefix("--");
        // Short switches do not affect a member. An option may follow them, as in `-dp 2379:2379`.
        let option = long.unwrap_or(word[1..].trim_start_matches(SHORT_SWITCHES));
        if option.is_empty() {
            continue;
        }
        if SWITCHES.contains(&option) {
            service[option.replace('-', "_")] = true.into();
            continue;
        }
        let (name, value) = match option.split_once('=') {
            // A short option's value may follow its letter directly, as in `-p2379:2379`.
            _ if long.is_none() && option.len() > 1 => {
                (option.get(..1)?, option[1..].trim_start_matches('='))
            }
            Some(pair) => pair,
            None => (option, words.next()?),
        };
        let key = match name {
            "e" | "env" => "environment",
            "v" | "volume" | "mount" => "volumes",
            "p" | "publish" => "ports",
            "net" | "network" if ["bridge", "host", "none"].contains(&value) => "network_mode",
            "net" | "network" => "networks",
            "network-alias" => "aliases",
            "h" => "hostname",
            "m" => "memory",
            "u" => "user",
            "ulimit" => "ulimits",
            "w" | "workdir" => "working_dir",
            same => same,
        };
        // The keys that were created as lists collect values. Any other key keeps its last value.
        match &mut service[key.replace('-', "_")] {
            Value::Array(items) if name == "mount" => items.push(mount(value)),
            Value::Array(items) => items.push(value.into()),
            single => *single = value.into(),
        }
    }
    service["image"] = words.next()?.into();
    service["command"] = words.collect();
    Some(service)
}

/// Translates the value of `--mount` into Compose's long syntax for a volume.
fn mount(fields: &str) -> Value {
    let fields = fields.split(',').map(|field| field.split_once('=').unwrap_or((field, "true")));
    fields
        .map(|(key, value)| match key {
            "src" => ("source", value),
            "ro" | "readonly" => ("read_only", value),
            "dst" | "destination" => ("target", value),
            _ => (key, value),
        })
        .collect()
}

impl Reader<'_> {
    /// Reads the member in a service that [`service_of`] returned, if the service runs etcd.
    pub(super) fn container(
        &mut self,
        text: &Text,
        line: usize,
        service: &Value,
        known: &[Setting],
    ) -> Result<Option<Member>, Unreadable> {
        if !is_etcd(service) {
            return Ok(None);
        }
        let name = service["name"].as_str().unwrap_or("etcd");
        let Some(mut member) = self.service(text, line, name, service, known)? else {
            return Ok(None);
        };
        // One script may hold the commands for several hosts, so its containers need not share a
        // machine.
        if let Some(container) = &mut member.container {
            container.is_colocated = false;
        }
        member
            .addresses
            .extend(service["ip"].as_str().and_then(|ip| ip.parse::<std::net::Ipv4Addr>().ok()));
        // Docker's default network does not resolve the names of containers.
        if service["networks"].is_null() {
            member.aliases = None;
        }
        // Docker refuses `--restart` together with `--rm`.
        let may_restart = service["restart"].is_null() && service["rm"].is_null();
        let old = format!(" {} ", plain(&service["subcommand"]));
        let new = format!("{old}--restart unless-stopped ");
        member.launcher.enable_restart = may_restart.then(|| text.at(line).replace(&old, &new));
        Ok(Some(member))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(options: &str) -> Value {
        let command = format!("docker run {options} etcd");
        service_of(&Vec::from_iter(command.split(' ').map(str::to_owned))).expect("it runs etcd")
    }

    #[test]
    fn short_options_can_be_combined_and_joined_to_their_values() {
        let service = service("-it -dp 1:2 -p3:4 -eA=a -e=B=b -e C=c --env=D=d");
        assert_eq!(service["ports"], json!(["1:2", "3:4"]));
        assert_eq!(service["environment"], json!(["A=a", "B=b", "C=c", "D=d"]));
        assert_eq!(service["image"], "etcd");
    }

    #[test]
    fn a_switch_does_not_take_the_image_as_its_value() {
        for switch in ["--publish-all", "--quiet", "--sig-proxy", "-q"] {
            assert_eq!(service(switch)["image"], "etcd", "{switch}");
        }
    }

    #[test]
    fn the_default_network_may_be_named() {
        assert!(service("--network bridge")["networks"].is_null());
    }

    #[test]
    fn a_container_may_have_several_aliases() {
        let service = service("--network-alias a --network-alias b");
        assert_eq!(service["aliases"], json!(["a", "b"]));
    }
}
