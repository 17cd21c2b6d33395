//! A YAML document that remembers which of its parts were read.
//!
//! A value counts as understood only once a method such as [`Node::text`] has returned it, or
//! [`Node::skip`] has declared that it cannot matter. [`Node::leftovers`] lists all others. So an
//! unknown key, a value of the wrong type and a value that no code asks for are reported alike.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};

use detsim_settings::yaml;
use serde_json::Value;
use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle};

use super::shell::unknown_in;
use crate::Unreadable;
use crate::files::Text;

/// Aliases can multiply a small file. They may copy this many bytes.
const ALIASED_BYTES_MAX: usize = 4 << 20;
const DEPTH_MAX: usize = 100;

/// The tools disagree on plain scalars, repeated keys and merge keys.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    Compose,
    Kubernetes,
}

#[derive(Clone, Copy)]
enum State {
    Unseen,
    /// Its key was asked for.
    Seen,
    /// Its value was returned.
    Used,
    Skipped,
}

#[derive(Clone)]
enum Content {
    Null,
    Scalar(Value),
    /// A value that no method returns, because the real tool may convert it, as it does `010`.
    Unclear(String),
    List(Vec<Node>),
    Map(BTreeMap<String, Node>),
}

/// A value in a document.
pub struct Node {
    /// The line of the value's key, or of the value itself if it is an item of a list.
    pub line: usize,
    content: Content,
    /// The variables that had no value when this one was interpolated.
    unset: Vec<String>,
    /// A `State`. It is atomic only so that `ABSENT` can be static.
    state: AtomicU8,
}

/// The value of a key that is not there.
static ABSENT: Node = Node::new(0, Content::Null);

/// A part of a document that was not understood.
pub struct Leftover<'a> {
    /// The nearest key above the part.
    pub key: &'a str,
    pub node: &'a Node,
    pub why: Why<'a>,
}

/// Why a part of a document was not understood.
pub enum Why<'a> {
    Key,
    Value,
    /// The value depends on these variables, which no file sets.
    Unset(&'a [String]),
}

impl Clone for Node {
    fn clone(&self) -> Node {
        Node { unset: self.unset.clone(), ..Node::new(self.line, self.content.clone()) }
    }
}

impl Node {
    const fn new(line: usize, content: Content) -> Node {
        Node { line, content, unset: Vec::new(), state: AtomicU8::new(State::Unseen as u8) }
    }

    /// A document whose values are all on one line.
    pub fn of_json(value: &Value, line: usize) -> Node {
        let convert = |value| Node::of_json(value, line);
        let content = match value {
            Value::Null => Content::Null,
            Value::Array(items) => Content::List(items.iter().map(convert).collect()),
            Value::Object(keys) => {
                Content::Map(keys.iter().map(|(key, it)| (key.clone(), convert(it))).collect())
            }
            scalar => Content::Scalar(scalar.clone()),
        };
        Node::new(line, content)
    }

    fn mark(&self, state: State) -> &Node {
        self.state.fetch_max(state as u8, Relaxed);
        self
    }

    fn take<'a, T>(&'a self, read: impl FnOnce(&'a Value) -> Option<T>) -> Option<T> {
        let Content::Scalar(value) = &self.content else { return None };
        read(value).inspect(|_| _ = self.mark(State::Used))
    }

    /// The value of a key. It is null if this is no mapping, or lacks the key.
    pub fn get(&self, key: &str) -> &Node {
        self.peek(key).mark(State::Seen)
    }

    /// Like [`Node::get`], but the key does not count as known.
    pub fn peek(&self, key: &str) -> &Node {
        let Content::Map(keys) = &self.content else { return &ABSENT };
        keys.get(key).unwrap_or(&ABSENT)
    }

    /// Whether this is a mapping with that key, even if its value is null.
    pub fn has(&self, key: &str) -> bool {
        matches!(&self.content, Content::Map(keys) if keys.contains_key(key))
    }

    /// The items of a list. Any other value has none.
    pub fn items(&self) -> impl Iterator<Item = &Node> + Clone {
        let items = if let Content::List(items) = &self.content { &items[..] } else { &[] };
        items.iter().map(|item| item.mark(State::Seen))
    }

    /// The items of a list, or else the value itself if it is a scalar.
    pub fn one_or_more(&self) -> impl Iterator<Item = &Node> {
        self.items().chain(matches!(self.content, Content::Scalar(_)).then_some(self))
    }

    /// The keys and values of a mapping. Any other value has none.
    pub fn entries(&self) -> impl Iterator<Item = (&str, &Node)> {
        self.peek_entries().map(|(key, value)| (key, value.mark(State::Seen)))
    }

    /// Like [`Node::entries`], but the keys do not count as known.
    pub fn peek_entries(&self) -> impl Iterator<Item = (&str, &Node)> {
        let keys = if let Content::Map(keys) = &self.content { Some(keys) } else { None };
        keys.into_iter().flatten().map(|(key, value)| (key.as_str(), value))
    }

    pub fn is_null(&self) -> bool {
        matches!(self.content, Content::Null)
    }

