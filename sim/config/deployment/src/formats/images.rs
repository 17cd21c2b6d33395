//! Helpers for reading containers, shared by pods, Compose services and `docker run`.

use serde_json::Value;

use super::command::{is_server, program, unwrapped};
use super::{Reader, shell};
use crate::Topic;
use crate::files::Text;

/// The keys of pods, Compose services and `docker run` that limit a container or choose its user.
const UNSIMULATED: [&str; 8] =
    ["cpus", "deploy", "mem_limit", "memory", "resources", "securityContext", "ulimits", "user"];

impl Reader<'_> {
    /// Records guesses for the container's settings that are not simulated, and for an image that
    /// is not a plain etcd image. `pod` holds the settings that the container inherits.
    pub(super) fn note_container(&mut self, text: &Text, container: &Value, pod: &Value) {
        let is_set = |key: &&str| !container[key].is_null() || !pod[key].is_null();
        self.note_unsimulated(
            &text.at(0),
            UNSIMULATED
                .into_iter()
                .filter(is_set)
                .map(|key| (key, format!("{} {}", container[key], pod[key]))),
        );
        let name = plain(&container["image"]);
        let (_, tag) = image(container);
        // Kubernetes numbers its builds of a release, as in `3.6.5-0`.
        let is_of_kubernetes =
            tag.split_once('-').is_some_and(|(_, build)| build.parse::<u8>().is_ok());
        let is_plain =
            ["coreos/etcd", "etcd-development/etcd"].iter().any(|official| name.contains(official))
                || is_of_kubernetes;
        if !is_plain {
            let name = name.strip_suffix(&format!(":{tag}")).unwrap_or(&name);
            let what = format!("The image {name} may add a script, variables or volumes.");
            self.guess(&text.at(0), Topic::Host, &what, "Look with `docker image inspect`.");
        }
    }
}

/// Converts a YAML scalar to the string that a program would receive.
pub fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// The items of a list as strings.
pub fn strings(value: &Value) -> impl Iterator<Item = String> {
    items(value).iter().map(plain)
}

/// The items of a list. A single value counts as a list of one item, and null as an empty list.
pub fn items(value: &Value) -> &[Value] {
    match value {
        Value::Array(items) => items,
        Value::Null => &[],
        one => std::slice::from_ref(one),
    }
}

/// The name and the tag of a container's image, without its registry, directories and digest. The
/// tag is empty if there is none.
fn image(container: &Value) -> (&str, &str) {
    let image = container["image"].as_str().unwrap_or_default();
    let name = program(image.split('@').next().unwrap_or_default());
    name.split_once(':').unwrap_or((name, ""))
}

/// Whether a container may run an etcd server, judged by its command and the name of its image.
pub fn is_etcd(container: &Value) -> bool {
    let mut words = strings(&container["entrypoint"]).chain(strings(&container["command"]));
    let first = words.next().unwrap_or_default();
    let executable = first.split_whitespace().next().unwrap_or_default();
    // This suffix covers the shells and `.sh` files.
    let is_shell = executable.ends_with("sh");
    let is_tool = executable.ends_with("ctl") || executable.ends_with("etcdutl");
    let (name, _) = image(container);
    // Old releases of Kubernetes have an image for each architecture, such as `etcd-amd64`.
    let is_etcd_image =
        name.ends_with("etcd") || (name.starts_with("etcd-a") && name.ends_with("64"));
    is_server(executable)
        || (is_shell && has_script_that_starts_etcd(container))
        || (is_etcd_image && !is_tool)
}

/// Whether any word of a container's command line, read as a shell script, starts etcd.
fn has_script_that_starts_etcd(container: &Value) -> bool {
    let scripts = ["entrypoint", "command", "args"].iter().flat_map(|key| strings(&container[key]));
    scripts.flat_map(|script| shell::commands(&script)).any(|command| {
        unwrapped(&shell::words(&command.text, &[])).first().is_some_and(|first| is_server(first))
    })
}

/// The release in a tag such as `v3.6.5` or `3.6.5-0`.
pub fn release(container: &Value) -> Option<String> {
    let (_, tag) = image(container);
    let version = tag.trim_start_matches('v').split('-').next()?;
    let is_release =
        version.starts_with("3.") && version.split('.').all(|part| part.parse::<u32>().is_ok());
    is_release.then(|| version.to_owned())
}

/// Prepends `etcd` to a command that names no program, because that is the default of etcd's
/// images.
pub fn with_program(mut words: Vec<String>) -> Vec<String> {
    if words.first().is_none_or(|first| first.starts_with('-')) {
        words.insert(0, "etcd".to_owned());
    }
    words
}
