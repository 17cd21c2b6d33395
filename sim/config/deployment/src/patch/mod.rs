//! Applies edits to in-memory copies of the user's files, and reads the result again. The files
//! themselves are never written.

mod safety;
mod spans;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use detsim_language::flags::{CONFIG_FILE, is_flag};
use detsim_record::Located;
use similar::TextDiff;

use self::spans::{Span, Splice, line_start};
use crate::{Deployment, Edit, LauncherKind, Member, Setting, Source, url};

impl Deployment {
    /// The edits that set a flag to `value` for all members. An empty value removes the flag.
    pub fn set(&self, flag: &str, value: &str) -> Vec<Edit> {
        let differs = |member: &&Member| !member.has_value(flag, value);
        self.understood.iter().filter(differs).map(|member| member.edit(flag, value)).collect()
    }

    /// Returns the deployment that the files describe after these edits. An edit that the patch does
    /// not make is added to `by_hand`. If it changes a setting, the members still get that change.
    #[must_use]
    pub fn patched(&self, edits: &[Edit]) -> Deployment {
        let (mut made, unsafe_edits): (Vec<Edit>, Vec<Edit>) =
            edits.iter().cloned().partition(|edit| self.may_patch(edit));
        let mut unmade = [self.unmade.clone(), unsafe_edits].concat();
        // Each round moves the edits that failed to `unmade`, and tries the others again.
        let read = loop {
            let (texts, missed) = self.splice(&made);
            let read = self
                .read_with(&self.request, texts)
                .ok()
                .filter(|read| self.has_only_intended(read, &made));
            let has_failed = |edit: &mut Edit| {
                missed.contains(edit) || !read.as_ref().is_some_and(|read| read.reflects(edit))
            };
            let failed = Vec::from_iter(made.extract_if(.., has_failed));
            if failed.is_empty() {
                break read;
            }
            unmade.extend(failed);
        };
        let mut read = read.unwrap_or_else(|| self.clone());
        for member in read.members.iter_mut().chain(&mut read.understood) {
            unmade.iter().for_each(|edit| member.apply(edit));
        }
        // Files that get no patch are edited all the same, so that the advice is rehearsed.
        let by_hand =
            if self.gets_no_patch() { [&self.by_hand, edits].concat() } else { unmade.clone() };
        // Keep the original guesses, because a patch adds no new uncertainty.
        let has_other_release = self.has_other_release;
        Deployment { by_hand, unmade, has_other_release, guesses: self.guesses.clone(), ..read }
    }

    /// Applies edits to the texts of the files. Returns the new texts, and the edits whose places
    /// were not found.
    pub(crate) fn splice(&self, edits: &[Edit]) -> (BTreeMap<String, String>, Vec<Edit>) {
        let mut splices = Vec::new();
        let mut missed = Vec::new();
        let mut edited = BTreeSet::new();
        for edit in edits {
            let found = match edit {
                Edit::Set { member, flag, value } => {
                    // A derived member inherits the edits of its pattern's file. `patched` checks
                    // whether that has had the effect.
                    let Some(member) = self.member_with_file(member) else { continue };
                    // The replicas of a StatefulSet share one text, so edit each place only once.
                    let is_first = edited.insert((&member.place, flag));
                    if !is_first {
                        continue;
                    }
                    self.splice_flag(member, flag, value, edits)
                }
                Edit::Remove(setting) => self.span(setting).map(|span| span.remove()),
                other => self.splice_text(other),
            };
            // Other units would get an edit of a drop-in that they share.
            match found.filter(|splice| !self.shared_files.contains(&splice.file)) {
                Some(splice) => splices.push(splice),
                None => missed.push(edit.clone()),
            }
        }
        splices.sort_by_key(|Splice { file, range, new }| {
            (file.clone(), range.start, range.end, new.clone())
        });
        // Of two splices that overlap, only the first is made. `patched` notices that only if the
        // other one changes a setting.
        splices.dedup_by(|later, earlier| {
            later == earlier
                || (later.file == earlier.file && later.range.start < earlier.range.end)
        });
        let mut texts = self.texts.clone();
        // Going backwards keeps the offsets of the remaining splices valid.
        for Splice { file, range, new } in splices.into_iter().rev() {
            let text = texts.get_mut(&file).expect("a splice is in a file that was read");
            let line_end = if self.texts[&file].contains("\r\n") { "\r\n" } else { "\n" };
            text.replace_range(range, &new.replace('\r', "").replace('\n', line_end));
        }
        (texts, missed)
    }

