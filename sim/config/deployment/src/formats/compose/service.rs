//! Reads one Compose service that runs etcd: its command, its variables and its restart policy.

use std::collections::BTreeSet;

use detsim_settings::{go_duration, url};

use super::{networks, skip_extensions, volumes};
use crate::access::ReadOnly;
use crate::container::{Container, Mount, Volume};
use crate::files::Text;
use crate::formats::command::may_matter;
use crate::formats::containers::Invocation;
use crate::formats::limits::Resource;
use crate::formats::tree::Node;
use crate::formats::unread::{WITHOUT_IT, take_all};
use crate::formats::variables::{Variables, is_name, references};
use crate::formats::{Reader, env_files, not_found};
use crate::images::{Image, Shell};
use crate::{Launcher, LauncherKind, Member, Restart, Setting, Topic, Unreadable};

/// The keys of a service that cannot matter to etcd. Docker restarts no container for its health.
const HARMLESS: &str = "annotations attach cap_add cpu_shares expose healthcheck init labels \
    links logging mem_reservation oom_score_adj platform privileged profiles pull_policy shm_size \
    stdin_open tty";

/// The keys whose effect depends on the host.
const OF_HOST: &str = "cap_drop cpuset group_add memswap_limit security_opt user";

/// What surrounds a service.
pub struct Project<'a> {
    /// The whole Compose file. A command such as `docker run` has none.
    pub top: Option<&'a Node>,
    /// The project's name, if a file sets it.
    pub name: Option<String>,
    /// That name, or else the one that Compose derives from the directory.
    pub full_name: String,
    /// The variables that a service can inherit.
    pub variables: &'a Variables,
}

/// Whether etcd may have to read another user's files, or to bind a privileged port. It has made the
/// files in a named volume itself.
fn may_need_capabilities(member: &Member) -> bool {
    const PRIVILEGED: std::ops::Range<u16> = 1..1_024;
    let is_own =
        |it: &Mount| matches!(it.volume, Volume::Named { .. } | Volume::Scratch | Volume::Memory);
    let urls =
        ["listen-peer-urls", "listen-client-urls", "listen-metrics-urls"].map(|it| member.list(it));
    let mut ports = urls.iter().flatten().map(|it| url::port(it)?.parse().ok());
    !member.has_official_image()
        || member.container.as_ref().is_none_or(|it| !it.mounts.iter().all(is_own))
        || ports.any(|port| port.is_none_or(|port| PRIVILEGED.contains(&port)))
}

/// Splits a command that is written as one string. Compose uses no shell for that. Returns `None`
/// for an open quote, and for the operators of a shell, at which Compose cuts the command off.
fn split(command: &str) -> Option<Vec<String>> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    let mut letters = command.chars();
    while let Some(letter) = letters.next() {
        match (quote, letter) {
            (Some(open), _) if letter == open => quote = None,
            (None | Some('"'), '\\') => {
                let escaped = letters.next().filter(|escaped| !escaped.is_alphabetic())?;
                word.get_or_insert_default().push(escaped);
            }
            (None, '"' | '\'') => {
                quote = Some(letter);
                word.get_or_insert_default();
            }
            (None, ' ' | '\t' | '\r' | '\n') => words.extend(word.take()),
            (None, ';' | '&' | '|' | '<' | '>' | '(' | ')' | '`') => return None,
            _ => word.get_or_insert_default().push(letter),
        }
    }
    words.extend(word);
    quote.is_none().then_some(words)
}

/// What a service runs.
pub fn invocation(service: &Node) -> Invocation {
    let words = |node: &Node| {
        // The words of a command that is not understood still show whether it is one of etcd.
        let roughly = || Some(node.raw()?.split_whitespace().map(str::to_owned).collect());
        let listed = || node.items().filter_map(Node::word).map(str::to_owned).collect();
        node.parse(split).or_else(roughly).unwrap_or_else(listed)
    };
    let entrypoint = service.get("entrypoint");
    Invocation {
        image: Image::named(
            service.get("image").text().unwrap_or(&service.peek("image").to_string()),
        ),
        entrypoint: (!entrypoint.is_null()).then(|| words(entrypoint)),
        arguments: words(service.get("command")),
    }
}

