//! Reads the volumes of a Compose service.

use std::path::Path;

use super::service::Project;
use crate::access::ReadOnly;
use crate::container::{Mount, Volume, clean};
use crate::files::Text;
use crate::formats::tree::Node;

/// The options of the short syntax, besides `ro`. None of them changes what is stored where.
const OPTIONS: [&str; 8] = ["rw", "z", "Z", "U", "nocopy", "cached", "delegated", "consistent"];

fn is_path(source: &str) -> bool {
    source.starts_with(['.', '/', '~'])
}

/// The name of the volume that an item of `volumes` refers to, unless that is a directory of the
/// host or is anonymous.
pub fn key_of(item: &Node) -> Option<&str> {
    match item.raw() {
        Some(short) => Some(short.split_once(':')?.0).filter(|source| !is_path(source)),
        None => item.peek("source").raw().filter(|_| item.peek("type").raw() == Some("volume")),
    }
}

/// Reads an item of `volumes`, in the short or the long syntax.
pub fn mount(text: &Text, item: &Node, project: &Project<'_>) -> Option<Mount> {
    let host = |source: &str| Volume::Host(clean(Path::new(source)));
    let named = || key_of(item).map_or(Volume::Scratch, |key| definition(key, project));
    let read_only = ReadOnly { setting: "a read-only mount", place: text.at(item.line) };
    if !item.is_map() {
        return item.parse(|short| {
            let (volume, target, options) = match Vec::from_iter(short.split(':'))[..] {
                [target] => (Volume::Scratch, target, Vec::new()),
                [source, target, ref options @ ..] if options.len() <= 1 && !source.is_empty() => {
                    let volume = if is_path(source) { host(source) } else { named() };
                    (volume, target, options.iter().flat_map(|it| it.split(',')).collect())
                }
                _ => return None,
            };
            let is_known = options.iter().all(|option| *option == "ro" || OPTIONS.contains(option));
            let read_only = options.contains(&"ro").then_some(read_only);
            (is_known && target.starts_with('/'))
                .then(|| Mount { read_only, ..Mount::new(target, volume) })
        });
    }
    let volume = match item.get("type").one_of(&["bind", "volume", "tmpfs"])? {
        "bind" => host(item.get("source").text()?),
        "tmpfs" => Volume::Memory,
        _ => {
            item.get("source").text();
            named()
        }
    };
    item.skip_keys("bind consistency tmpfs");
    item.get("volume").skip_keys("nocopy");
    Some(Mount {
        sub_path: item.get("volume").get("subpath").text().unwrap_or_default().into(),
        read_only: (item.get("read_only").flag() == Some(true)).then_some(read_only),
        ..Mount::new(item.get("target").parse(|it| it.starts_with('/').then_some(it))?, volume)
    })
}

/// Reads the definition of a named volume. The options of the driver `local` are those of mount(8).
fn definition(key: &str, project: &Project<'_>) -> Volume {
    let named = |identity| Volume::Named { key: key.to_owned(), identity };
    let Some(top) = project.top else { return named(key.to_owned()) };
    let defined = top.peek("volumes").get(key);
    defined.get("driver").one_of(&["local"]);
    defined.skip_keys("labels");
    let is_external = defined.get("external").flag() == Some(true);
    let name = defined.get("name").text().or(is_external.then_some(key));
    let options = defined.get("driver_opts");
    if options.get("type").one_of(&["tmpfs"]).is_some() {
        options.skip();
        return Volume::Memory;
    }
    if options.get("o").one_of(&["bind"]).is_some()
        && let Some(device) = options.get("device").text()
    {
        options.skip_keys("type");
        return Volume::Host(clean(Path::new(device)));
    }
    // The directory does not count, because a file that is to replace another is kept elsewhere.
    let prefixed = format!("{}_{key}", project.name.as_deref().unwrap_or_default());
    named(name.map_or(prefixed, str::to_owned))
}

/// The mounts of `tmpfs`, `secrets` and `configs`.
pub fn other_mounts(text: &Text, service: &Node) -> Vec<Mount> {
    // An item of `tmpfs` is a directory, optionally followed by a colon and options.
    let in_memory = service.get("tmpfs").one_or_more().filter_map(Node::text);
    let mut all = Vec::from_iter(
        in_memory.map(|item| Mount::new(item.split(':').next().unwrap_or(item), Volume::Memory)),
    );
    for (key, parent) in [("secrets", "/run/secrets"), ("configs", "/")] {
        for item in service.get(key).items() {
            item.skip_keys("uid gid mode");
            let source = item.text().or(item.get("source").text());
            let Some(target) = item.get("target").text().or(source) else { continue };
            all.push(Mount {
                read_only: Some(ReadOnly { setting: key, place: text.at(item.line) }),
                ..Mount::new(&Path::new(parent).join(target).to_string_lossy(), Volume::Provided)
            });
        }
    }
    all
}