    /// The member of this name, unless it is derived and so has no file of its own.
    fn member_with_file(&self, name: &str) -> Option<&Member> {
        self.understood.iter().find(|member| member.name() == name && !member.is_derived)
    }

    /// Finds a setting in its file. Returns `None` for a generated file, which cannot be patched.
    fn span(&self, setting: &Setting) -> Option<Span<'_>> {
        let file = &setting.place.file;
        let is_generated =
            self.understood.iter().any(|member| member.is_generated && member.place.file == *file);
        if is_generated {
            return None;
        }
        Span::find(self.texts.get(file)?, setting)
    }

    /// Finds the splice that sets or removes a flag. A new flag is written next to an
    /// existing setting that the `edits` leave in place.
    fn splice_flag(
        &self,
        member: &Member,
        flag: &str,
        value: &str,
        edits: &[Edit],
    ) -> Option<Splice> {
        // A value that differs between the pods of a StatefulSet is written with the template's
        // references. A value that all members get is written as it is.
        let is_shared =
            self.understood.iter().all(|other| edits.contains(&other.edit(flag, value)));
        let value = url::replace(value, if is_shared { &[] } else { &member.references });
        let mut written = member.written();
        // With a configuration file, etcd reads only its keys.
        written.retain(|setting| (setting.source == Source::Key) == member.file.is_some());
        if let Some(setting) = written.iter().rfind(|setting| setting.flag() == flag) {
            let span = self.span(setting)?;
            return Some(if value.is_empty() { span.remove() } else { span.set(flag, &value) });
        }
        // A name with a dot is a key within a section, where a top-level key must not go.
        let can_be_neighbour = |setting: &&Setting| {
            let is_removed = edits.contains(&member.edit(&setting.flag(), ""))
                || edits.contains(&Edit::Remove((*setting).clone()));
            !is_removed
                && is_flag(&setting.flag())
                && setting.flag() != CONFIG_FILE
                && !setting.name.contains('.')
        };
        // Prefer the environment file to the unit, because the unit may belong to a vendor's
        // package.
        written
            .sort_by_key(|setting| (setting.place.file != member.place.file, setting.place.line));
        let neighbour =
            written.iter().rev().filter(can_be_neighbour).find_map(|setting| self.span(setting))?;
        Some(neighbour.add(flag, &value))
    }

    /// Finds the splice for an [`Edit::Replace`] or an [`Edit::Insert`]. An insertion needs its
    /// neighbour at the start of a line, or within a mapping in braces.
    fn splice_text(&self, edit: &Edit) -> Option<Splice> {
        let (place, sought) = match edit {
            Edit::Replace { place, old, .. } => (place, old.as_str()),
            Edit::Insert { place, beside, .. } => (place, *beside),
            _ => return None,
        };
        let text = self.texts.get(&place.file)?;
        let from = line_start(text, place.line);
        let at = from + text[from..].find(sought)?;
        let (range, new) = match (edit, &text[from..at]) {
            (Edit::Replace { new, .. }, _) => (at..at + sought.len(), new.clone()),
            (Edit::Insert { line, .. }, indent) if indent.trim().is_empty() => {
                (at..at, format!("{line}\n{indent}"))
            }
            (Edit::Insert { line, .. }, lead) if lead.trim_end().ends_with(['{', ',']) => {
                (at..at, format!("{line}, "))
            }
            _ => return None,
        };
        Some(Splice { file: place.file.clone(), range, new })
    }

    /// Returns the directory in which `patch -p1` must run, and the unified diff from this
    /// deployment's files to those of `after`. A file that no longer exists is left out. Returns
    /// `None` if no file differs, if they get no patch, or if the diff would quote a secret. It has
    /// no context lines, because they might contain one.
    pub fn diff(&self, after: &Deployment) -> Option<(PathBuf, String)> {
        let changed = Vec::from_iter(self.texts.iter().filter_map(|(file, old)| {
            let new = after.texts.get(file).filter(|new| *new != old && !self.gets_no_patch())?;
            Some((std::fs::canonicalize(file).ok()?, old, new))
        }));
        let holds_all =
            |directory: &&Path| changed.iter().all(|(path, ..)| path.starts_with(directory));
        let directory = changed.first()?.0.ancestors().skip(1).find(holds_all)?;
        let diffs = changed.iter().map(|(path, old, new)| {
            let name = path
                .strip_prefix(directory)
                .expect("the directory holds all changed files")
                .display();
            TextDiff::from_lines(old.as_str(), new.as_str())
                .unified_diff()
                .context_radius(0)
                .header(&format!("a/{name}\t"), &format!("b/{name}\t"))
                .to_string()
        });
        let diffs = Vec::from_iter(diffs);
        // The first two lines of a diff name its file.
        let lines = diffs.iter().flat_map(|diff| diff.lines().skip(2));
        let has_secret =
            lines.filter_map(|line| line.strip_prefix(['-', '+'])).any(crate::secrets::sets_secret);
        (!has_secret).then(|| (directory.to_owned(), diffs.concat()))
    }
}