    pub fn is_map(&self) -> bool {
        matches!(self.content, Content::Map(_))
    }

    pub fn is_list(&self) -> bool {
        matches!(self.content, Content::List(_))
    }

    /// A string, which does not thereby count as understood.
    pub fn raw(&self) -> Option<&str> {
        if let Content::Scalar(value) = &self.content { value.as_str() } else { None }
    }

    /// A string of which every part is known.
    pub fn text(&self) -> Option<&str> {
        self.parse(Some)
    }

    /// A string for which `read` has a result.
    pub fn parse<'a, T>(&'a self, read: impl FnOnce(&'a str) -> Option<T>) -> Option<T> {
        self.take(|value| read(value.as_str().filter(|text| unknown_in(text).is_none())?))
    }

    /// A string that is among these.
    pub fn one_of(&self, known: &[&str]) -> Option<&str> {
        self.parse(|text| known.contains(&text).then_some(text))
    }

    /// A string whose unknown parts are marked as in a script. The caller must look for them.
    pub fn word(&self) -> Option<&str> {
        self.take(Value::as_str)
    }

    /// Like [`Node::word`], but a number or a Boolean is returned as a string too.
    pub fn scalar(&self) -> Option<String> {
        self.take(|value| Some(plain(value)))
    }

    pub fn flag(&self) -> Option<bool> {
        self.take(Value::as_bool)
    }

    pub fn count(&self) -> Option<u64> {
        self.take(Value::as_u64)
    }

    /// Declares that this value, with all that it contains, cannot matter to etcd.
    pub fn skip(&self) {
        self.mark(State::Skipped);
    }

    /// Skips the values of some keys. Spaces separate the keys.
    pub fn skip_keys(&self, keys: &str) {
        keys.split(' ').for_each(|key| self.peek(key).skip());
    }

    /// The parts that were not understood. `key` names this value. Each part is listed only once.
    pub fn leftovers<'a>(&'a self, key: &'a str) -> Vec<Leftover<'a>> {
        let mut all = Vec::new();
        self.mark(State::Seen).collect_leftovers(key, &mut all);
        all
    }

    fn collect_leftovers<'a>(&'a self, key: &'a str, all: &mut Vec<Leftover<'a>>) {
        let is = |state: State| self.state.load(Relaxed) == state as u8;
        let why = match &self.content {
            _ if is(State::Skipped) || std::ptr::eq(self, &ABSENT) => return,
            _ if is(State::Unseen) => Why::Key,
            Content::Null => return,
            Content::List(items) => {
                return items.iter().for_each(|item| item.collect_leftovers(key, all));
            }
            Content::Map(keys) => {
                return keys.iter().for_each(|(key, value)| value.collect_leftovers(key, all));
            }
            _ if !self.unset.is_empty() => Why::Unset(&self.unset),
            _ if is(State::Seen) => Why::Value,
            _ => return,
        };
        self.skip();
        all.push(Leftover { key, node: self, why });
    }

    /// Replaces each string. `replace` appends the variables that it lacked to its second argument.
    /// An error comes with its line.
    pub fn interpolate(
        &mut self,
        replace: &impl Fn(&str, &mut Vec<String>) -> Result<String, String>,
    ) -> Result<(), (usize, String)> {
        match &mut self.content {
            Content::Scalar(Value::String(text)) if text.contains('$') => {
                *text = replace(text, &mut self.unset).map_err(|why| (self.line, why))?;
                Ok(())
            }
            Content::List(items) => items.iter_mut().try_for_each(|it| it.interpolate(replace)),
            Content::Map(keys) => keys.values_mut().try_for_each(|it| it.interpolate(replace)),
            _ => Ok(()),
        }
    }
}

/// Prints the content on one line and without quotes, to be compared or searched.
impl Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.content {
            Content::Null => Ok(()),
            Content::Scalar(value) => f.write_str(&plain(value)),
            Content::Unclear(text) => f.write_str(text),
            Content::List(items) => items.iter().try_for_each(|item| write!(f, "{item} ")),
            Content::Map(keys) => keys.iter().try_for_each(|(key, it)| write!(f, "{key}: {it} ")),
        }
    }
}

/// Converts a scalar to the string that a program would receive.
pub fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Parses the documents of a file that are not empty.
pub fn documents(text: &Text, dialect: Dialect) -> Result<Vec<Node>, Unreadable> {
    let events = Parser::new_from_str(&text.text).map(|event| match event {
        Ok((event, span)) => Ok((event, span.start.line())),
        Err(error) => Err((error.marker().line(), error.info())),
    });
    let mut builder = Builder { events, dialect, anchors: BTreeMap::new(), bytes: 0, aliased: 0 };
    let all: Result<Vec<Node>, _> = std::iter::from_fn(|| builder.node(0).transpose()).collect();
    let mut all =
        all.or_else(|(line, why)| text.at(line).refuse(format!("this is not YAML: {why}")))?;
    all.retain(|document| !document.is_null());
    Ok(all)
}

