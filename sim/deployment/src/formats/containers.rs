//! Reads the etcd containers of a static pod manifest and of a Compose file.

use std::path::Path;

use serde_json::{Map, Value};

use super::command::{is_server, program};
use super::variables::{self, Syntax, expand, lookup};
use super::{Reader, THIS_HOST, not_found};
use crate::container::{Container, Network, Volume};
use crate::files::Text;
use crate::{Member, Setting, Source, Unreadable};

/// A scalar as a program gets it.
fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// The items of a list, or the one value that stands for it.
fn items(value: &Value) -> &[Value] {
    match value {
        Value::Array(items) => items,
        Value::Null => &[],
        one => std::slice::from_ref(one),
    }
}

/// The name and the tag of a container's image.
fn image(container: &Value) -> (&str, &str) {
    let image = container["image"].as_str().unwrap_or_default();
    let name = program(image.split('@').next().unwrap_or_default());
    name.split_once(':').unwrap_or((name, ""))
}

fn is_etcd(container: &Value) -> bool {
    let first = items(&container["command"]).first().map(plain).unwrap_or_default();
    let program = first.split_whitespace().next().unwrap_or_default();
    is_server(program) || image(container).0 == "etcd" && !program.ends_with("ctl")
}

/// The release in a tag such as `v3.6.5` or `3.6.5-0`.
fn release(container: &Value) -> Option<String> {
    let version = image(container).1.trim_start_matches('v').split('-').next()?;
    let is_release =
        version.starts_with("3.") && version.split('.').all(|it| it.parse::<u32>().is_ok());
    is_release.then(|| version.to_owned())
}

/// etcd's images start etcd unless the command names a program.
fn with_program(mut words: Vec<String>) -> Vec<String> {
    if words.first().is_none_or(|first| first.starts_with('-')) {
        words.insert(0, "etcd".to_owned());
    }
    words
}

fn of_pod(spec: &Value, container: &Value) -> Container {
    let mounts = items(&container["volumeMounts"]).iter().filter_map(|mount| {
        let it = items(&spec["volumes"]).iter().find(|it| it["name"] == mount["name"])?;
        let volume = match (it["hostPath"]["path"].as_str(), it.get("emptyDir")) {
            (Some(path), _) => Volume::Host(path.into()),
            (_, Some(empty)) if empty["medium"] == "Memory" => Volume::Memory,
            (_, Some(_)) => Volume::Scratch,
            _ => Volume::Other,
        };
        Some((plain(&mount["mountPath"]), volume))
    });
    Container {
        mounts: mounts.collect(),
        // The kubelet creates a new container for each start.
        root: Volume::Memory,
        working_dir: container["workingDir"].as_str().unwrap_or("/").into(),
        network: if spec["hostNetwork"] == true { Network::Host } else { Network::Pod },
        has_scripts: plain(&container["image"]).contains("bitnami")
            && container["command"].is_null(),
    }
}

fn of_service(service: &Value) -> Container {
    let host = |source: &str| Volume::Host(source.trim_start_matches("./").into());
    let mount = |it: &Value| match it.as_str().map(|short| short.split(':').collect::<Vec<&str>>())
    {
        Some(parts) if parts.len() > 1 => (parts[1].to_owned(), host(parts[0])),
        Some(_) => (plain(it), Volume::Scratch),
        None if it["type"] == "tmpfs" => (plain(&it["target"]), Volume::Memory),
        None => (plain(&it["target"]), it["source"].as_str().map_or(Volume::Scratch, host)),
    };
    let memory = items(&service["tmpfs"]).iter().map(plain);
    let memory = memory.map(|it| (it.split(':').take(1).collect(), Volume::Memory));
    let others = ["secrets", "configs"].iter().flat_map(|it| items(&service[it]));
    let others = others
        .map(|it| it["target"].as_str().filter(|it| it.starts_with('/')).unwrap_or("/run/secrets"));
    let network = match &service["networks"] {
        _ if !service["network_mode"].is_null() => Network::Host,
        Value::Object(named) => Network::Named(named.keys().cloned().collect()),
        Value::Null => Network::Named(vec!["default".to_owned()]),
        list => Network::Named(items(list).iter().map(plain).collect()),
    };
    let mounts = items(&service["volumes"]).iter().map(mount).chain(memory);
    Container {
        mounts: mounts.chain(others.map(|it| (it.to_owned(), Volume::Other))).collect(),
        root: if service["volumes_from"].is_null() { Volume::Scratch } else { Volume::Other },
        working_dir: service["working_dir"].as_str().unwrap_or("/").into(),
        network,
        has_scripts: plain(&service["image"]).contains("bitnami")
            && service["entrypoint"].is_null(),
    }
}

