//! Reads the command of a container. Pods, Compose services and `docker run` share this.

use std::path::PathBuf;

use detsim_outcomes::advice::Advice;

use super::command::{SHELLS, is_server, program};
use super::script::starts_etcd;
use super::variables::Variables;
use super::{RUNNING, Reader, shell};
use crate::files::Text;
use crate::images::{Facts, Image, PROGRAM, Shell};
use crate::launcher::Process;
use crate::{Member, Place, Remedy, Topic, Unreadable};

const INSPECT: &str = "Look it up with `docker image inspect`, and write it into a copy of the \
    file. Or use a tag of etcd's official image.";

/// What a container is told to run.
pub struct Invocation {
    pub image: Image,
    /// The words that replace the image's entry point, if any do.
    pub entrypoint: Option<Vec<String>>,
    pub arguments: Vec<String>,
}

impl Invocation {
    pub fn words(&self) -> Vec<String> {
        self.entrypoint.iter().flatten().chain(&self.arguments).cloned().collect()
    }

    /// Whether the container may run a member, judged by its command and the name of its image.
    pub fn may_run_etcd(&self) -> bool {
        let words = self.words();
        let first =
            words.iter().flat_map(|word| word.split_whitespace()).next().map_or("", program);
        let starts_in_script = |script: &String| {
            let commands = shell::commands(script).into_iter();
            commands
                .map(|it| shell::words(&it.text, &Variables::default()))
                .any(|it| starts_etcd(&it))
        };
        let is_inline = SHELLS.contains(&first) && words.iter().any(|word| word.contains(' '));
        let is_tool = first.ends_with("ctl")
            || ["etcdutl", "sleep", "tail"].contains(&first)
            || (SHELLS.contains(&first) && words.len() == 1 && !words[0].contains(' '));
        if words.iter().any(|word| ["grpc-proxy", "gateway"].contains(&&**word)) {
            false
        } else if is_inline {
            // A script in etcd's image that uses no client may start etcd in a way that is hidden.
            words.iter().any(starts_in_script)
                || (self.image.suggests_etcd()
                    && !words.iter().any(|it| it.contains("etcdctl") || it.contains("sleep ")))
        } else {
            is_server(first) || (self.image.suggests_etcd() && !is_tool)
        }
    }

    /// Whether Bitnami's scripts start etcd.
    pub fn has_scripts(&self) -> bool {
        self.image.repository.contains("bitnami") && self.entrypoint.is_none()
    }

    /// What the command needs of the image besides etcd. `Shell::Missing` means nothing.
    pub fn needs(&self) -> Shell {
        needs(&self.words())
    }

    /// The directory in which the container starts, if that is known. `given` is its own setting.
    pub fn working_dir(&self, given: Option<&str>) -> Option<PathBuf> {
        given.or(self.image.facts().and_then(|facts| facts.working_dir)).map(PathBuf::from)
    }
}

/// What a command needs of its image besides the programs of etcd.
pub fn needs(words: &[String]) -> Shell {
    let uses_tools = || words.iter().any(|word| word.contains("$(") || word.contains('`'));
    match words.first().map_or("etcd", |first| program(first)) {
        first if first.starts_with("etcd") || first.starts_with('-') => Shell::Missing,
        "bash" => Shell::Bash,
        "sh" if !uses_tools() => Shell::Bare,
        _ => Shell::Full,
    }
}

impl Reader<'_> {
    /// Reads the member that a container runs. Fails unless there is exactly one.
    pub(super) fn in_container(
        &mut self,
        text: &Text,
        line: usize,
        invocation: &Invocation,
        variables: Variables,
    ) -> Result<Member, Unreadable> {
        let place = text.at(line);
        let given = invocation.words();
        let mut words = given.clone();
        if words.first().is_none_or(|first| first.starts_with('-')) {
            words.insert(0, "etcd".to_owned());
        }
        let name = &invocation.image.repository;
        match invocation.image.facts() {
            Some(facts) => self.check_start(&place, facts, invocation),
            None if invocation.entrypoint.is_none() => {
                let what = format!("the entry point of the image {name}");
                self.not_understood(&place, Topic::Everything, &what, "", RUNNING);
            }
            None => {
                let what = format!("The image {name} may add variables or volumes.");
                self.guess(&text.at(0), Topic::Host, &what, "Look with `docker image inspect`.");
            }
        }
        self.check_shell(&place, &invocation.image, &given);
        let member = self.member(text, line, &words, variables)?;
        let path = &member.launcher.program;
        if invocation.image.facts().is_some() && !["etcd", PROGRAM].contains(&&**path) {
            let what = format!("This image has no program {path}.");
            self.reject_command(&place, &what, &format!("Run {PROGRAM}."));
        }
        if member.launcher.process == Process::Detached {
            let what = "when this container ends, because its script goes on after it starts etcd";
            self.not_understood(&place, Topic::Everything, what, "", "Start etcd with `exec`.");
        }
        Ok(Member { release: invocation.image.release(), ..member })
    }

    /// Checks that the container of an official image is given a program to run.
    fn check_start(&mut self, place: &Place, facts: Facts, invocation: &Invocation) {
        let how = format!("Begin the command with {PROGRAM}.");
        match (invocation.words().first(), facts.has_command) {
            (Some(first), _) if first.starts_with('-') => {
                let what =
                    "This image has no entry point, so the first flag is taken as a program.";
                self.reject_command(place, what, &how);
            }
            (Some(_), _) => {}
            (None, Some(true)) if invocation.entrypoint.is_none() => {}
            (None, Some(_)) => self.reject_command(place, "This container has no command.", &how),
            (None, None) => {
                self.not_understood(place, Topic::Everything, "this image's command", "", INSPECT);
            }
        }
    }

    /// Checks that an image can run a command of the container, such as that of a probe.
    pub(super) fn check_shell(&mut self, place: &Place, image: &Image, words: &[String]) {
        let needed = needs(words);
        match image.facts().and_then(|facts| facts.shell) {
            _ if needed == Shell::Missing => {}
            Some(Shell::Missing) => {
                let what = format!("This image has no shell, and cannot run {}.", words[0]);
                self.reject_command(place, &what, "Call etcd or etcdctl directly.");
            }
            Some(shell) if shell >= needed => {}
            _ => {
                let what = format!(
                    "It is not known whether the image {} has the shell and the tools that this \
                     command needs.",
                    image.repository
                );
                self.guess(place, Topic::FirstStart, &what, "Try it in a container of that image.");
            }
        }
    }

    fn reject_command(&mut self, place: &Place, what: &str, how: &str) {
        self.reject(place, what, Remedy::new(Advice::CorrectCommand, []).then(how));
    }
}
