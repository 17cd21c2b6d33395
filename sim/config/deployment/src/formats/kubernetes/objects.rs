//! Splits Kubernetes manifests into objects: one for each YAML document, or for each item of a
//! list.

use detsim_settings::yaml;
use serde_json::Value;

use crate::files::Text;
use crate::formats::images::{items, plain};
use crate::{Place, Unreadable};

/// One Kubernetes object, with its source text.
pub struct Object {
    /// The part of the file that defines the object.
    pub text: Text,
    pub value: Value,
}

impl Object {
    /// The object's name. An object without one, as with `generateName`, is called `etcd`.
    pub fn name(&self) -> String {
        self.value["metadata"]["name"].as_str().unwrap_or("etcd").to_owned()
    }

    pub fn is(&self, kind: &str) -> bool {
        self.value["kind"] == kind
    }

    /// The place of the object's first line that has this key. Without one, it is the line of
    /// `kind` or `apiVersion`.
    pub fn at(&self, key: &str) -> Place {
        self.text.find(
            &format!("{key}:"),
            self.text.find("kind", 1).line.min(self.text.find("apiVersion", 1).line),
        )
    }

    /// The object itself if it is a Pod, and otherwise its pod template.
    pub fn pod(&self) -> &Value {
        if self.is("Pod") { &self.value } else { &self.value["spec"]["template"] }
    }

    /// An entry of a ConfigMap, with the line numbers that it has in its file.
    pub fn entry(&self, key: &str) -> Text {
        let text = "\n".repeat(self.at(key).line) + &plain(&self.value["data"][key]);
        Text { path: self.text.path.clone(), text }
    }
}

/// Finds the object of this kind and name. Namespaces are not compared.
pub fn named<'a>(all: &'a [Object], kind: &str, name: &Value) -> Option<&'a Object> {
    all.iter().find(|object| object.is(kind) && object.value["metadata"]["name"] == *name)
}

/// Reads the objects in a file. Returns none if the file is not a Kubernetes manifest, and fails
/// if a document with a `kind` is not YAML.
pub fn read(text: &Text) -> Result<Vec<Object>, Unreadable> {
    let has_kind =
        |line: &str| line.starts_with("kind:") || line.trim_start().starts_with("\"kind\"");
    let mut all = Vec::new();
    for document in parts(text, |line| line.starts_with("---")) {
        if !document.text.lines().any(has_kind) {
            continue;
        }
        let value =
            yaml::read(document.text.as_bytes()).map(|read| read.value).or_else(|error| {
                match document.find("{{ ", 0) {
                    Place { line: 0, .. } => {
                        text.at(error.line).refuse(format!("this is not YAML: {}", error.reason))
                    }
                    template => {
                        template.refuse("this is a template: pass what `helm template` prints")
                    }
                }
            })?;
        let Some(listed) = value.get("items") else {
            all.push(Object { text: document, value });
            continue;
        };
        // kubectl prints the items of a list unindented, after a header. In any other layout, each
        // item gets the text of the whole document.
        let mut texts = parts(&document, |line| line.starts_with("- ")).into_iter().skip(1);
        for value in items(listed).iter().cloned() {
            all.push(Object { text: texts.next().unwrap_or_else(|| document.clone()), value });
        }
    }
    Ok(all)
}

/// Splits a text before each line for which `begins` is true. The parts keep their line numbers.
fn parts(text: &Text, begins: fn(&str) -> bool) -> Vec<Text> {
    // kubectl stores a one-line JSON copy of each object in an annotation. Blank it, so that
    // searches find the real keys.
    let lines = text
        .text
        .lines()
        .map(|line| if line.trim_start().starts_with("{\"apiVersion") { "" } else { line });
    let text =
        Text { path: text.path.clone(), text: lines.map(|line| format!("{line}\n")).collect() };
    let inner = text.numbered_lines().filter(|(_, line)| begins(line)).map(|(number, _)| number);
    let bounds = Vec::from_iter([1].into_iter().chain(inner).chain([usize::MAX]));
    bounds.windows(2).map(|pair| text.part(pair[0], pair[1])).collect()
}
