//! Turns a command line and an environment into a member. It looks through a shell and through
//! wrappers such as `ionice`, and runs none of them.

use detcd::config::flags::TABLE;
use detcd::config::value::ValueKind;
use detsim_language::flags::is_variable;

use super::Reader;
use super::variables::{Syntax, assignment, expand};
use crate::files::Text;
use crate::{Member, Place, Setting, Source, Unreadable};

const SHELLS: [&str; 4] = ["sh", "bash", "dash", "ash"];
const WRAPPERS: [&str; 8] = ["exec", "env", "nice", "ionice", "chrt", "taskset", "numactl", "tini"];

/// The last part of a program's path.
pub fn program(word: &str) -> &str {
    word.rsplit('/').next().unwrap_or_default()
}

pub fn is_server(word: &str) -> bool {
    ["etcd", "detcd"].contains(&program(word))
}

/// Whether etcd or Go's runtime reads a variable. Others are often secrets, which must not end up
/// in a scenario.
fn is_for_etcd(name: &str) -> bool {
    is_variable(name)
        && (name.starts_with("ETCD_") || name.starts_with("GO") && !name.contains('_'))
}

/// Whether a value must not end up in a scenario. Variables of backup scripts and of images often
/// begin with `ETCD_` too.
fn is_secret(setting: &Setting) -> bool {
    let flag = setting.flag();
    let has = |words: &[&str]| words.iter().any(|it| flag.contains(it));
    let is_foreign = setting.source == Source::Variable && TABLE.iter().all(|it| it.name != flag);
    has(&["password", "secret", "discovery-user"])
        || is_foreign
            && (has(&["pass", "key", "token", "cred", "auth", "user"])
                || setting.value.contains('@'))
}

impl Reader<'_> {
    /// The member that a command starts. `line` is where it begins in `text`.
    pub(super) fn member(
        &mut self,
        text: &Text,
        line: usize,
        words: &[String],
        mut variables: Vec<Setting>,
    ) -> Result<Member, Unreadable> {
        let place = text.at(line);
        let words = match words {
            [shell, option, script, ..]
                if SHELLS.contains(&program(shell)) && option.ends_with('c') =>
            {
                self.shell(&place, script, &variables)?
            }
            _ => words.to_vec(),
        };
        let first = words.iter().find(|it| assignment(it).is_none()).map_or("", |it| program(it));
        let at = words.iter().position(|it| assignment(it).is_none() && is_server(it));
        let Some(at) = at.filter(|_| is_server(first) || WRAPPERS.contains(&first)) else {
            return place.refuse(format!(
                "this starts `{first}`, and detsim runs no command to see what that does: pass a \
                 file that starts etcd itself, or the file with its ETCD_ variables"
            ));
        };
        for (name, value) in words[..at].iter().filter_map(|word| assignment(word)) {
            let (place, name, value) = (place.clone(), name.to_owned(), value.to_owned());
            variables.push(Setting { place, source: Source::Variable, name, value });
        }
        let mut member = Member { place, ..Member::default() };
        let mut flags = flags(text, line, &words[at + 1..])?;
        for flag in flags.iter_mut().filter(|it| !text.text.contains(&it.spelled()[1..])) {
            let source = variables.iter().rfind(|it| it.value.contains(&flag.spelled()));
            flag.place = source.map_or(&flag.place, |it| &it.place).clone();
        }
        // One that the command uses has done its work.
        let is_used = |name: &str| {
            ["$", "${", "$("].iter().any(|it| text.text.contains(&format!("{it}{name}")))
        };
        variables.retain(|it| is_for_etcd(&it.name) || !is_used(&it.name));
        for setting in variables.into_iter().chain(flags) {
            self.add(&mut member, setting)?;
        }
        Ok(member)
    }

    /// The words of a script that is one command.
    fn shell(
        &mut self,
        place: &Place,
        script: &str,
        variables: &[Setting],
    ) -> Result<Vec<String>, Unreadable> {
        let mut unset = Vec::new();
        let script =
            expand(script.trim(), Syntax::Shell, variables, &mut unset).replace("\\\n", " ");
        self.note_unset(place, unset);
        let Some(mut words) = shlex::split(&script) else {
            return place.refuse("a quote is not closed");
        };
        let runs = |word: &str| word.contains("$(") || word.contains('`');
        for word in words
            .extract_if(.., |it| assignment(it).is_some() && runs(it) && it.ends_with([')', '`']))
        {
            self.change(place, &format!("`{word}` is left out, because it runs a command."));
        }
        match words
            .iter()
            .find(|it| runs(it) || it.ends_with(';') || ["&&", "||", "|"].contains(&&***it))
        {
            Some(word) => {
                place.refuse(format!("`{word}` runs another command, and detsim runs none"))
            }
            None => Ok(words),
        }
    }

    pub(super) fn note_unset(&mut self, place: &Place, names: Vec<String>) {
        for name in names {
            self.change(place, &format!("The variable {name} is used, but no file sets it."));
        }
    }

    fn add(&mut self, member: &mut Member, mut setting: Setting) -> Result<(), Unreadable> {
        let (name, place) = (setting.name.clone(), &setting.place);
        if setting.source == Source::Variable && !is_for_etcd(&name) {
            if !name.starts_with("ETCDCTL_") {
                self.change(place, &format!("The variable {name} is not passed on to etcd."));
            }
            return Ok(());
        }
        if setting.value.contains("${") {
            let why = "no variable is expanded there, so etcd would get this text as it stands";
            return place.refuse(format!("the value of {name} is `{}`: {why}", setting.value));
        }
        if !setting.value.is_empty() && is_secret(&setting) {
            self.change(place, &format!("The value of {name} is replaced."));
            "replaced".clone_into(&mut setting.value);
        }
        match member.given.iter_mut().find(|it| it.name == name) {
            Some(gates) if name == "feature-gates" => gates.value += &format!(",{}", setting.value),
            Some(earlier) => {
                let earlier = std::mem::replace(earlier, setting);
                member.overridden.extend((earlier.source == Source::Flag).then_some(earlier));
            }
            None => member.given.push(setting),
        }
        Ok(())
    }
}

/// Reads arguments as Go's package `flag` does.
fn flags(text: &Text, mut line: usize, words: &[String]) -> Result<Vec<Setting>, Unreadable> {
    let (mut flags, mut words) = (Vec::new(), words.iter().peekable());
    while let Some(word) = words.next() {
        let (dashed, value) = word.split_once('=').map_or((&**word, None), |it| (it.0, Some(it.1)));
        let (name, place) = (dashed.trim_start_matches('-'), text.find(dashed, line));
        line = place.line;
        let is_name = name.starts_with(|it: char| it.is_ascii_lowercase())
            && name.chars().all(|it| it.is_ascii_alphanumeric() || it == '-');
        if !is_name || name == dashed {
            let hint = "a Boolean flag takes its value after `=`";
            let hint = if ["true", "false"].contains(&name) { hint } else { "it is no flag" };
            return place.refuse(format!("etcd would refuse the argument `{word}`: {hint}"));
        }
        let takes_next = |next: &&String| match TABLE.iter().find(|it| it.name == name) {
            Some(known) => known.kind != ValueKind::Bool,
            None => !next.starts_with('-'),
        };
        let value = value.or_else(|| words.next_if(takes_next).map(String::as_str));
        let (name, value) = (name.to_owned(), value.unwrap_or("true").to_owned());
        flags.push(Setting { place, source: Source::Flag, name, value });
    }
    Ok(flags)
}
