//! Reads the members in a Compose file. What involves further Compose files is left to
//! `docker compose config`.

mod networks;
mod service;
mod volumes;

use std::collections::BTreeSet;
use std::path::Path;

use self::service::{Project, invocation};
use super::script::{WITHOUT_SCRIPT, manages_members};
use super::tree::{Dialect, Node, documents};
use super::unread::WITHOUT_IT;
use super::variables::{Variables, for_compose};
use super::{MEMBERS_MAX, Reader, env_files};
use crate::files::Text;
use crate::{Member, Setting, Topic, Unreadable};

/// The names that Compose looks for without `-f`. It then adds a file of the same stem with
/// `.override`.
const DEFAULT_STEMS: [&str; 2] = ["compose", "docker-compose"];

fn has_default_name(path: &Path) -> bool {
    path.file_stem().is_some_and(|stem| DEFAULT_STEMS.iter().any(|default| stem == *default))
}

/// The advice to let Compose resolve a file.
pub(super) fn flatten(text: &Text) -> String {
    let quoted =
        |path: &Path| shlex::try_quote(&path.to_string_lossy()).unwrap_or_default().into_owned();
    let directory = text.path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let file = match text.path.file_name() {
        Some(name) if !has_default_name(&text.path) => format!(" -f {}", quoted(name.as_ref())),
        _ => String::new(),
    };
    format!(
        "Run `(cd {} && docker compose{file} config > flat.yaml)`, with the options and variables \
         that you use for `up`, and pass that flat.yaml.",
        quoted(directory.unwrap_or(".".as_ref()))
    )
}

/// Whether a file has the form in which `docker compose config` prints it: with the project's name,
/// with each service's networks, and without any short syntax.
fn is_flattened(top: &Node) -> bool {
    let is_canonical = |(_, service): (&str, &Node)| {
        (service.peek("networks").is_map() || service.has("network_mode"))
            && !service.peek("environment").is_list()
            && service.peek("command").raw().is_none()
            && ["volumes", "ports"].iter().all(|key| service.peek(key).items().all(Node::is_map))
    };
    top.has("name")
        && top.peek("networks").peek_entries().all(|(_, network)| network.has("name"))
        && top.peek("services").peek_entries().all(is_canonical)
}

/// The name that Compose derives from a file's directory.
fn name_of_directory(path: &Path) -> Option<String> {
    let mut directory = std::path::absolute(path).ok()?.parent()?.to_owned();
    if directory.ends_with("..") {
        directory = directory.canonicalize().ok()?;
    }
    let name = directory.file_name()?.to_string_lossy().to_lowercase();
    Some(name.replace(|letter: char| !letter.is_ascii_alphanumeric() && !"-_".contains(letter), ""))
}

/// Skips the keys with which users extend the format.
fn skip_extensions(node: &Node) {
    node.peek_entries().filter(|(key, _)| key.starts_with("x-")).for_each(|(_, it)| it.skip());
}

