//! Reads the etcd containers of a Compose file.

use serde_json::{Map, Value};

use super::images::{is_etcd, items, plain, release, strings, with_program};
use super::variables::{self, Syntax, expand, lookup};
use super::{Reader, not_found};
use crate::access::{Access, ReadOnly};
use crate::container::{Container, Network, Published, Volume};
use crate::files::Text;
use crate::{
    Launcher, LauncherKind, Member, Place, Remedy, Restart, Setting, Unreadable, for_each_string,
};
use detsim_outcomes::advice::Advice;

/// The host port and the container port of an item of `ports`, or `None` if the item has
/// no host port or the two are equal.
fn published(port: &Value) -> Option<Published> {
    // The long syntax is first rewritten as the short one, `[ADDRESS:]HOST:CONTAINER[/tcp]`.
    let text = port
        .get("published")
        .map_or(plain(port), |outer| format!("{}:{}", plain(outer), plain(&port["target"])));
    let mut parts = text.trim_end_matches("/tcp").rsplit(':').map(str::to_owned);
    let inner = parts.next()?;
    let outer = parts.next()?;
    (inner != outer).then_some(Published { outer, inner })
}

/// Searches with `find` from the service's `line`, and then from the top of the file. A key that
/// comes from a YAML anchor is written above the service.
fn in_service_or_anchor(line: usize, find: impl Fn(usize) -> Place) -> Place {
    let place = find(line);
    if place.line == line { find(1) } else { place }
}

/// The restart policy of a service, and the edit that would give it one. A `restart_policy` under
/// `deploy` overrides `restart`.
fn launcher(text: &Text, line: usize, service: &Value) -> Launcher {
    let condition = service["deploy"]
        .get("restart_policy")
        .map(|policy| policy["condition"].as_str().unwrap_or("any"));
    let policy = condition.or(service["restart"].as_str());
    let restart = match policy.unwrap_or_default() {
        "always" | "unless-stopped" | "any" => Some(Restart::Always),
        policy if policy.starts_with("on-failure") => Some(Restart::OnFailure),
        _ => None,
    };
    let image = in_service_or_anchor(line, |from| text.find_key("image", from));
    let enable_restart = policy.is_none().then(|| image.insert("image", "restart: unless-stopped"));
    Launcher { kind: LauncherKind::Container, restart, enable_restart, ..Launcher::default() }
}

/// The directory and the volume of an item of `volumes`, in the short or the long syntax.
fn mount(volume: &Value) -> (String, Volume) {
    let host = |source: &str| Volume::Host(source.trim_start_matches("./").into());
    match volume.as_str() {
        Some(short) => match short.split(':').collect::<Vec<_>>()[..] {
            [source, target, ..] => (target.to_owned(), host(source)),
            _ => (short.to_owned(), Volume::Scratch),
        },
        None if volume["type"] == "tmpfs" => (plain(&volume["target"]), Volume::Memory),
        None => (plain(&volume["target"]), volume["source"].as_str().map_or(Volume::Scratch, host)),
    }
}

/// The volumes, the network and the ports of a service.
fn container_of(service: &Value) -> Container {
    // An item of `tmpfs` is a directory, optionally followed by a colon and options.
    let in_memory = strings(&service["tmpfs"])
        .map(|tmpfs| (tmpfs.split(':').take(1).collect(), Volume::Memory));
    // A secret or a config without an absolute target counts as mounted at `/run/secrets`.
    let provided = ["secrets", "configs"].iter().flat_map(|key| items(&service[key])).map(|item| {
        let target = item["target"].as_str().filter(|target| target.starts_with('/'));
        (target.unwrap_or("/run/secrets").to_owned(), Volume::Other)
    });
    let network = match &service["networks"] {
        // Every mode but `bridge` counts as the host's network. `Reader::service` reports the mode
        // `none` as a mistake.
        _ if service["network_mode"].as_str().is_some_and(|mode| mode != "bridge") => Network::Host,
        Value::Object(named) => Network::Named(named.keys().cloned().collect()),
        Value::Null => Network::Named(vec!["default".to_owned()]),
        list => Network::Named(strings(list).collect()),
    };
    Container {
        mounts: items(&service["volumes"])
            .iter()
            .map(mount)
            .chain(in_memory)
            .chain(provided)
            .collect(),
        root: if service["volumes_from"].is_null() { Volume::Scratch } else { Volume::Other },
        working_dir: service["working_dir"].as_str().unwrap_or("/").into(),
        network,
        is_colocated: service["deploy"]["placement"].is_null(),
        published: items(&service["ports"]).iter().filter_map(published).collect(),
        has_scripts: plain(&service["image"]).contains("bitnami")
            && service["entrypoint"].is_null(),
    }
}

