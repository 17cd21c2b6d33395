//! The directives that confine a service. Source: systemd.exec(5), "Sandboxing".

use std::path::{Path, PathBuf};

use detsim_outcomes::advice::Advice;

use super::syntax::{Directive, Unit, boolean};
use crate::access::{Access, ReadOnly};
use crate::formats::Reader;
use crate::launcher::{Touch, Touched};
use crate::{Member, Problem, Remedy, Topic};

const HOMES: &[&str] = &["/home", "/root"];
const TEMPORARY: [&str; 2] = ["/tmp", "/var/tmp"];

/// The directives that make systemd create directories. Each has the variable that lists those
/// directories, and their parent.
pub const MANAGED: [(&str, &str, &str); 5] = [
    ("StateDirectory", "STATE_DIRECTORY", "/var/lib"),
    ("CacheDirectory", "CACHE_DIRECTORY", "/var/cache"),
    ("LogsDirectory", "LOGS_DIRECTORY", "/var/log"),
    ("RuntimeDirectory", "RUNTIME_DIRECTORY", "/run"),
    ("ConfigurationDirectory", "CONFIGURATION_DIRECTORY", "/etc"),
];

const WRITABLE: [&str; 3] = ["ReadWritePaths", "ReadWriteDirectories", "BindPaths"];
const READ_ONLY: [&str; 3] = ["ReadOnlyPaths", "ReadOnlyDirectories", "BindReadOnlyPaths"];
const INACCESSIBLE: [&str; 2] = ["InaccessiblePaths", "InaccessibleDirectories"];

/// The paths that a directive lists, without their prefixes `-` and `+`. A line with
/// `SOURCE:DESTINATION` is not understood, because it moves a directory.
pub fn paths<'a>(unit: &'a Unit, key: &str) -> Vec<(String, &'a Directive)> {
    let mut all = Vec::new();
    for list in unit.list(key) {
        let words = list.parse(|value| unit.words(value).filter(|_| !value.contains(':')));
        let words = words.into_iter().flatten();
        all.extend(words.map(|word| (word.value.trim_start_matches(['-', '+']).to_owned(), list)));
    }
    all
}

/// The value of a directive that is either Boolean or one of `modes`. Booleans become `yes` or `no`.
fn mode<'a>(unit: &'a Unit, key: &str, modes: &[&str]) -> Option<(&'a str, &'a Directive)> {
    unit.last(key, |value| match boolean(value) {
        Some(is_on) => Some(if is_on { "yes" } else { "no" }),
        None => modes.contains(&value).then_some(value),
    })
}

/// Determines which directories the unit makes writable or read-only.
fn directories(unit: &Unit) -> Vec<(PathBuf, Option<ReadOnly>)> {
    // `None` marks a directory as writable. Of two entries for one directory the later one applies,
    // so the order below matters. `ProtectSystem=strict` exempts `/dev`.
    let mut found = vec![("/dev".into(), None)];
    let mut protect = |setting, directive: &Directive, paths: &[&str]| {
        let denial = ReadOnly { setting, place: directive.place() };
        found.extend(paths.iter().map(|path| (path.into(), Some(denial.clone()))));
    };
    match mode(unit, "ProtectSystem", &["full", "strict"]) {
        Some(("yes", it)) => protect("ProtectSystem", it, &["/usr", "/boot"]),
        Some(("full", it)) => protect("ProtectSystem", it, &["/usr", "/boot", "/etc"]),
        Some(("strict", it)) => protect("ProtectSystem", it, &["/"]),
        _ => {}
    }
    unit.switch("DynamicUser").inspect(|it| protect("DynamicUser", it, &["/"]));
    let homes =
        mode(unit, "ProtectHome", &["read-only", "tmpfs"]).filter(|(mode, _)| *mode != "no");
    homes.inspect(|(_, it)| protect("ProtectHome", it, HOMES));
    if private_tmp(unit).is_some() {
        found.extend(TEMPORARY.map(|path| (path.into(), None)));
    }
    // systemd cannot make a directory below an inaccessible one writable. A bind mount is possible
    // within the empty file system of `ProtectHome=tmpfs`.
    let hidden = Vec::from_iter(INACCESSIBLE.iter().flat_map(|key| paths(unit, key)));
    let is_hidden = |key: &str, path: &Path| {
        let hides_homes =
            homes.is_some_and(|(mode, _)| mode == "yes" || (mode == "tmpfs" && key != "BindPaths"));
        hidden.iter().any(|(parent, _)| path.starts_with(parent))
            || (hides_homes && HOMES.iter().any(|home| path.starts_with(home)))
    };
    let managed = MANAGED.map(|(key, _, parent)| (key, parent));
    for (key, parent) in WRITABLE.map(|key| (key, "/")).into_iter().chain(managed) {
        let named = paths(unit, key).into_iter().map(|(path, _)| Path::new(parent).join(path));
        found.extend(named.filter(|path| !is_hidden(key, path)).map(|path| (path, None)));
    }
    for setting in READ_ONLY.into_iter().chain(INACCESSIBLE) {
        let denied = |(path, list): (String, &Directive)| {
            (path.into(), Some(ReadOnly { setting, place: list.place() }))
        };
        found.extend(paths(unit, setting).into_iter().map(denied));
    }
    found
}