impl Reader<'_> {
    /// Reads the member that a service runs. The caller reports what is left over of the service.
    pub(super) fn service(
        &mut self,
        text: &Text,
        name: &str,
        service: &Node,
        project: &Project<'_>,
    ) -> Result<Member, Unreadable> {
        let place = text.at(service.line);
        let invocation = invocation(service);
        for key in ["entrypoint", "command"] {
            self.note_rest_of(text, service, key, Topic::Everything);
        }
        let hostname = service.get("hostname").text();
        let mut variables = Variables::default();
        variables.extend(hostname.map(|name| Setting::variable(place.clone(), "HOSTNAME", name)));
        for key in ["environment", "env_file", "volumes", "ports", "networks"] {
            if service.has(key) && service.peek(key).is_null() {
                let why = format!("Compose refuses an empty `{key}`: remove it");
                return text.at(service.peek(key).line).refuse(why);
            }
        }
        self.read_env_files(text, service, project, &mut variables)?;
        let inherited = read_environment(text, service, &invocation, project, &mut variables);
        if !self.found.is_flattened {
            let how = "Give it a value in the file, or remove it.";
            self.note_unset(&text.at(service.peek("environment").line), &inherited, how);
        }
        let read = self.in_container(text, service.line, &invocation, variables)?;

        let working_dir = service.get("working_dir").parse(|it| it.starts_with('/').then_some(it));
        let attachment = self.attachment(text, name, service, project)?;
        let container = Container {
            needs: invocation.needs(),
            mounts: self.mounts(text, service, project)?,
            root: Volume::Scratch,
            working_dir: invocation.working_dir(working_dir),
            sets_working_dir: working_dir.is_some(),
            network: attachment.network,
            // One script may hold the commands for several hosts.
            is_colocated: project.top.is_some(),
            published: networks::published(service),
            has_scripts: invocation.has_scripts(),
            shared: Vec::new(),
            image: invocation.image,
        };
        let read_only_root = (service.get("read_only").flag() == Some(true))
            .then(|| ReadOnly { setting: "a read-only root", place: place.clone() });
        let member = Member {
            access: container.access(read_only_root),
            launcher: self.service_launcher(text, service, &read.launcher),
            container: Some(container),
            hostname: hostname.map(str::to_owned),
            addresses: attachment.addresses,
            aliases: attachment.aliases,
            place,
            ..read
        };
        self.check_names(&member, name, service);
        self.note_host_settings(text, service, &member);
        service.skip_keys(HARMLESS);
        skip_extensions(service);
        Ok(member)
    }

    /// Reads the restart policy, and derives the edit that would give the service one. A
    /// `restart_policy` under `deploy` overrides `restart`.
    fn service_launcher(&mut self, text: &Text, service: &Node, read: &Launcher) -> Launcher {
        let deploy = service.get("deploy");
        let plain =
            service.get("restart").one_of(&["no", "always", "unless-stopped", "on-failure"]);
        let policy = deploy.get("restart_policy");
        let condition = policy.get("condition").one_of(&["none", "any", "on-failure"]);
        let restart = match condition.or(policy.is_map().then_some("any")).or(plain) {
            Some("always" | "unless-stopped" | "any") => Some(Restart::Always),
            Some("on-failure") => Some(Restart::OnFailure),
            _ => None,
        };
        // A number of attempts is not simulated.
        let has_attempts = |it: &str| it.strip_prefix("on-failure:")?.parse::<u32>().ok();
        let is_limited = service.peek("restart").raw().and_then(has_attempts).is_some();
        if is_limited {
            self.note_rest_of(text, service, "restart", Topic::Restarts);
        }
        self.note_rest_of(text, deploy, "restart_policy", Topic::Restarts);
        if deploy.get("replicas").to_string() == "1" {
            deploy.skip_keys("replicas");
        }
        deploy.get("mode").one_of(&["replicated"]);
        deploy.skip_keys("labels");
        let has_policy = service.has("restart") || policy.is_map();
        let image = text.at(service.peek("image").line);
        Launcher {
            kind: LauncherKind::Container,
            restart: restart.or(is_limited.then_some(Restart::OnFailure)),
            enable_restart: (!has_policy)
                .then(|| image.insert(Topic::Restarts, "image", "restart: unless-stopped")),
            stop_timeout: service.get("stop_grace_period").parse(go_duration),
            ..read.clone()
        }
    }

    /// Records the user and the limits of a service.
    fn note_host_settings(&mut self, text: &Text, service: &Node, member: &Member) {
        let unknown_limits = self.note_limits(text, service, member);
        let user = service.peek("user");
        let is_root = ["", "0", "root"].contains(&user.to_string().split(':').next().unwrap_or(""));
        let is_official = member.has_official_image();
        if !is_root && is_official && member.mounted_from("data-dir").is_none() {
            let what = "This user may not be able to write to the data directory, because a new \
                volume belongs to root.";
            self.guess(&text.at(user.line), Topic::FirstStart, what, "Try it on a new volume.");
        }
        let mut settings = [take_all(service, OF_HOST), unknown_limits].concat();
        // etcd starts no other program, so it cannot gain privileges anyway.
        let is_idle =
            |option: &Node| option.raw().is_some_and(|it| it.starts_with("no-new-privileges"));
        settings
            .retain(|(key, _)| *key != "security_opt" || !service.peek(key).items().all(is_idle));
        settings.retain(|(key, _)| *key != "cap_drop" || may_need_capabilities(member));
        self.note_unsimulated(&text.at(0), settings);
    }

    /// Records the limits of a service. Returns those of other resources, with their values.
    fn note_limits(
        &mut self,
        text: &Text,
        service: &Node,
        member: &Member,
    ) -> Vec<(&'static str, String)> {
        let resources = service.get("deploy").get("resources");
        resources.skip_keys("reservations");
        let limits = resources.get("limits");
        for (limit, resource) in [
            (service.peek("mem_limit"), Resource::Memory),
            (limits.peek("memory"), Resource::Memory),
            (service.peek("cpus"), Resource::Processor),
            (limits.peek("cpus"), Resource::Processor),
            (limits.peek("pids"), Resource::Threads),
        ] {
            limit.skip();
            self.note_limit(&text.at(limit.line), member, resource, &limit.to_string());
        }
        let ulimits = service.peek("ulimits");
        ulimits.skip();
        // `docker run` has a list of `NAME=SOFT:HARD`.
        let listed = ulimits.items().map(|item| {
            let text = item.raw().unwrap_or_default();
            let (name, value) = text.split_once('=').unwrap_or((text, ""));
            (name, value.to_owned(), item.line)
        });
        let keyed = ulimits.peek_entries().map(|(name, limit)| {
            let lower = if limit.is_map() { limit.peek("soft") } else { limit };
            (name, lower.to_string(), limit.line)
        });
        let mut others = Vec::new();
        for (name, value, line) in listed.chain(keyed) {
            match name {
                "nofile" => self.note_limit(&text.at(line), member, Resource::Files, &value),
                "nproc" => self.note_limit(&text.at(line), member, Resource::Threads, &value),
                "core" | "memlock" => {}
                _ => others.push(("ulimits", format!("{name}={value}"))),
            }
        }
        others
    }

    /// Adds the variables of a service's `env_file`. Fails if a required file is missing.
    fn read_env_files(
        &mut self,
        text: &Text,
        service: &Node,
        project: &Project<'_>,
        variables: &mut Variables,
    ) -> Result<(), Unreadable> {
        for item in service.get("env_file").one_or_more() {
            let Some(named) = item.text().or_else(|| item.get("path").text()) else { continue };
            let is_required = item.get("required").flag() != Some(false);
            let is_raw = item.get("format").one_of(&["raw"]).is_some();
            let beside = text.path.with_file_name(named.trim_start_matches("./"));
            // An absolute path refers to the member's host, not to this machine.
            let path = if named.starts_with('/') {
                self.files.find(&text.path, named)
            } else {
                self.files.exists(&beside).then_some(beside)
            };
            let place = text.find(named, item.line);
            let Some(path) = path else {
                if is_required {
                    return place.refuse(not_found(named));
                }
                self.note_missing_optional(&place, named);
                continue;
            };
            let file = self.files.read(&path)?;
            if !is_raw {
                // An earlier file of the service may define what a later one refers to.
                let outer = project.variables.iter().chain(variables.iter()).cloned().collect();
                variables.extend(self.compose_variables(text, &file, &outer).iter().cloned());
                continue;
            }
            match env_files::of_docker(&file) {
                Ok(read) => variables.extend(read),
                Err(line) => {
                    let value = file.line(line);
                    self.not_understood(
                        &file.at(line),
                        Topic::Everything,
                        "this line",
                        value,
                        WITHOUT_IT,
                    );
                }
            }
        }
        Ok(())
    }

    /// Reads the mounts of a service. Fails if Compose refuses a volume.
    fn mounts(
        &mut self,
        text: &Text,
        service: &Node,
        project: &Project<'_>,
    ) -> Result<Vec<Mount>, Unreadable> {
        let mut all = Vec::new();
        for item in service.get("volumes").items() {
            let Some(mount) = volumes::mount(text, item, project) else { continue };
            if let (Some(top), Some(key)) = (project.top, volumes::key_of(item)) {
                if !top.peek("volumes").has(key) {
                    let why = format!("the volume {key} is not defined under `volumes`");
                    return text.at(item.line).refuse(why);
                }
                self.note_rest_of(text, top.peek("volumes"), key, Topic::Data);
            }
            all.push(mount);
        }
        all.extend(volumes::other_mounts(text, service));
        Ok(all)
    }
}

