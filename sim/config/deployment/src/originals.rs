//! Prepares the user's own files for a simulated host, on which the user's scripts read and edit
//! them.
//!
//! Their text stays as it is, except for secrets, for free comments, which may hold secrets too, and
//! for the settings that differ in the sandbox or for a derived member. The result is read again,
//! and is used only if it gives exactly the member's settings.

use std::collections::{BTreeMap, BTreeSet};

use detsim_language::flags::{is_flag, set_by};
use regex_lite::{Captures, Regex};

use crate::launcher::HostFile;
use crate::secrets::{REPLACED, is_secret};
use crate::{
    Deployment, Guess, LauncherKind, Member, Place, Setting, Topic, adapt, read_on_host, url,
};

/// The file from which a simulated host's unit takes `%H`.
pub const HOSTNAME: &str = "/etc/hostname";

/// Whether a comment is a setting of etcd that was turned off. A script may turn it on again.
fn is_setting(comment: &str) -> bool {
    let text = comment.trim_start_matches(['#', ';', ' ', '-']).trim_end();
    let (name, value) = text.split_once(['=', ':']).unwrap_or((text, ""));
    let flag = set_by(name).unwrap_or_else(|| name.to_owned());
    is_flag(&flag) && !is_secret(&flag, value) && !value.trim().contains(' ')
}

/// Empties a line's comment, unless that is a setting.
fn without_comment(line: &str) -> String {
    let start = line.len() - line.trim_start().len();
    let at = if line[start..].starts_with(['#', ';']) {
        Some(start)
    } else {
        line.find(" #").map(|at| at + 1)
    };
    match at.filter(|at| !is_setting(&line[*at..])) {
        Some(at) => {
            format!("{}{}", &line[..=at], &line[line.trim_end_matches(['\r', '\n']).len()..])
        }
        None => line.to_owned(),
    }
}

/// Blanks each variable in a text that may be secret, and that neither etcd nor its tools get. That
/// includes the assignments that systemd discards or ignores, which no reader has seen.
fn without_variables(text: &str, member: &Member) -> String {
    // At the start of a line, a value without quotes goes on to its end.
    let assignment = Regex::new(
        r#"(?m)(^[ \t]*(?:export +)?(?:[A-Z0-9_]+|[a-z0-9_]+) *= *)("[^"]*"|'[^']*'|[^\r\n]*)|("[A-Z0-9_]+=)([^"]*)|(\b[A-Z][A-Z0-9_]*=)("[^"]*"|'[^']*'|[^\s"']*)"#,
    );
    let used = [member.written(), member.launcher.tool_variables.clone()].concat();
    let blanked = assignment.expect("the pattern is a valid constant").replace_all(
        text,
        |found: &Captures<'_>| {
            let mut parts = found.iter().skip(1).flatten().map(|part| part.as_str());
            let (head, written) =
                (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
            let name = head.trim_matches([' ', '\t', '"', '=']).trim_start_matches("export ");
            let value = written.trim_matches(['"', '\'']);
            let flag = Setting::variable(Place::default(), name, value).flag();
            let is_used = value.starts_with('-')
                || used.iter().any(|it| {
                    (it.name == name && it.value != REPLACED) || it.value.contains(value)
                });
            let is_kept = !is_secret(&flag, value) || is_used;
            format!("{head}{}", if is_kept { written } else { REPLACED })
        },
    );
    blanked.into_owned()
}

/// Each setting of a member that has a value, as (flag, value).
fn settings(member: &Member) -> BTreeSet<(String, String)> {
    let written = member.written().into_iter().filter(|it| !it.value.is_empty());
    written.map(|setting| (setting.flag(), setting.value)).collect()
}

impl Deployment {
    /// The scenario statements that put a member's files on `host`, and make its supervisor start it
    /// from them.
    pub fn installation(&self, host: &str, member: &Member) -> Vec<String> {
        member.installation(host, self.originals(member))
    }

