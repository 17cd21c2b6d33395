//! The directives that confine a service. Source: systemd.exec(5), "Sandboxing".

use std::path::Path;

use super::{Directive, effective};
use crate::access::{Access, ReadOnly};
use crate::{Problem, Remedy};
use detsim_outcomes::advice::Advice;

const YES: &[&str] = &["yes", "true", "on", "1"];
const HOMES: &[&str] = &["/home", "/root"];

/// Each entry is a directive, the values that enable it, and the directories that it then makes
/// read-only.
const PROTECTING: [(&str, &[&str], &[&str]); 6] = [
    ("ProtectSystem", YES, &["/usr", "/boot"]),
    ("ProtectSystem", &["full"], &["/usr", "/boot", "/etc"]),
    ("ProtectSystem", &["strict"], &["/"]),
    ("DynamicUser", YES, &["/"]),
    ("ProtectHome", YES, HOMES),
    ("ProtectHome", &["read-only", "tmpfs"], HOMES),
];

/// The directives that list writable directories, each with the parent directory of its items.
const WRITABLE: [(&str, &str); 7] = [
    ("ReadWritePaths", "/"),
    ("ReadWriteDirectories", "/"),
    ("BindPaths", "/"),
    ("StateDirectory", "/var/lib"),
    ("CacheDirectory", "/var/cache"),
    ("LogsDirectory", "/var/log"),
    ("RuntimeDirectory", "/run"),
];

/// The directives that list directories to which etcd cannot write.
const READ_ONLY: [&str; 5] = [
    "ReadOnlyPaths",
    "ReadOnlyDirectories",
    "BindReadOnlyPaths",
    "InaccessiblePaths",
    "InaccessibleDirectories",
];

/// The directives that this module reads besides those in the tables above.
const OTHERS: [&str; 5] = [
    "NetworkNamespacePath",
    "PrivateNetwork",
    "PrivateTmp",
    "RestrictAddressFamilies",
    "WorkingDirectory",
];

/// Whether this module reads a directive.
pub fn is_read(key: &str) -> bool {
    PROTECTING.iter().any(|(name, ..)| *name == key)
        || WRITABLE.iter().any(|(name, _)| *name == key)
        || READ_ONLY.contains(&key)
        || OTHERS.contains(&key)
}

/// The effective directive for a key, if it has one of these values.
fn set_to<'a>(all: &'a [Directive], key: &str, values: &[&str]) -> Option<&'a Directive> {
    effective(all, key).pop().filter(|directive| values.contains(&&*directive.value))
}

/// The directories of a list. An item may have the prefix `-` or `+`. Of `SOURCE:DESTINATION`, with
/// or without further options, the destination counts. A path with a space is not supported.
fn directories(list: &Directive) -> impl Iterator<Item = &str> {
    let items = list
        .value
        .split_whitespace()
        .map(|item| item.trim_matches('"').trim_start_matches(['-', '+']));
    items.filter_map(|item| item.split(':').take(2).last())
}

/// Whether `directory`, which the directive `key` lists, is below an inaccessible directory.
/// systemd cannot make such a directory writable.
fn is_hidden(all: &[Directive], key: &str, directory: &Path) -> bool {
    let lists = READ_ONLY.iter().filter(|name| name.starts_with("Inaccessible"));
    let mut hidden = lists.flat_map(|name| effective(all, name)).flat_map(directories);
    // A bind mount is possible within the empty file system of `ProtectHome=tmpfs`.
    let tmpfs = set_to(all, "ProtectHome", &["tmpfs"]).filter(|_| key != "BindPaths");
    let hides_homes = set_to(all, "ProtectHome", YES).or(tmpfs).is_some();
    hidden.any(|parent| directory.starts_with(parent))
        || (hides_homes && HOMES.iter().any(|home| directory.starts_with(home)))
}

/// Determines which directories the unit makes writable or read-only.
pub(super) fn access(all: &[Directive]) -> Access {
    // `None` marks a directory as writable. Of two entries for one directory the later one applies,
    // so the order below matters. `ProtectSystem=strict` exempts `/dev`.
    let mut found = vec![("/dev".into(), None)];
    for (key, values, protected) in PROTECTING {
        let Some(directive) = set_to(all, key, values) else { continue };
        found.extend(protected.iter().map(|directory| {
            (directory.into(), Some(ReadOnly { setting: key, place: directive.place() }))
        }));
    }
    if set_to(all, "PrivateTmp", YES).or(set_to(all, "DynamicUser", YES)).is_some() {
        found.extend([("/tmp".into(), None), ("/var/tmp".into(), None)]);
    }
    for (key, parent) in WRITABLE {
        let named = effective(all, key).into_iter().flat_map(directories);
        let named = named.map(|directory| Path::new(parent).join(directory));
        found.extend(named.filter(|path| !is_hidden(all, key, path)).map(|path| (path, None)));
    }
    for key in READ_ONLY {
        for list in effective(all, key) {
            found.extend(directories(list).map(|directory| {
                (directory.into(), Some(ReadOnly { setting: key, place: list.place() }))
            }));
        }
    }
    let working_dir = effective(all, "WorkingDirectory").into_iter().flat_map(directories).last();
    Access { working_dir: working_dir.unwrap_or("/").into(), directories: found }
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
pub(super) fn isolation(all: &[Directive]) -> Option<Problem> {
    let families = effective(all, "RestrictAddressFamilies");
    let directive = match set_to(all, "PrivateNetwork", YES) {
        // `NetworkNamespacePath` overrides `PrivateNetwork`.
        Some(private) if effective(all, "NetworkNamespacePath").is_empty() => private,
        _ if allows_family(&families, "AF_INET") || allows_family(&families, "AF_INET6") => {
            return None;
        }
        _ => families.last().expect("only a list denies a family"),
    };
    let key = &directive.key;
    let place = directive.place();
    let remedy = Remedy::new(
        Advice::Remove { name: key.to_string() },
        [place.replace(key, &format!("#{key}"))],
    );
    Some(place.reject(format!("With this {key}, no peer and no client can reach etcd."), remedy))
}