/// Adds the variables of a service's `environment`, which override those of its files. Returns the
/// names of those that can matter, and that it would inherit from the operator's shell.
fn read_environment(
    text: &Text,
    service: &Node,
    invocation: &Invocation,
    project: &Project<'_>,
    variables: &mut Variables,
) -> Vec<String> {
    let mut inherited = Vec::new();
    let words = invocation.words();
    let used = BTreeSet::from_iter(words.iter().flat_map(|word| references(word)));
    // A script in a file may use any variable.
    let is_all_known = invocation.needs() == Shell::Missing || words.len() > 2;
    let environment = service.get("environment");
    // The options of `docker run` all have the line at which the command begins.
    let place = |name, node: &Node| match project.top {
        Some(_) => text.at(node.line),
        None if may_matter(name) => text.find(name, node.line),
        None => text.at(node.line),
    };
    let listed = environment.items().filter_map(|item| {
        let (name, value) = item.raw()?.split_once('=').unzip();
        Some((name.or(item.raw())?, item, value.map(str::to_owned)))
    });
    let mapped =
        environment.entries().map(|(name, it)| (name, it, (!it.is_null()).then(|| it.to_string())));
    for (name, node, value) in listed.chain(mapped) {
        if is_all_known && !may_matter(name) && !used.contains(name) && !name.contains('$') {
            node.skip();
        } else if is_name(name) {
            node.scalar();
        }
        // A variable without a value inherits one, or else is unset.
        match value.or_else(|| project.variables.get(name)) {
            Some(value) => variables.push(Setting::variable(place(name, node), name, &value)),
            None => {
                variables.remove(name);
                inherited.extend(may_matter(name).then(|| name.to_owned()));
            }
        }
    }
    inherited
}