impl Member {
    /// Whether a flag has this value. An empty value means that the flag is not set.
    fn has_value(&self, flag: &str, value: &str) -> bool {
        match value {
            "" => self.setting(flag).is_none(),
            _ => self.get(flag).as_deref() == Some(value),
        }
    }

    /// The edit that sets a flag of this member. An empty value removes the flag.
    pub fn edit(&self, flag: &str, value: &str) -> Edit {
        Edit::Set { member: self.name(), flag: flag.to_owned(), value: value.to_owned() }
    }

    /// Applies an edit to the member's settings without changing any file's text.
    pub fn apply(&mut self, edit: &Edit) {
        match edit {
            Edit::Set { member, .. } if *member != self.name() => {}
            Edit::Set { flag, value, .. } if value.is_empty() => self.remove(flag),
            Edit::Set { flag, value, .. } => self.set(flag, value),
            Edit::Remove(setting) if self.overridden.contains(setting) => {
                self.overridden.retain(|given| given != setting)
            }
            Edit::Remove(Setting { source: Source::Key, name, .. }) => self.remove(name),
            Edit::Remove(setting) => self.given.retain(|given| given.name != setting.name),
            Edit::KeepData => self.volatile = None,
            Edit::Replace { .. } | Edit::Insert { .. } => {}
        }
    }
}

impl Edit {
    /// Describes the edit as an instruction, with its place in the files. Returns `None` for a flag
    /// of a derived member, which has no file.
    pub fn words(&self, deployment: &Deployment) -> Option<Located> {
        Some(match self {
            Edit::Set { member, flag, value } => {
                let member = deployment.member_with_file(member)?;
                let text = match value.as_str() {
                    "" => format!("Remove {flag}."),
                    _ if member.launcher.kind == LauncherKind::Rancher => {
                        return Some(
                            format!("Start k3s or RKE2 with `--etcd-arg {flag}={value}`.").into(),
                        );
                    }
                    _ if deployment.has_assumed_part(member, flag, value) => {
                        format!(
                            "Set {flag} to `{value}`, with the names, addresses or expressions of your own files."
                        )
                    }
                    _ => format!("Set {flag} to `{value}`."),
                };
                match member.setting(flag) {
                    Some(setting) => setting.place.locate(text),
                    None => format!("{}: {text}", member.name()).into(),
                }
            }
            Edit::Remove(setting) => setting.place.locate(format!("Remove {}.", setting.spelled())),
            Edit::Replace { place, old, new, .. } if new.is_empty() => {
                place.locate(format!("Remove `{}`.", old.trim()))
            }
            Edit::Replace { place, old, new, .. } => {
                place.locate(format!("Replace `{}` by `{}`.", old.trim(), new.trim()))
            }
            Edit::Insert { place, line, .. } => {
                place.locate(format!("Add `{}`.", line.replace('\n', "` and `")))
            }
            Edit::KeepData => "Put data-dir and wal-dir on a persistent volume.".into(),
        })
    }
}
