//! The world's half of `execve`: finds a program, its interpreter and its dynamic linker.

use std::io::Read;
use std::path::Path;

use detsim_guest::abi::{EACCES, ELOOP, ENOENT, ENOEXEC, S_IFREG, X_OK};
use detsim_guest::protocol::{self, Executable};

use super::layout::{COMMANDS, WORK};
use super::tree::{Node, Source, lexical, split};
use super::{Failure, Files};
use crate::instructions::{self, Image};

/// How many bytes of a script's `#!` line are read, as on Linux.
const LINE_BYTES: usize = 256;
/// The longest chain of interpreters that are scripts themselves.
const DEPTH_MAX: usize = 5;

impl Files {
    /// Prepares a server or a tool, which is a file of the machine that its guest does not see.
    pub fn server(&mut self, program: &Path) -> Result<Executable, Failure> {
        let path = program.display().to_string();
        let image = instructions::in_file(program, protocol::LOAD_BIAS, self.patched);
        let executable = Executable { real_path: path.clone(), path, ..Executable::default() };
        // Only applications get hooks in the functions that poll channels.
        self.link(executable, Image { polls: Vec::new(), ..image })
    }

    /// Makes an application's files visible, and prepares its program, which is found as a shell
    /// would find it.
    pub fn application(&mut self, name: &str, arguments: &[String]) -> Result<Executable, Failure> {
        let named =
            self.tree.userland.as_ref().map(|userland| userland.named.clone()).unwrap_or_default();
        let own = name.contains('/').then_some(name);
        for file in named.iter().map(String::as_str).chain(own) {
            self.tree.show(file);
        }
        // A Java class path names several files, separated by colons.
        for word in arguments.iter().flat_map(|argument| argument.split(':')) {
            self.tree.show_script(word);
        }
        let path = format!("/{}", lexical(if own.is_some() { WORK } else { COMMANDS }, name));
        self.executable(&path, own.unwrap_or(&path), 0)
    }

    /// Prepares the file at `path`, which is an ELF executable or a script. A script's interpreter
    /// gets `name` as its argument. `depth` counts the interpreters so far.
    pub(super) fn executable(
        &mut self,
        path: &str,
        name: &str,
        depth: usize,
    ) -> Result<Executable, Failure> {
        let (canonical, node) = self.tree.follow(path)?;
        if node.status.kind() != S_IFREG {
            return Err(EACCES.into());
        }
        self.tree.require(&node.status, X_OK)?;
        let mut executable = Executable { path: format!("/{canonical}"), ..Executable::default() };
        self.tree.runs_python |= split(&canonical).1.starts_with("python");
        let mut head = Vec::new();
        match &node.source {
            Source::Machine(input) => {
                let real = self.tree.open_input(input)?;
                std::fs::File::open(&real)?.take(LINE_BYTES as u64).read_to_end(&mut head)?;
                executable.real_path = real.display().to_string();
            }
            Source::Fixed(bytes) => executable.content = bytes.to_vec(),
            _ => executable.content = self.tree.disk.read_file(&canonical)?,
        }
        // `content` is empty for a file of the real machine, whose head was read above.
        head.extend(executable.content.iter().take(LINE_BYTES));
        // Scripts and Python's virtual environments find their files by the path under which they
        // were started. So a command that was found in `PATH` gets its installed path.
        let entry = self.tree.resolve_entry(path)?;
        let target = entry.node.ok_or(ENOENT)?.target;
        let is_command = split(&entry.path).0 == COMMANDS && !target.is_empty();
        let installed = is_command.then_some(target);
        if let Some(line) = head.strip_prefix(b"#!") {
            let mut interpreter = self.interpreter(line, &node.source, depth)?;
            interpreter.prefix.push(installed.unwrap_or_else(|| name.to_owned()));
            return Ok(interpreter);
        }
        if !head.starts_with(b"\x7fELF") {
            return Err(ENOEXEC.into());
        }
        // A virtual environment has `pyvenv.cfg` beside the `bin` directory of its interpreter. The
        // first `..` removes the interpreter's own name.
        if let Some(installed) = installed
            && self.tree.node(&lexical(&installed, "../../pyvenv.cfg")).is_some()
        {
            executable.prefix.push(installed);
        }
        // A program without a real path is in `content`.
        let image = match &*executable.real_path {
            "" => instructions::in_image(&executable.content, protocol::LOAD_BIAS, self.patched),
            real => instructions::in_file(Path::new(real), protocol::LOAD_BIAS, self.patched),
        };
        self.link(executable, image)
    }

    /// Prepares the interpreter of a script. `head` is the text after the `#!`.
    fn interpreter(
        &mut self,
        head: &[u8],
        source: &Source,
        depth: usize,
    ) -> Result<Executable, Failure> {
        let head = String::from_utf8_lossy(head);
        let line = head.split('\n').next().unwrap_or_default().trim_matches([' ', '\t']);
        let (name, argument) = line.split_once([' ', '\t']).unwrap_or((line, ""));
        if name.is_empty() {
            return Err(ENOEXEC.into());
        }
        if depth == DEPTH_MAX {
            return Err(ELOOP.into());
        }
        // A script of the real machine brings its interpreter along.
        if let Source::Machine(_) = source {
            self.tree.show(name);
        }
        let mut executable =
            self.executable(&format!("/{}", lexical(WORK, name)), name, depth + 1)?;
        // The interpreter's name becomes `argv[0]`, unless it has a prefix already because it is
        // itself a script or belongs to a virtual environment.
        if executable.prefix.is_empty() {
            executable.prefix.push(name.to_owned());
        }
        // As on Linux, the rest of the line is a single argument, even if it has spaces.
        if !argument.is_empty() {
            executable.prefix.push(argument.trim_start().to_owned());
        }
        Ok(executable)
    }

    /// Completes an executable with its dynamic linker, and with the addresses that must be
    /// patched.
    fn link(
        &mut self,
        mut executable: Executable,
        mut image: Image,
    ) -> Result<Executable, Failure> {
        let path = &executable.path;
        if image.is_opaque && self.patched & protocol::SYSCALL != 0 {
            let why = "this machine has no seccomp, and the program has no table of its functions";
            return Err(Failure::Unsupported(format!(
                "intercept the system calls of {path}: {why}"
            )));
        }
        if let Some(name) = &image.linker {
            self.tree.show(name);
            let Ok((_, Node { source: Source::Machine(input), .. })) = self.tree.follow(name)
            else {
                return Err(Failure::Unsupported(format!(
                    "run {path}: its dynamic linker {name} is missing; install that, or link \
                     statically"
                )));
            };
            let linker = self.tree.open_input(&input)?;
            image.sites.extend(
                instructions::in_file(&linker, protocol::INTERPRETER_BIAS, self.patched).sites,
            );
            executable.linker = linker.display().to_string();
        }
        Ok(Executable { sites: image.sites, is_go: image.is_go, hooks: image.polls, ..executable })
    }
}
