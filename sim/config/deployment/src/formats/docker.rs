//! Translates a command line of `docker run`, `podman run` or `nerdctl run` into a Compose service,
//! so that one reader serves both. `create` is read like `run`.

use serde_json::{Map, Value, json};

use super::Reader;
use super::command::program;
use super::compose::may_run_etcd;
use super::tree::Node;
use super::variables::Variables;
use crate::files::Text;
use crate::launcher::Process;
use crate::{Member, Topic, Unreadable};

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

/// The options that cannot matter to etcd, and that have no key of the same name in Compose.
const HARMLESS: &str = "cidfile interactive l label log-driver log-opt no-healthcheck \
    oom-kill-disable publish-all pull quiet";

/// A command that creates a container.
pub struct Run {
    /// `run` or `create`.
    subcommand: String,
    /// The container as a Compose service. An option without a counterpart is a key of its own
    /// name, and so is left over when the service is read.
    service: Map<String, Value>,
    is_detached: bool,
    /// Whether the container is removed when it exits, or before it is created again.
    is_removed: bool,
}

/// Whether a word names a container engine.
pub fn is_engine(word: &str) -> bool {
    matches!(program(word), "docker" | "podman" | "nerdctl")
}

impl Run {
    /// Returns `None` if the command creates no container.
    pub fn of(words: &[String]) -> Option<Run> {
        let (engine, rest) = words.split_first()?;
        let mut words =
            rest.iter().map(String::as_str).skip_while(|word| *word == "container").peekable();
        let subcommand =
            words.next().filter(|it| is_engine(engine) && matches!(*it, "run" | "create"))?;
        let mut run = Run {
            subcommand: subcommand.to_owned(),
            service: Map::new(),
            is_detached: subcommand == "create",
            is_removed: false,
        };
        let mut attachment = Map::new();
        while let Some(word) = words.next_if(|word| word.starts_with('-')) {
            let long = word.strip_prefix("--");
            // An option may follow short switches, as in `-dp 2379:2379`.
            let option = long.unwrap_or(word[1..].trim_start_matches(SHORT_SWITCHES));
            run.is_detached |= long.is_none() && word[..word.len() - option.len()].contains('d');
            let (name, value) = match option.split_once('=') {
                _ if option.is_empty() => continue,
                _ if SWITCHES.contains(&option) => (option, "true"),
                // A short option's value may follow its letter directly, as in `-p2379:2379`.
                _ if long.is_none() && option.len() > 1 => {
                    (option.get(..1)?, option[1..].trim_start_matches('='))
                }
                Some(pair) => pair,
                None => (option, words.next()?),
            };
            match name {
                "network-alias" | "net-alias" => append(&mut attachment, "aliases", value.into()),
                "ip" => _ = attachment.insert("ipv4_address".into(), value.into()),
                _ => run.add(name, value),
            }
        }
        match run.service.remove("network") {
            Some(Value::String(name)) if !["bridge", "host", "none"].contains(&&*name) => {
                run.service.insert("networks".into(), json!({ name: attachment }));
            }
            mode => {
                run.service.insert("network_mode".into(), mode.unwrap_or("bridge".into()));
                run.service.extend(attachment);
            }
        }
        run.service.insert("image".into(), words.next()?.into());
        run.service.insert("command".into(), words.collect());
        Some(run)
    }

    fn add(&mut self, name: &str, value: &str) {
        let service = &mut self.service;
        let (key, value) = match name {
            "detach" => return self.is_detached |= value == "true",
            "rm" | "replace" => return self.is_removed |= value == "true",
            _ if name.starts_with("health-") || HARMLESS.split(' ').any(|it| it == name) => return,
            "e" | "env" => return append(service, "environment", value.into()),
            "env-file" => {
                return append(service, "env_file", json!({"path": value, "format": "raw"}));
            }
            "v" | "volume" => return append(service, "volumes", value.into()),
            "mount" => return append(service, "volumes", mount(value)),
            "p" | "publish" => return append(service, "ports", value.into()),
            "tmpfs" => return append(service, "tmpfs", value.into()),
            "ulimit" => return append(service, "ulimits", value.into()),
            "entrypoint" => {
                ("entrypoint", Value::from_iter([value].into_iter().filter(|it| !it.is_empty())))
            }
            "read-only" => ("read_only", (value == "true").into()),
            "stop-timeout" => ("stop_grace_period", format!("{value}s").into()),
            "net" => ("network", value.into()),
            "name" => ("container_name", value.into()),
            "h" => ("hostname", value.into()),
            "m" | "memory" => ("mem_limit", value.into()),
            "u" => ("user", value.into()),
            "w" | "workdir" => ("working_dir", value.into()),
            same => (same, value.into()),
        };
        service.insert(key.replace('-', "_"), value);
    }

    fn node(&self, line: usize) -> Node {
        Node::of_json(&Value::Object(self.service.clone()), line)
    }

    pub fn may_run_etcd(&self) -> bool {
        may_run_etcd(&self.node(0))
    }
}

fn append(map: &mut Map<String, Value>, key: &str, item: Value) {
    if let Value::Array(items) = map.entry(key).or_insert(json!([])) {
        items.push(item);
    }
}

/// Translates the value of `--mount` into Compose's long syntax for a volume.
fn mount(fields: &str) -> Value {
    let fields = fields.split(',').map(|field| field.split_once('=').unwrap_or((field, "true")));
    let translated = fields.map(|(key, value)| match key {
        "src" => ("source", value.into()),
        "ro" | "readonly" => ("read_only", Value::from(["true", "1"].contains(&value))),
        "dst" | "destination" => ("target", value.into()),
        _ => (key, value.into()),
    });
    [("type", "volume".into())].into_iter().chain(translated).collect()
}

impl Reader<'_> {
    /// Reads the member in the container that a command at `line` creates, if it runs etcd.
    pub(super) fn container(
        &mut self,
        text: &Text,
        line: usize,
        run: &Run,
        known: &Variables,
    ) -> Result<Option<Member>, Unreadable> {
        if !run.may_run_etcd() {
            return Ok(None);
        }
        let mut member = self.single_container(text, &run.node(line), known)?;
        if run.is_removed && member.launcher.restart.is_some() {
            return text.at(line).refuse("Docker refuses `--restart` together with `--rm`");
        }
        let may_restart = !run.service.contains_key("restart") && !run.is_removed;
        let old = format!(" {} ", run.subcommand);
        let new = format!("{old}--restart unless-stopped ");
        member.launcher.enable_restart =
            may_restart.then(|| text.at(line).replace(Topic::Restarts, &old, &new));
        member.launcher.process = if run.is_detached { Process::Detached } else { Process::Child };
        member.launcher.keeps_name = run.service.contains_key("container_name") && !run.is_removed;
        if run.is_removed {
            member.container.iter_mut().for_each(|container| container.replace_at_each_start());
        }
        Ok(Some(member))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(options: &str) -> Value {
        let command = format!("docker run {options} etcd");
        let run = Run::of(&Vec::from_iter(command.split(' ').map(str::to_owned)));
        run.expect("it creates a container").service.into()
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
        assert_eq!(service("--network bridge"), service("-q"));
    }

    #[test]
    fn a_container_may_have_several_aliases() {
        let service = service("--network-alias a --network n --network-alias b");
        assert_eq!(service["networks"]["n"]["aliases"], json!(["a", "b"]));
    }
}
