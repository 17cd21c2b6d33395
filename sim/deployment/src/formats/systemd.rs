//! Reads a systemd unit with its drop-ins and environment files, by the rules of systemd.unit(5),
//! systemd.service(5) and systemd.exec(5).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use systemd_unit_edit::{Parse, SpecifierContext, SystemdUnit};

use super::command::program;
use super::variables::{self, Syntax, assignment, expand, lookup};
use super::{Reader, THIS_HOST, not_found};
use crate::files::Text;
use crate::{Member, Setting, Source, Unreadable};

/// Where drop-ins lie, from the lowest precedence to the highest.
const UNIT_FOLDERS: [&str; 4] =
    ["lib/systemd/system", "usr/lib/systemd/system", "run/systemd/system", "etc/systemd/system"];

/// A line of the section `[Service]`, with its specifiers expanded.
struct Directive {
    text: Text,
    line: usize,
    key: String,
    value: String,
}

impl Directive {
    fn words(&self) -> Result<Vec<String>, Unreadable> {
        let unclosed = || self.text.at(self.line).refuse("a quote is not closed");
        // For systemd, `#` begins a comment only at the start of a line.
        shlex::split(&self.value.replace(" #", " \\#")).map_or_else(unclosed, Ok)
    }
}

impl Reader<'_> {
    pub(super) fn unit(&mut self, unit: &Text) -> Result<Member, Unreadable> {
        let name = unit.path.file_name().unwrap_or_default().to_string_lossy();
        let mut specifiers = SpecifierContext::with_unit_name(&name);
        specifiers.set("p", name.split(['@', '.']).next().unwrap_or_default());
        ["H", "l", "m"].iter().for_each(|it| specifiers.set(it, THIS_HOST));
        // An instance of a template is usually named after its host.
        ["i", "I"]
            .iter()
            .filter(|_| name.contains("@."))
            .for_each(|it| specifiers.set(it, THIS_HOST));
        [("S", "/var/lib"), ("E", "/etc"), ("t", "/run")]
            .iter()
            .for_each(|it| specifiers.set(it.0, it.1));
        let mut all = directives(unit, &specifiers)?;
        for path in self.drop_ins(&unit.path, &name) {
            all.extend(directives(&self.files.read(&path)?, &specifiers)?);
        }
        // An empty value resets the list of its key.
        let of = |key: &str| {
            let same = all.iter().rev().filter(|it| it.key == key);
            let mut kept: Vec<&Directive> = same.take_while(|it| !it.value.is_empty()).collect();
            kept.reverse();
            kept
        };
        for other in ["ExecStartPre", "ExecStartPost", "ExecStop", "ExecStopPost"]
            .iter()
            .flat_map(|it| of(it))
        {
            self.change(&other.text.at(other.line), &format!("{} is not run.", other.key));
        }
        let variables = self.environment(unit, &of("Environment"), &of("EnvironmentFile"))?;
        let start = match of("ExecStart")[..] {
            [start] => start,
            [] => {
                return unit.at(0).refuse("it has no ExecStart. If it is a drop-in, pass its unit");
            }
            [.., last] => {
                let why = "systemd refuses a second ExecStart: put an empty `ExecStart=` before it";
                return last.text.at(last.line).refuse(why);
            }
        };
        let words = self.command(start, &variables)?;
        let member = self.member(&start.text, start.line, &words, variables.clone())?;
        let before = of("ExecStartPre")
            .into_iter()
            .map(|it| expand(&it.value, Syntax::Systemd, &variables, &mut Vec::new()));
        Ok(Member {
            place: unit.at(0),
            removed: before.flat_map(|it| removed(&it)).collect(),
            ..member
        })
    }

    /// The `.conf` files of a unit, by name. Of two with the same name, one hides the other.
    fn drop_ins(&self, unit: &Path, name: &str) -> Vec<PathBuf> {
        let root = self.files.root_of(unit);
        let system = root.iter().flat_map(|root| UNIT_FOLDERS.map(|it| root.join(it)));
        let folders = unit.parent().map(Path::to_owned).into_iter().chain(system);
        let entries =
            folders.filter_map(|it| it.join(format!("{name}.d")).read_dir().ok()).flatten();
        let found = entries.flatten().map(|entry| (entry.file_name(), entry.path()));
        let is_used = |path: &PathBuf| path.extension() == Some("conf".as_ref()) && path.is_file();
        BTreeMap::from_iter(found).into_values().filter(is_used).collect()
    }

    /// The variables of files override those of `Environment=`, wherever they stand.
    fn environment(
        &mut self,
        unit: &Text,
        inline: &[&Directive],
        files: &[&Directive],
    ) -> Result<Vec<Setting>, Unreadable> {
        let mut all = Vec::new();
        for directive in inline {
            for (name, value) in directive.words()?.iter().filter_map(|word| assignment(word)) {
                let (place, value) = (directive.text.find(name, directive.line), value.to_owned());
                all.push(Setting { place, source: Source::Variable, name: name.to_owned(), value });
            }
        }
        for directive in files {
            let (place, named) =
                (directive.text.at(directive.line), directive.value.trim_start_matches('-'));
            match self.files.find(&unit.path, named) {
                Some(path) => all.extend(variables::of_file(&self.files.read(&path)?)?),
                None if named == directive.value => return place.refuse(not_found(named)),
                None => self.change(&place, &format!("The optional file {named} was not found.")),
            }
        }
        Ok(all)
    }

    /// The words of `ExecStart`. `$NAME` alone becomes several words, and `${NAME}` stays in one.
    fn command(
        &mut self,
        start: &Directive,
        variables: &[Setting],
    ) -> Result<Vec<String>, Unreadable> {
        let (mut words, mut unset) = (Vec::new(), Vec::new());
        for word in start.words()? {
            match word.strip_prefix('$').filter(|name| assignment(&format!("{name}=")).is_some()) {
                Some(name) => words.extend(
                    lookup(variables, name).and_then(|it| shlex::split(&it)).unwrap_or_default(),
                ),
                None => words.push(expand(&word, Syntax::Systemd, variables, &mut unset)),
            }
        }
        self.note_unset(&start.text.at(start.line), unset);
        words
            .iter_mut()
            .take(1)
            .for_each(|it| *it = it.trim_start_matches(['-', '+', '!']).to_owned());
        Ok(words)
    }
}

