//! Recognizes the format of a file, and reads the members in it.

mod command;
mod containers;
mod systemd;
mod variables;

use std::path::{Path, PathBuf};

use detsim_harness::configuration::yaml;
use detsim_language::flags::{self, CONFIG_FILE};
use serde_json::{Map, Value};

use crate::container::{self, Volatile};
use crate::files::{Files, Text};
use crate::{Member, Place, Setting, Source, Unreadable};

/// What stands for the name of a host, where a file leaves that to the host.
pub const THIS_HOST: &str = "this-host";

/// How a member is configured if the user gives no file.
const DEFAULT: &str = "etcd --name=n1 --data-dir=/var/lib/etcd \
    --listen-peer-urls=http://10.0.0.1:2380 --initial-advertise-peer-urls=http://10.0.0.1:2380 \
    --listen-client-urls=http://10.0.0.1:2379 --advertise-client-urls=http://10.0.0.1:2379 \
    --initial-cluster-state=existing";

/// The files that are read, and the changes so far.
pub struct Reader<'a> {
    files: &'a mut Files,
    changes: &'a mut Vec<String>,
}

/// The members in all files. A file that another one names is no member of its own.
pub fn read_all(
    paths: &[PathBuf],
    files: &mut Files,
    changes: &mut Vec<String>,
) -> Result<Vec<Member>, Unreadable> {
    let (mut reader, mut members) = (Reader { files, changes }, Vec::new());
    if paths.is_empty() {
        let text = Text { path: "the default configuration".into(), text: String::new() };
        let words: Vec<String> = DEFAULT.split(' ').map(str::to_owned).collect();
        return Ok(vec![reader.member(&text, 0, &words, Vec::new())?]);
    }
    for path in paths {
        let text = reader.files.read(path)?;
        for mut member in reader.members(&text)? {
            reader.read_config_file(&mut member)?;
            member.volatile = volatile(&member);
            members.push(member);
        }
    }
    let is_same = |one: &str, other: &str| {
        std::fs::canonicalize(one).ok() == std::fs::canonicalize(other).ok()
    };
    let names = |owner: &Member, file: &str| {
        !is_same(&owner.place.file, file)
            && owner.written().iter().any(|it| is_same(&it.place.file, file))
    };
    let is_own = |member: &&Member| !members.iter().any(|it| names(it, &member.place.file));
    Ok(members.iter().filter(is_own).cloned().collect())
}

/// When a member loses its data directory, because of its path or of a command that removes it.
fn volatile(member: &Member) -> Option<Volatile> {
    let data = member.get("data-dir")?;
    let is_hit =
        |path: &String| Path::new(&data).join("member").starts_with(path.trim_end_matches('*'));
    match &member.container {
        _ if member.removed.iter().any(is_hit) => {
            Some(Volatile { why: "is removed by its unit", at_restart: true, at_power_loss: true })
        }
        Some(container) => container.volatile(&data),
        None => container::on_host(Path::new(&data)),
    }
}

impl Reader<'_> {
    fn members(&mut self, text: &Text) -> Result<Vec<Member>, Unreadable> {
        let lines =
            || (1..).zip(text.text.lines()).filter(|it| !it.1.trim_start().starts_with('#'));
        if let Some((line, _)) = lines().find(|it| it.1.contains("{{") && it.1.contains("}}")) {
            return text.at(line).refuse("this is a template: pass the file that it renders to");
        }
        if lines().any(|(_, line)| line.trim() == "[Service]") {
            return Ok(vec![self.unit(text)?]);
        }
        if lines().any(|(_, line)| line.starts_with("ETCD_") && line.contains('=')) {
            return Ok(vec![self.member(
                text,
                0,
                &["etcd".to_owned()],
                variables::of_file(text)?,
            )?]);
        }
        let keys = map_of(text)?;
        if keys.contains_key("services") {
            return self.compose(text, &keys);
        }
        if keys.contains_key("kind") {
            return Ok(vec![self.pod(text, &keys)?]);
        }
        if !keys.keys().any(|key| flags::is_flag(key)) {
            return text.at(0).refuse(UNKNOWN);
        }
        let (place, value) = (text.at(0), "/etc/etcd/etcd.yaml".to_owned());
        let flag = Setting { place, source: Source::Flag, name: CONFIG_FILE.to_owned(), value };
        let (given, file) = (vec![flag], Some((text.clone(), keys)));
        Ok(vec![Member { place: text.at(0), given, file, ..Member::default() }])
    }

    fn read_config_file(&mut self, member: &mut Member) -> Result<(), Unreadable> {
        let Some(named) = member.file_path().filter(|_| member.file.is_none()) else {
            return Ok(());
        };
        let Some(path) = locate(self.files, member, &named) else {
            let flag = member.given.iter().find(|it| it.flag() == CONFIG_FILE);
            return flag.map_or(&member.place, |it| &it.place).refuse(not_found(&named));
        };
        let text = self.files.read(&path)?;
        member.file = Some((text.clone(), map_of(&text)?));
        Ok(())
    }

    fn change(&mut self, place: &Place, what: &str) {
        self.changes.push(format!("{place}: {what}"));
    }
}

const UNKNOWN: &str = "expected a systemd unit, a static pod manifest, a Compose file, etcd's \
                       configuration file, or a file of ETCD_ variables";

fn not_found(named: &str) -> String {
    format!("{named} was not found: put it beside this file, or below the folder of --root")
}

/// The file that a member sees at a path.
pub fn locate(files: &Files, member: &Member, named: &str) -> Option<PathBuf> {
    let owner = Path::new(&member.place.file);
    match member.container.as_ref().and_then(|it| it.source_of(named)) {
        Some(path) if path.is_relative() => {
            Some(owner.parent()?.join(path)).filter(|it| it.is_file())
        }
        Some(path) => files.find(owner, path.to_str()?),
        None => files.find(owner, named),
    }
}

fn map_of(text: &Text) -> Result<Map<String, Value>, Unreadable> {
    match yaml(&text.text) {
        Ok(Value::Object(keys)) => Ok(keys),
        Ok(_) => text.at(0).refuse(UNKNOWN),
        Err((line, reason)) => text.at(line).refuse(format!("this is not YAML: {reason}")),
    }
}