/// The directories that a service makes read-only.
fn access(place: &Place, service: &Value, container: &Container) -> Access {
    let root = (plain(&service["read_only"]) == "true")
        .then(|| ReadOnly { setting: "a read-only root", place: place.clone() });
    Access::of_container(container, root, |directory| {
        let is_read_only = |volume: &Value| match volume.as_str() {
            Some(short) => {
                let mut parts = short.split([':', ',']);
                parts.nth(1) == Some(directory) && parts.any(|option| option == "ro")
            }
            None => volume["target"] == directory && plain(&volume["read_only"]) == "true",
        };
        items(&service["volumes"])
            .iter()
            .any(is_read_only)
            .then(|| ReadOnly { setting: "a read-only mount", place: place.clone() })
    })
}

/// The name that Compose gives the project without `--project-name`: that of the variable
/// `COMPOSE_PROJECT_NAME`, else of the key `name`, else of the file's directory.
fn project(text: &Text, keys: &Map<String, Value>, inheritable: &[Setting]) -> String {
    let directory = || {
        let path = std::path::absolute(&text.path).ok()?;
        let mut directory = path.parent()?.to_owned();
        if directory.ends_with("..") {
            directory = directory.canonicalize().ok()?;
        }
        let name = directory.file_name()?.to_string_lossy().to_lowercase();
        Some(name.replace(
            |character: char| !character.is_ascii_alphanumeric() && !"-_".contains(character),
            "",
        ))
    };
    let named = lookup(inheritable, "COMPOSE_PROJECT_NAME").or(keys.get("name").map(plain));
    named.or_else(directory).unwrap_or_default()
}

