//! Splits Kubernetes manifests into objects: one for each YAML document, or for each item of a
//! list.

use std::collections::BTreeMap;

use crate::files::Text;
use crate::formats::tree::{Dialect, Node, documents};
use crate::{Place, Unreadable};

/// One Kubernetes object.
pub struct Object {
    /// The file that defines the object.
    pub text: Text,
    pub node: Node,
}

impl Object {
    /// The object's name. An object without one, as with `generateName`, is called `etcd`.
    pub fn name(&self) -> &str {
        self.node.peek("metadata").peek("name").raw().unwrap_or("etcd")
    }

    pub fn namespace(&self) -> Option<&str> {
        self.node.peek("metadata").peek("namespace").raw()
    }

    pub fn kind(&self) -> &str {
        self.node.peek("kind").raw().unwrap_or_default()
    }

    pub fn is(&self, kind: &str) -> bool {
        self.kind() == kind
    }

    pub fn spec(&self) -> &Node {
        self.node.get("spec")
    }

    /// The place of a value in this object, or of the object if the value is absent.
    pub fn at(&self, node: &Node) -> Place {
        self.text.at(if node.line > 0 { node.line } else { self.node.line })
    }

    /// The object itself if it is a Pod, and otherwise its pod template.
    pub fn pod(&self) -> &Node {
        match self.kind() {
            "Pod" => &self.node,
            "CronJob" => self.spec().get("jobTemplate").get("spec").get("template"),
            _ => self.spec().get("template"),
        }
    }

    /// An entry of a ConfigMap, with the line numbers that it has in its file.
    pub fn entry(&self, value: &Node) -> Text {
        Text::new(&self.text.path, &("\n".repeat(value.line) + &value.to_string()))
    }

    /// Whether a tool has printed the object: `kubectl get`, or one that names its source as Helm
    /// does.
    pub fn is_printed(&self) -> bool {
        let metadata = self.node.peek("metadata");
        let above = [self.text.line(1), self.text.line(self.node.line.saturating_sub(1))];
        metadata.has("uid")
            || metadata.has("resourceVersion")
            || above.iter().any(|line| line.starts_with("# Source:"))
    }
}

/// All objects in the user's files.
pub struct Objects {
    pub all: Vec<Object>,
    /// The positions in `all`, by kind and name.
    positions: BTreeMap<(String, String), Vec<usize>>,
}

impl Objects {
    pub fn new(all: Vec<Object>) -> Objects {
        let mut positions = BTreeMap::<_, Vec<usize>>::new();
        for (at, object) in all.iter().enumerate() {
            positions
                .entry((object.kind().to_owned(), object.name().to_owned()))
                .or_default()
                .push(at);
        }
        Objects { all, positions }
    }

    /// The object that `kubectl apply` leaves under this kind and name. One without a namespace is
    /// taken to be applied to `namespace`.
    pub fn named(&self, kind: &str, name: &str, namespace: &str) -> Option<&Object> {
        let same = self
            .positions
            .get(&(kind.to_owned(), name.to_owned()))?
            .iter()
            .map(|at| &self.all[*at]);
        same.rev().find(|object| object.namespace().is_none_or(|own| own == namespace))
    }
}

/// Reads the objects in a file. Returns none if the file is not a Kubernetes manifest, and fails
/// if it is one but is not YAML.
pub fn read(text: &Text) -> Result<Vec<Object>, Unreadable> {
    let has_kind = |line: &str| {
        line.starts_with("kind:")
            || line.trim_start_matches([' ', '\t', '{']).starts_with("\"kind\"")
    };
    if !text.text.lines().any(has_kind) || text.text.starts_with("#!") {
        return Ok(Vec::new());
    }
    // A template's `{{ name }}` may happen to be valid YAML.
    let is_template = |(_, line): &(usize, &str)| {
        !line.trim_start().starts_with('#')
            && [": {{", "- {{", "{{-"].iter().any(|it| line.contains(it))
    };
    let read = documents(text, Dialect::Kubernetes);
    let template = text.numbered_lines().find(is_template).map(|(line, _)| text.at(line));
    if let Some(place) =
        template.or(Some(text.find("{{ ", 0)).filter(|it| read.is_err() && it.line > 0))
    {
        return place.refuse("this is a template: pass what `helm template` prints");
    }
    let mut all = Vec::new();
    for node in read? {
        let nodes = if node.has("items") {
            node.peek("items").items().cloned().collect()
        } else {
            vec![node]
        };
        all.extend(nodes.into_iter().map(|node| Object { text: text.clone(), node }));
    }
    Ok(all)
}