fn private_tmp(unit: &Unit) -> Option<&Directive> {
    unit.switch("PrivateTmp").or(unit.switch("DynamicUser"))
}

/// Whether the lines of `RestrictAddressFamilies` allow a family. The last line that names the
/// family decides. If no line names it, it is allowed only if the first line is a deny list.
fn allows_family(lists: &[&Directive], family: &str) -> bool {
    let is_deny_list = |list: &Directive| list.value.starts_with('~');
    for list in lists.iter().rev() {
        if list.value == "none" {
            return false;
        }
        if list.value.split(['~', ' ', '\t', '"']).any(|named| named == family) {
            return !is_deny_list(list);
        }
    }
    lists.first().is_none_or(|first| is_deny_list(first))
}

/// Reports a directive that denies etcd access to the network, if there is one.
fn isolation(unit: &Unit) -> Option<Problem> {
    let families = unit.list("RestrictAddressFamilies");
    families.iter().for_each(|list| list.skip());
    let directive = match unit.switch("PrivateNetwork") {
        Some(private) => private,
        _ if allows_family(&families, "AF_INET") || allows_family(&families, "AF_INET6") => {
            return None;
        }
        _ => families.last().expect("only a list denies a family"),
    };
    let key = &directive.key;
    let place = directive.place();
    let remedy = Remedy::new(
        Advice::Remove { name: key.to_string() },
        [place.replace(Topic::FirstStart, key, &format!("#{key}"))],
    );
    Some(place.reject(format!("With this {key}, no peer and no client can reach etcd."), remedy))
}

impl Reader<'_> {
    /// Reads the working directory and the sandboxing of a unit. The sandboxing has no effect unless
    /// `is_confined`.
    pub(super) fn confine(&mut self, unit: &Unit, member: &mut Member, is_confined: bool) {
        let absolute = |value: &str| {
            unit.specify(value.trim_start_matches('-')).filter(|it| it.starts_with('/'))
        };
        let working_dir =
            unit.last("WorkingDirectory", absolute).map_or("/".into(), |(path, _)| path.into());
        let mut access = Access { working_dir, directories: directories(unit) };
        let problem = isolation(unit);
        // systemd removes these directories whenever the service stops.
        let runtime = paths(unit, "RuntimeDirectory")
            .into_iter()
            .map(|(it, list)| (format!("/run/{it}"), list));
        let private = private_tmp(unit).filter(|_| is_confined);
        for (path, directive) in runtime
            .chain(private.into_iter().flat_map(|it| TEMPORARY.map(|path| (path.into(), it))))
        {
            member.touched.push(Touched { place: directive.place(), how: Touch::Removes, path });
        }
        if !is_confined {
            access.directories.clear();
        }
        if member.container.is_none() {
            member.access = access;
        }
        self.found.problems.extend(problem.filter(|_| is_confined));
        let user =
            unit.all("Service", "User").pop().filter(|it| !["root", "0", ""].contains(&&*it.value));
        member.launcher.user = user.filter(|_| is_confined).map(Directive::place);
    }
}