    /// Returns a guess if scripts would find a generated file in place of one that the user gave.
    pub fn doubt_about_originals(&self) -> Option<Guess> {
        let has_files = |it: &&Member| {
            !it.launcher.originals.is_empty() || !it.launcher.environment_files.is_empty()
        };
        let member =
            self.members.iter().filter(has_files).find(|it| self.originals(it).is_none())?;
        let what = "detsim cannot put this file on a simulated host as it is, so your scripts find a generated copy.";
        Some(member.place.guess(Topic::Scripts, what, "Try your scripts on a test cluster."))
    }

    /// The member's own files as (path on the host, text), beginning with the unit or the manifest.
    fn originals(&self, member: &Member) -> Option<Vec<(String, String)>> {
        let launcher = &member.launcher;
        let is_opaque = |guess: &Guess| [Topic::Everything, Topic::Starts].contains(&guess.topic);
        if launcher.may_hide_secrets || self.guesses.iter().any(is_opaque) {
            return None;
        }
        let own = |file: &HostFile| Some((file.on_host.clone(), self.masked(member, &file.local)?));
        let mut files: Vec<(String, String)> = match launcher.kind {
            LauncherKind::Systemd | LauncherKind::StaticPod => {
                launcher.originals.iter().map(own).collect::<Option<_>>()?
            }
            // The user has given no unit, so one is generated.
            LauncherKind::Unknown => {
                let given =
                    launcher.environment_files.iter().map(own).collect::<Option<Vec<_>>>()?;
                member.unit_files().into_iter().take(1).chain(given).collect()
            }
            _ => return None,
        };
        let start = files.first()?.0.clone();
        if let Some(name) =
            member.hostname.as_ref().filter(|_| launcher.kind == LauncherKind::Systemd)
        {
            files.push((HOSTNAME.to_owned(), format!("{name}\n")));
        }
        if let Some(((text, _), on_host)) = member.file.as_ref().zip(member.file_path()) {
            files.push(own(&HostFile { local: text.at(0).file, on_host })?);
        }
        let texts = adapted(&start, files.iter().cloned().collect(), member)?;
        Some(files.into_iter().map(|(path, _)| (path.clone(), texts[&path].clone())).collect())
    }

    /// The text of a file without secrets and free comments, and with the member's own names and
    /// addresses. Returns `None` if a secret is not found where it was read.
    fn masked(&self, member: &Member, file: &str) -> Option<String> {
        let mut lines =
            Vec::from_iter(self.texts.get(file)?.split_inclusive('\n').map(without_comment));
        for secret in member.withheld.iter().filter(|it| it.place.file == file && it.place.line > 0)
        {
            // The value of a variable in a manifest is on the line after its name.
            let mut near = lines.iter_mut().skip(secret.place.line - 1).take(2);
            let line = near.find(|line| line.contains(&secret.value))?;
            *line = line.replace(&secret.value, REPLACED);
        }
        Some(
            member
                .replacements
                .iter()
                .fold(without_variables(&lines.concat(), member), |text, pairs| {
                    url::replace(&text, pairs)
                }),
        )
    }
}

/// Edits the files of a host so that the launcher at `start` gives the settings of `wanted`.
fn adapted(
    start: &str,
    texts: BTreeMap<String, String>,
    wanted: &Member,
) -> Option<BTreeMap<String, String>> {
    let read = |texts: &BTreeMap<String, String>| {
        let written = read_on_host(start, texts).ok()?;
        let mut member = written.clone();
        adapt::use_host_paths(&mut member);
        let differing =
            Vec::from_iter(settings(&member).symmetric_difference(&settings(wanted)).cloned());
        Some((written, BTreeSet::from_iter(differing.into_iter().map(|(flag, _)| flag))))
    };
    let (member, flags) = read(&texts)?;
    if flags.is_empty() {
        return Some(texts);
    }
    let value = |flag: &str| wanted.setting(flag).filter(|it| !wanted.hides(it)).map(|it| it.value);
    let edits = Vec::from_iter(
        flags.iter().map(|flag| member.edit(flag, &value(flag).unwrap_or_default())),
    );
    let (texts, _) =
        Deployment { understood: vec![member], texts, ..Deployment::default() }.splice(&edits);
    read(&texts)?.1.is_empty().then_some(texts)
}