impl Reader<'_> {
    /// Reads the members in a Compose file, whose top-level mapping is `keys`. Fails if there is
    /// none.
    pub(super) fn compose(
        &mut self,
        text: &Text,
        keys: &Map<String, Value>,
    ) -> Result<Vec<Member>, Unreadable> {
        let beside = text.path.with_file_name(".env");
        let inheritable = if self.files.exists(&beside) {
            variables::of_file(&self.files.read(&beside)?)?
        } else {
            Vec::new()
        };
        let project = project(text, keys, &inheritable);
        let mut members = Vec::new();
        for (name, service) in keys["services"].as_object().into_iter().flatten() {
            let mut service = service.clone();
            let mut unset = Vec::new();
            // Only the variables of `.env` count, and not those of detsim's own environment.
            for_each_string(&mut service, &mut |text| {
                *text = expand(text, Syntax::Shell, &inheritable, &mut unset)
            });
            if !is_etcd(&service) {
                continue;
            }
            let place = text.find(&format!(" {name}:"), text.find("services", 1).line);
            // These two are usually set in the shell that runs Compose.
            unset.retain(|name| !["PWD", "TZ"].contains(&&**name));
            self.note_unset(&place, unset);
            // Compose generates a container name, which the file may use as a host name.
            // Version 1 joins its parts with underscores.
            let generated = ["-", "_"].map(|gap| [&project, name, "1"].join(gap));
            let used =
                generated.into_iter().find(|candidate| service.to_string().contains(candidate));
            if service["container_name"].is_null() {
                service["container_name"] = used.into();
            }
            members.extend(self.service(text, place.line, name, &service, &inheritable)?);
        }
        if members.is_empty() {
            return text.find("services", 1).refuse("none of these services runs etcd");
        }
        Ok(members)
    }

    /// Reads the member that a Compose service runs, if it runs one. `inheritable` holds the
    /// variables that the service can inherit.
    pub(super) fn service(
        &mut self,
        text: &Text,
        line: usize,
        name: &str,
        service: &Value,
        inheritable: &[Setting],
    ) -> Result<Option<Member>, Unreadable> {
        let mut words = Vec::new();
        for part in [&service["entrypoint"], &service["command"]] {
            match part.as_str().map(shlex::split) {
                Some(None) => return text.find("command", line).refuse("a quote is not closed"),
                Some(Some(split)) => words.extend(split),
                None => words.extend(strings(part)),
            }
        }
        let variables = self.service_environment(text, line, service, inheritable)?;
        let hostname = service["hostname"]
            .as_str()
            .map(|name| Setting::variable(text.at(line), "HOSTNAME", name));
        let variables = hostname.into_iter().chain(variables).collect();
        // A container counts as one member. If its script starts etcd several times, only the last
        // start is read.
        let Some(member) = self.launch(text, line, &with_program(words), variables)?.pop() else {
            return Ok(None);
        };
        let networks = || service["networks"].as_object().into_iter().flat_map(Map::values);
        // Only `docker run` has aliases outside a network: see `docker::service_of`.
        let aliases = [&service["hostname"], &service["container_name"], &service["aliases"]]
            .into_iter()
            .chain(networks().map(|network| &network["aliases"]))
            .flat_map(strings);
        if service["network_mode"] == "none" {
            let remedy = Remedy::new(Advice::ShareNetwork, []);
            self.reject(&text.at(line), "This container has no network.", remedy);
        }
        self.note_container(text, service, &Value::Null);
        let container = container_of(service);
        Ok(Some(Member {
            place: text.at(line),
            access: access(&text.at(line), service, &container),
            launcher: launcher(text, line, service),
            release: release(service),
            container: Some(container),
            hostname: service["hostname"].as_str().map(str::to_owned),
            addresses: networks()
                .filter_map(|network| network["ipv4_address"].as_str()?.parse().ok())
                .collect(),
            aliases: Some(aliases.chain([name.to_owned()]).collect()),
            ..member
        }))
    }

    /// The variables of a service's `env_file`, followed by those of its `environment`. Fails if a
    /// required file is missing or malformed.
    fn service_environment(
        &mut self,
        text: &Text,
        line: usize,
        service: &Value,
        inheritable: &[Setting],
    ) -> Result<Vec<Setting>, Unreadable> {
        let mut all = Vec::new();
        for file in items(&service["env_file"]) {
            let named = file["path"].as_str().map_or_else(|| plain(file), str::to_owned);
            let path = text.path.with_file_name(named.trim_start_matches("./"));
            // An absolute path refers to the member's host, not to this machine.
            let path = if named.starts_with('/') {
                self.files.find(&text.path, &named)
            } else {
                self.files.exists(&path).then_some(path)
            };
            if let Some(path) = path {
                all.extend(variables::of_file(&self.files.read(&path)?)?);
            } else if file["required"] != false {
                return text.find(&named, line).refuse(not_found(&named));
            }
        }
        let pairs: Vec<(String, Option<String>)> = match &service["environment"] {
            Value::Object(map) => map
                .iter()
                .map(|(name, value)| (name.clone(), items(value).first().map(plain)))
                .collect(),
            list => strings(list)
                .map(|entry| match entry.split_once('=') {
                    Some((name, value)) => (name.into(), Some(value.into())),
                    None => (entry, None),
                })
                .collect(),
        };
        // A variable without a value inherits one, or else stays unset.
        for (name, value) in pairs {
            let place = in_service_or_anchor(line, |from| text.find(&name, from));
            let value = value.or_else(|| lookup(inheritable, &name));
            all.extend(value.map(|value| Setting::variable(place, &name, &value)));
        }
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_port_in_the_long_syntax_may_be_a_string() {
        let port = published(&json!({"published": "12379", "target": "2379"})).unwrap();
        assert_eq!([port.outer, port.inner], ["12379", "2379"]);
    }
}