/// The absolute paths that a command line passes to `rm`.
fn removed(command: &str) -> Vec<String> {
    let of = |simple: &str| {
        let words = simple.split([' ', '"', '\'']).skip_while(|it| program(it) != "rm").skip(1);
        words.filter(|it| it.starts_with('/')).map(str::to_owned).collect::<Vec<String>>()
    };
    command.split([';', '&', '|']).flat_map(of).collect()
}

fn directives(text: &Text, specifiers: &SpecifierContext) -> Result<Vec<Directive>, Unreadable> {
    // systemd skips a comment within a continued line, and the library does not. Lines keep their
    // numbers.
    let (mut plain, mut continues) = (String::new(), false);
    for (number, whole) in (1..).zip(text.text.lines()) {
        let line = whole.trim();
        let is_comment = line.starts_with(['#', ';']);
        if !is_comment && line.ends_with('\\') && !whole.ends_with('\\') {
            return text
                .at(number)
                .refuse("remove the space after `\\`: with it, systemd ends the line here");
        }
        if !(is_comment
            || continues
            || line.is_empty()
            || line.starts_with('[')
            || line.contains('=') && !line.starts_with('-'))
        {
            return text
                .at(number)
                .refuse("expected `Key=value`. Does the line above lack its `\\`?");
        }
        plain += if !is_comment {
            line
        } else if continues {
            "\\"
        } else {
            ""
        };
        continues = plain.ends_with('\\');
        plain.push('\n');
    }
    let parsed = Parse::<SystemdUnit>::parse_unit(&plain);
    if let Some(reason) = parsed.errors().first() {
        let before =
            parsed.positioned_errors().first().and_then(|it| plain.get(..it.range.start().into()));
        return text.at(before.map_or(0, |it| it.matches('\n').count() + 1)).refuse(reason);
    }
    let sections = parsed
        .tree()
        .sections()
        .filter(|it| it.name().as_deref() == Some("Service"))
        .collect::<Vec<_>>();
    let entries = sections.iter().flat_map(|section| section.entries()).map(|entry| Directive {
        text: text.clone(),
        line: entry.line() + 1,
        key: entry.key().unwrap_or_default(),
        value: specifiers.expand(entry.value().unwrap_or_default().trim()),
    });
    Ok(entries.collect())
}