/// A line, and what is wrong there.
type Fault = (usize, String);

/// Builds nodes from the parser's events.
struct Builder<I> {
    events: I,
    dialect: Dialect,
    /// Each value that has an anchor, with its size.
    anchors: BTreeMap<usize, (Node, usize)>,
    /// The approximate size of all nodes so far, and of those that aliases have copied.
    bytes: usize,
    aliased: usize,
}

impl<'a, I: Iterator<Item = Result<(Event<'a>, usize), Fault>>> Builder<I> {
    /// The next value, or `None` at the end of the enclosing collection or of the file.
    fn node(&mut self, depth: usize) -> Result<Option<Node>, Fault> {
        let (event, line) = loop {
            match self.events.next().transpose()? {
                None | Some((Event::SequenceEnd { .. } | Event::MappingEnd { .. }, _)) => {
                    return Ok(None);
                }
                Some((event, line)) if event.is_node() => break (event, line),
                Some(_) => {}
            }
        };
        if depth > DEPTH_MAX {
            return Err((line, format!("it is nested more than {DEPTH_MAX} levels deep")));
        }
        let before = self.bytes;
        self.bytes += 1 + event.scalar().map_or(0, |(text, _)| text.len());
        let mut content = match &event {
            Event::Scalar { value, style: ScalarStyle::Plain { .. }, tag: None, .. } => {
                self.resolve(value)
            }
            Event::Scalar { value, .. } => Content::Scalar(value.as_ref().into()),
            Event::SequenceStart { .. } => {
                let items = std::iter::from_fn(|| self.node(depth + 1).transpose());
                Content::List(items.collect::<Result<_, _>>()?)
            }
            Event::MappingStart { .. } => Content::Map(self.mapping(depth + 1)?),
            _ => return self.alias(event.alias_id()).map(Some).map_err(|why| (line, why.into())),
        };
        let standard = event.tag().map(|tag| tag.suffix_in_namespace("tag:yaml.org,2002:"));
        if standard.is_some_and(|name| name.as_deref() != Some("str")) {
            content = Content::Unclear(Node::new(line, content).to_string());
        }
        let node = Node::new(line, content);
        if let Some(anchor) = event.anchor_id() {
            self.anchors.insert(anchor, (node.clone(), self.bytes - before));
        }
        Ok(Some(node))
    }

    fn alias(&mut self, anchor: Option<usize>) -> Result<Node, &'static str> {
        let known = anchor.and_then(|anchor| self.anchors.get(&anchor));
        let (node, bytes) = known.ok_or("an anchor's value contains itself")?;
        self.bytes += bytes;
        self.aliased += bytes;
        if self.aliased > ALIASED_BYTES_MAX {
            return Err("its aliases copy more than 4 MB");
        }
        Ok(node.clone())
    }

    /// The value of a scalar without quotes. Kubernetes follows YAML 1.1. For Compose, `yes` is a
    /// string and `2024-01-01` a time.
    fn resolve(&self, text: &str) -> Content {
        let is_compose = self.dialect == Dialect::Compose;
        let is_date = text.split('-').take(3).filter(|it| it.starts_with(char::is_numeric)).count()
            == 3
            && text.get(..4).is_some_and(|year| year.parse::<u16>().is_ok());
        match yaml::plain(text) {
            Ok(Value::Null) => Content::Null,
            Ok(value @ Value::String(_)) if !(is_compose && is_date) => Content::Scalar(value),
            Ok(value @ Value::Bool(_)) if !is_compose => Content::Scalar(value),
            Ok(Value::Bool(_)) if text.len() < "true".len() => Content::Scalar(text.into()),
            Ok(value) if !value.is_string() && plain(&value) == text => Content::Scalar(value),
            _ => Content::Unclear(text.to_owned()),
        }
    }

    fn mapping(&mut self, depth: usize) -> Result<BTreeMap<String, Node>, Fault> {
        let mut map = BTreeMap::new();
        let mut written = BTreeSet::new();
        while let Some(key) = self.node(depth)? {
            let value = self.node(depth)?.unwrap_or(Node::new(key.line, Content::Null));
            let name = key.to_string();
            let is_repeated = !written.insert(name.clone());
            if is_repeated && self.dialect == Dialect::Compose {
                return Err((key.line, format!("the key `{name}` is repeated")));
            }
            if name != "<<" {
                map.insert(name, Node { line: key.line, ..value });
                continue;
            }
            let sources = match value.content {
                Content::List(sources) => sources,
                _ => vec![value],
            };
            for source in sources {
                let Content::Map(keys) = source.content else {
                    return Err((key.line, "only mappings can be merged".to_owned()));
                };
                for (name, value) in keys {
                    // Kubernetes lets a merge key override the keys before it, against the standard.
                    let is_unclear = self.dialect == Dialect::Kubernetes
                        && (is_repeated || written.contains(&name));
                    let kept = map.entry(name).or_insert(value);
                    if is_unclear {
                        kept.content = Content::Unclear(kept.to_string());
                    }
                }
            }
        }
        Ok(map)
    }
}