impl Reader<'_> {
    pub(super) fn pod(
        &mut self,
        text: &Text,
        keys: &Map<String, Value>,
    ) -> Result<Member, Unreadable> {
        if keys["kind"] != "Pod" {
            let kind = plain(&keys["kind"]);
            return text
                .find("kind", 1)
                .refuse(format!("expected the manifest of a Pod, found a {kind}"));
        }
        let spec = keys.get("spec").unwrap_or(&Value::Null);
        let Some(container) = items(&spec["containers"]).iter().find(|it| is_etcd(it)) else {
            return text.find("containers", 1).refuse("no container of this pod runs etcd");
        };
        let (mut variables, mut unset, start) =
            (Vec::new(), Vec::new(), text.find("containers", 1));
        for variable in items(&container["env"]) {
            let name = plain(&variable["name"]);
            let place = text.find(&format!("name: {name}"), 1);
            let value =
                match (&variable["value"], variable["valueFrom"]["fieldRef"]["fieldPath"].as_str())
                {
                    (Value::Null, Some("spec.nodeName")) => THIS_HOST.to_owned(),
                    (Value::Null, _) if variable["valueFrom"].is_null() => String::new(),
                    (Value::Null, _) => {
                        return place.refuse(format!(
                            "only a running pod knows the value of {name}: write it out"
                        ));
                    }
                    (value, _) => expand(&plain(value), Syntax::Kubernetes, &variables, &mut unset),
                };
            variables.push(Setting { place, source: Source::Variable, name, value });
        }
        if !container["envFrom"].is_null() {
            return text.find("envFrom", 1).refuse("only a running pod knows these variables");
        }
        let words = items(&container["command"]).iter().chain(items(&container["args"]));
        let words = words.map(|it| expand(&plain(it), Syntax::Kubernetes, &variables, &mut unset));
        let words = with_program(words.collect());
        self.note_unset(&start, unset);
        let member = self.member(text, start.line, &words, variables)?;
        Ok(Member {
            release: release(container),
            container: Some(of_pod(spec, container)),
            ..member
        })
    }

    pub(super) fn compose(
        &mut self,
        text: &Text,
        keys: &Map<String, Value>,
    ) -> Result<Vec<Member>, Unreadable> {
        let beside = text.path.with_file_name(".env");
        let known = if beside.is_file() {
            variables::of_file(&self.files.read(&beside)?)?
        } else {
            Vec::new()
        };
        let mut members = Vec::new();
        for (name, service) in keys["services"].as_object().into_iter().flatten() {
            let (mut service, mut unset) = (service.clone(), Vec::new());
            interpolate(&mut service, &known, &mut unset);
            if is_etcd(&service) {
                let place = text.find(&format!(" {name}:"), text.find("services", 1).line);
                self.note_unset(&place, unset);
                members.push(self.service(text, place.line, name, &service, &known)?);
            }
        }
        if members.is_empty() {
            return text.find("services", 1).refuse("none of these services runs etcd");
        }
        Ok(members)
    }

    fn service(
        &mut self,
        text: &Text,
        line: usize,
        name: &str,
        service: &Value,
        known: &[Setting],
    ) -> Result<Member, Unreadable> {
        let mut words = Vec::new();
        for part in [&service["entrypoint"], &service["command"]] {
            match part.as_str().map(shlex::split) {
                Some(None) => return text.find("command", line).refuse("a quote is not closed"),
                split => words.extend(
                    split.flatten().unwrap_or_else(|| items(part).iter().map(plain).collect()),
                ),
            }
        }
        let variables = self.service_environment(text, line, service, known)?;
        let member = self.member(text, line, &with_program(words), variables)?;
        let networks = || service["networks"].as_object().into_iter().flat_map(Map::values);
        let names = [&service["hostname"], &service["container_name"]].into_iter().flat_map(items);
        let names = names.chain(networks().flat_map(|it| items(&it["aliases"]))).map(plain);
        Ok(Member {
            release: release(service),
            container: Some(of_service(service)),
            hostname: service["hostname"].as_str().map(str::to_owned),
            addresses: networks()
                .filter_map(|it| it["ipv4_address"].as_str()?.parse().ok())
                .collect(),
            aliases: Some(names.chain([name.to_owned()]).collect()),
            ..member
        })
    }

    fn service_environment(
        &mut self,
        text: &Text,
        line: usize,
        service: &Value,
        known: &[Setting],
    ) -> Result<Vec<Setting>, Unreadable> {
        let mut all = Vec::new();
        for file in items(&service["env_file"]) {
            let named = file["path"].as_str().map_or_else(|| plain(file), str::to_owned);
            let path =
                text.path.parent().unwrap_or(Path::new("")).join(named.trim_start_matches("./"));
            if path.is_file() {
                all.extend(variables::of_file(&self.files.read(&path)?)?);
            } else if file["required"] != false {
                return text.find(&named, line).refuse(not_found(&named));
            }
        }
        let pairs: Vec<(String, Option<String>)> = match &service["environment"] {
            Value::Object(map) => {
                map.iter().map(|(name, it)| (name.clone(), items(it).first().map(plain))).collect()
            }
            list => {
                let split = |it: String| {
                    it.split_once('=')
                        .map_or((it.clone(), None), |it| (it.0.into(), Some(it.1.into())))
                };
                items(list).iter().map(plain).map(split).collect()
            }
        };
        for (name, value) in pairs {
            // A variable that an anchor shares stands above the service.
            let place = Some(text.find(&name, line))
                .filter(|it| it.line != line)
                .unwrap_or(text.find(&name, 1));
            let value = value.or_else(|| lookup(known, &name));
            all.extend(value.map(|value| Setting { place, source: Source::Variable, name, value }));
        }
        Ok(all)
    }
}

/// Expands the variables of `.env` in all strings. Those of detsim's own environment do not count.
fn interpolate(value: &mut Value, known: &[Setting], unset: &mut Vec<String>) {
    match value {
        Value::String(text) => *text = expand(text, Syntax::Shell, known, unset),
        Value::Array(items) => items.iter_mut().for_each(|it| interpolate(it, known, unset)),
        Value::Object(keys) => keys.values_mut().for_each(|it| interpolate(it, known, unset)),
        _ => {}
    }
}