impl Reader<'_> {
    /// Reads the members in a Compose file. Fails if there is none.
    pub(super) fn compose(&mut self, text: &Text) -> Result<Vec<Member>, Unreadable> {
        let Ok([mut top]) = <[Node; 1]>::try_from(documents(text, Dialect::Compose)?) else {
            return text
                .at(0)
                .refuse(format!("this file has several documents. {}", flatten(text)));
        };
        let is_flattened = is_flattened(&top);
        self.found.is_flattened |= is_flattened;
        let mut variables = self.dot_env(text, is_flattened)?;
        let given_name = variables.get("COMPOSE_PROJECT_NAME");
        let name = given_name.clone().or(top.peek("name").raw().map(str::to_owned));
        let full_name = name.clone().or_else(|| name_of_directory(&text.path)).unwrap_or_default();
        // A shell sets `PWD`, and Compose is usually run in the file's directory.
        for (name, value) in [("COMPOSE_PROJECT_NAME", &*full_name), ("PWD", ".")] {
            variables.set(Setting::variable(text.at(0), name, value));
        }
        top.interpolate(&|written, unset| for_compose(written, &|it| variables.get(it), unset))
            .or_else(|(line, why)| text.at(line).refuse(why))?;
        let project = Project { top: Some(&top), name, full_name, variables: &variables };
        self.note_other_files(text, &top);

        let services = top.get("services");
        let (own, others) = self.active_members(text, services, is_flattened)?;
        if own.len() > MEMBERS_MAX {
            return text
                .at(services.line)
                .refuse(format!("expected at most {MEMBERS_MAX} members"));
        }
        let mut taken = BTreeSet::new();
        let mut names = services.peek_entries().map(|(_, service)| service.peek("container_name"));
        if let Some(name) = names.find(|name| name.raw().is_some_and(|name| !taken.insert(name))) {
            return text.at(name.line).refuse("Compose refuses two containers with one name");
        }
        let mut members = Vec::new();
        for (name, service) in &own {
            self.check_order(text, service, &own);
            members.push(self.service(text, name, service, &project)?);
        }
        for service in others {
            self.other_service(text, service, &project, &mut members);
        }
        top.get("version").text();
        top.get("name")
            .parse(|name| (given_name.is_some() || name == project.full_name).then_some(()));
        // The definitions that members use were read with those members.
        top.skip_keys("volumes networks secrets configs");
        skip_extensions(&top);
        self.note_leftovers(text, top.leftovers("services"), Topic::Everything, WITHOUT_IT);
        if members.is_empty() {
            return text.at(services.line).refuse("none of these services runs etcd");
        }
        Ok(members)
    }

    /// The variables of the file `.env` beside a Compose file. Those of detsim's own environment do
    /// not count.
    fn dot_env(&mut self, text: &Text, is_flattened: bool) -> Result<Variables, Unreadable> {
        let path = text.path.with_file_name(".env");
        if !self.files.exists(&path) || (is_flattened && !text.text.replace("$$", "").contains('$'))
        {
            return Ok(Variables::default());
        }
        let file = self.files.read(&path)?;
        let variables = self.compose_variables(text, &file, &Variables::default());
        for Setting { place, name, value, .. } in variables.iter() {
            if ["FILE", "PROFILES", "ENV_FILES"].iter().any(|it| *name == format!("COMPOSE_{it}")) {
                self.not_understood(place, Topic::Everything, name, value, &flatten(text));
            }
        }
        Ok(variables)
    }

    /// Reads an environment file of the Compose file `text`.
    fn compose_variables(&mut self, text: &Text, file: &Text, outer: &Variables) -> Variables {
        env_files::of_compose(file, outer).unwrap_or_else(|line| {
            let value = file.line(line);
            self.not_understood(
                &file.at(line),
                Topic::Everything,
                "this line",
                value,
                &flatten(text),
            );
            Variables::default()
        })
    }

    /// Records the files and services that Compose would merge with this file.
    fn note_other_files(&mut self, text: &Text, top: &Node) {
        let how = flatten(text);
        let names = DEFAULT_STEMS.iter().filter(|_| has_default_name(&text.path));
        for name in names.flat_map(|stem| ["yaml", "yml"].map(|it| format!("{stem}.override.{it}")))
        {
            if self.files.exists(&text.path.with_file_name(&name)) {
                let what = format!("what {name} changes");
                self.not_understood(&text.at(0), Topic::Everything, &what, "", &how);
            }
        }
        let extends = top.peek("services").peek_entries().map(|(_, it)| ("extends", it));
        for (key, parent) in extends.chain([("include", top)]).filter(|(key, it)| it.has(key)) {
            let node = parent.peek(key);
            node.skip();
            self.not_understood(
                &text.at(node.line),
                Topic::Everything,
                &format!("`{key}`"),
                node,
                &how,
            );
        }
    }

    /// Divides the services into the members that `docker compose up` starts, and all others.
    fn active_members<'a>(
        &mut self,
        text: &Text,
        services: &'a Node,
        is_flattened: bool,
    ) -> Result<(Vec<Named<'a>>, Vec<&'a Node>), Unreadable> {
        let mut own = Vec::new();
        let mut others = Vec::new();
        for (name, service) in services.entries() {
            let needed = service.peek("depends_on");
            let mut names =
                needed.items().filter_map(Node::raw).chain(needed.peek_entries().map(|it| it.0));
            if let Some(missing) = names.find(|name| !services.has(name)) {
                let why =
                    format!("{name} depends on {missing}, which is not a service of this file");
                return text.at(needed.line).refuse(why);
            }
            // Reading a copy leaves the parts of the service unread.
            if invocation(&service.clone()).may_run_etcd() {
                own.push((name, service));
            } else {
                others.push(service);
            }
        }
        // Compose prints only the services whose profiles are active.
        let is_optional =
            |it: &Named<'_>| it.1.peek("profiles").items().count() > 0 && !is_flattened;
        let is_any_started = !own.iter().all(is_optional);
        for (name, service) in own.iter().filter(|it| is_optional(it)) {
            let place = text.at(service.peek("profiles").line);
            if is_any_started {
                service.skip();
                self.change(&place, &format!("{name} is left out, because it needs a profile."));
            } else {
                self.not_understood(&place, Topic::Everything, "`profiles`", "", &flatten(text));
            }
        }
        own.retain(|it| !is_any_started || !is_optional(it));
        Ok((own, others))
    }

    /// Reads `depends_on`. Only a wait for the health of another member can matter, because a member
    /// may need a quorum to become healthy.
    fn check_order(&mut self, text: &Text, service: &Node, members: &[Named<'_>]) {
        let needed = service.get("depends_on");
        needed.items().for_each(Node::skip);
        for (name, how) in needed.entries() {
            how.skip_keys("required restart");
            how.get("condition").one_of(&["service_started"]);
            if members.iter().all(|(member, _)| *member != name) {
                how.skip();
            }
        }
        self.note_rest_of(text, service, "depends_on", Topic::FirstStart);
    }

    /// Looks at a service that is no member. It matters only if it can reach into the members' data
    /// or membership.
    fn other_service(
        &mut self,
        text: &Text,
        service: &Node,
        project: &Project<'_>,
        members: &mut [Member],
    ) {
        service.skip();
        let place = text.at(service.line);
        if service.has("profiles") {
            return;
        }
        let command = format!("{} {}", service.peek("entrypoint"), service.peek("command"));
        if service.has("volumes_from") || (command.contains("etcd") && manages_members(&command)) {
            let what = "what this service does to the members";
            self.not_understood(&place, Topic::Starts, what, command, WITHOUT_SCRIPT);
        }
        let mounts =
            service.peek("volumes").items().filter_map(|it| volumes::mount(text, it, project));
        let written = Vec::from_iter(mounts.filter(|mount| mount.read_only.is_none()));
        for container in members.iter_mut().flat_map(|member| &mut member.container) {
            container.shared.extend(written.iter().map(|it| (it.volume.clone(), place.clone())));
        }
    }

    /// Reads the member in a service that `docker::service_of` has made of a command at `line`.
    pub(super) fn single_container(
        &mut self,
        text: &Text,
        service: &Node,
        variables: &Variables,
    ) -> Result<Member, Unreadable> {
        let project = Project { top: None, name: None, full_name: String::new(), variables };
        let member = self.service(text, "", service, &project)?;
        self.note_leftovers(text, service.leftovers("run"), Topic::Everything, WITHOUT_IT);
        Ok(member)
    }
}

/// Whether a service may run a member.
pub(super) fn may_run_etcd(service: &Node) -> bool {
    invocation(service).may_run_etcd()
}

/// A service and its name.
type Named<'a> = (&'a str, &'a Node);
