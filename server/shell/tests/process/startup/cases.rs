//! The flags, environment variables and configuration files that the startup tests try.
//! `values.txt` has values for single settings, and `starts.txt` has whole configurations.

use std::collections::BTreeMap;
use std::fmt;

use detcd::config::CompatVersion;
use detcd::config::flags::{Effect, Key, Shape, TABLE, file_keys};
use detcd::config::value::parse_duration;
use serde_json::Value;

/// The name of the configuration file.
pub const FILE: &str = "etcd.yml";

/// Everything that a server is started with.
#[derive(Clone, Debug, Default)]
pub struct Case {
    pub arguments: Vec<String>,
    pub variables: Vec<(String, String)>,
    pub file: Option<String>,
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.variables.iter().try_for_each(|(name, value)| write!(f, "{name}={value} "))?;
        write!(f, "{}", self.arguments.join(" "))?;
        self.file.iter().try_for_each(|file| write!(f, " < {file:?}"))
    }
}

/// Where a setting is given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    Flag,
    Variable,
    File,
}

/// A flag's name or a key's path, and its value: in a file, as YAML.
pub type Setting = (String, String);

impl Source {
    /// How an error must refer to a setting.
    pub fn name(self, setting: &str) -> String {
        match self {
            Source::Variable => format!("ETCD_{}", setting.to_uppercase().replace('-', "_")),
            Source::Flag | Source::File => setting.to_owned(),
        }
    }

    pub fn case(self, settings: &[Setting]) -> Case {
        let mut case = Case::default();
        let pairs = settings.iter();
        match self {
            Source::Flag => case.arguments = pairs.map(|(a, b)| format!("--{a}={b}")).collect(),
            Source::Variable => {
                case.variables = pairs.map(|(a, b)| (self.name(a), b.clone())).collect();
            }
            Source::File => {
                case.arguments.push(format!("--config-file={FILE}"));
                case.file = Some(yaml(settings, 0));
            }
        }
        case
    }
}

fn yaml(settings: &[Setting], indent: usize) -> String {
    let mut text = String::new();
    let mut sections = BTreeMap::<&str, Vec<Setting>>::new();
    for (path, value) in settings {
        match path.split_once('.') {
            Some((name, rest)) => {
                sections.entry(name).or_default().push((rest.into(), value.into()))
            }
            None => text += &format!("{:indent$}{path}: {value}\n", ""),
        }
    }
    for (name, settings) in sections {
        text += &format!("{:indent$}{name}:\n{}", "", yaml(&settings, indent + 2));
    }
    text
}

fn lines(name: &str) -> Vec<String> {
    let path = format!("{}/tests/process/startup/{name}", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(path).expect("it is in the repository");
    let text = text.replace("\\\n    ", "");
    text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(Into::into).collect()
}

/// The cases of `starts.txt`.
pub fn written() -> Vec<Case> {
    let case = |line: &String| {
        let (words, file) = line.split_once("< ").map_or((&**line, None), |(a, b)| (a, Some(b)));
        let mut case = Case::default();
        for word in words.split_whitespace() {
            match word.split_once('=').filter(|_| !word.starts_with('-')) {
                Some((name, value)) => case.variables.push((name.to_owned(), value.to_owned())),
                None => case.arguments.push(word.to_owned()),
            }
        }
        if let Some(file) = file {
            let escapes = [("\\n", "\n"), ("\\r", "\r"), ("\\t", "\t"), ("\\BOM", "\u{feff}")];
            case.file = Some(escapes.iter().fold(file.into(), |text, (a, b)| text.replace(a, b)));
            if !words.contains(FILE) {
                case.arguments.push(format!("--config-file={FILE}"));
            }
        }
        case
    };
    lines("starts.txt").iter().map(case).collect()
}

/// The values to try for a setting. Which are good is a guess that only saves starts.
#[derive(Clone, Debug, Default)]
pub struct Values {
    pub good: Vec<String>,
    pub bad: Vec<String>,
}

/// The rows of `values.txt`, by subject.
fn rows() -> BTreeMap<String, Values> {
    let split = |values: &str| {
        let values = values.split(" | ").map(str::trim).filter(|value| !value.is_empty());
        values.map(|value| value.replace("(empty)", "")).collect()
    };
    let mut rows = BTreeMap::new();
    for line in lines("values.txt") {
        let (subjects, values) = line.split_once(" =").expect("subjects, then values");
        let (good, bad) = values.split_once(" ! ").unwrap_or((values, ""));
        let values = Values { good: split(good), bad: split(bad) };
        rows.extend(subjects.split(' ').map(|subject| (subject.to_owned(), values.clone())));
    }
    rows
}

/// The name of an enum's variant.
fn variant(value: impl fmt::Debug) -> String {
    format!("{value:?}").split('(').next().unwrap_or_default().to_owned()
}

/// Every setting that detcd knows in a source, with its values.
pub fn settings(source: Source, compat: CompatVersion) -> Vec<(String, Values)> {
    let rows = rows();
    let own = |name: &str| rows.get(name.trim_start_matches("experimental-")).cloned();
    // Settings of one type take turns with its wrong values, two each.
    let mut turns = BTreeMap::<String, usize>::new();
    let mut combine = |own: Option<Values>, kind: String| {
        let typed = rows.get(&kind).unwrap_or_else(|| panic!("values.txt lacks {kind}"));
        let mut values = own.unwrap_or(Values { good: typed.good.clone(), bad: Vec::new() });
        let turn = turns.entry(kind).or_default();
        let count = if *turn == 0 { typed.bad.len() } else { typed.bad.len().min(2) };
        values.bad.extend(typed.bad.iter().cycle().skip(*turn).take(count).cloned());
        *turn += count;
        values
    };
    if source != Source::File {
        let flags = TABLE.iter().filter(|flag| flag.is_in(compat) && flag.name != "compat-version");
        let with_values = flags.map(|it| (it.name.into(), combine(own(it.name), variant(it.kind))));
        return with_values.collect();
    }
    let with_values = |key: Key| {
        let own = match key.effect {
            _ if rows.contains_key(&format!("file:{}", key.path)) => {
                own(&format!("file:{}", key.path))
            }
            Effect::Sets(_) if key.shape == Shape::UrlParts => None,
            Effect::Sets(flag) => own(flag).map(|Values { good, bad }| {
                let convert =
                    |all: Vec<String>| all.iter().map(|it| literal(it, key.shape)).collect();
                Values { good: convert(good), bad: convert(bad) }
            }),
            Effect::Unsupported => own(&format!("zero:{}", variant(key.shape))),
            Effect::Unused => None,
        };
        (key.path, combine(own, format!("file:{}", variant(key.shape))))
    };
    file_keys(compat).into_iter().map(with_values).collect()
}

/// A flag's value as YAML.
fn literal(text: &str, shape: Shape) -> String {
    match (shape, parse_duration(text)) {
        (Shape::Text, _) => Value::from(text).to_string(),
        (Shape::Texts, _) => Value::from_iter(text.split_terminator(',')).to_string(),
        (Shape::Nanos, Ok(nanos)) => nanos.to_string(),
        _ => text.to_owned(),
    }
}
