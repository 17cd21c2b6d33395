//! Reads a unit with systemd's own code. `systemd-analyze verify` parses it with its drop-ins, and
//! `start.c` calls systemd's functions for environment files and `$`. No service manager runs.

mod dump;

use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use self::dump::Dump;
use crate::reading::{ETCD, Holder, Mount, Oracle, Reading, Variables, answer, clean, command};

pub const CONSTRUCTS: &str = include_str!("constructs.txt");

/// The programs that generated units put before etcd. They are really run, with a stand-in for it.
const WRAPPERS: [&str; 4] = ["/bin/sh", "/bin/bash", "/usr/bin/env", "/usr/bin/nice"];

/// The directories that a reboot may empty. Source: file-hierarchy(7).
const VOLATILE: [&str; 3] = ["/run", "/tmp", "/dev/shm"];

pub struct Systemd {
    /// The directory that holds the program `start`.
    built: TempDir,
}

impl Systemd {
    /// Compiles `start.c` with the library that `systemd-analyze` uses.
    pub fn new() -> Systemd {
        let ask = |command: &mut Command| answer(command).unwrap_or_else(|why| panic!("{why}"));
        let version = ask(command("systemd-analyze").arg("--version"));
        let version = version.split_whitespace().nth(1).expect("the version follows the name");
        let libraries = ask(command("sh").args(["-c", "ldd \"$(command -v systemd-analyze)\""]));
        let library = (libraries.split_whitespace().map(Path::new))
            .find(|path| path.to_string_lossy().contains("/libsystemd-shared"))
            .expect("systemd-analyze uses libsystemd-shared");
        let directory = library.parent().expect("the library is in a directory");
        let built = tempfile::tempdir().expect("there is a temporary directory");
        std::fs::write(built.path().join("start.c"), include_str!("start.c")).expect("it is ours");
        ask(command("cc")
            .current_dir(&built)
            .args(["-o", "start", "start.c", &format!("-DSYSTEMD_VERSION={version}")])
            .arg(library)
            .arg(format!("-Wl,-rpath,{}", directory.display())));
        Systemd { built }
    }

    /// The words and the environment with which systemd would run a command of this unit.
    fn prepare(
        &self,
        root: &Path,
        dump: &Dump,
        words: &[String],
        expands: bool,
    ) -> Result<(Vec<String>, Variables), String> {
        let mut start = command(self.built.path().join("start"));
        // Read, not run: `build_environment` in systemd's `src/core/execute.c`.
        for (key, name, base) in [
            ("StateDirectory", "STATE_DIRECTORY", "/var/lib"),
            ("RuntimeDirectory", "RUNTIME_DIRECTORY", "/run"),
        ] {
            let paths = Vec::from_iter(dump.all(key).map(|path| format!("{base}/{path}")));
            if !paths.is_empty() {
                start.args(["set", &format!("{name}={}", paths.join(":"))]);
            }
        }
        start.args(dump.all("Environment").flat_map(|variable| ["set", variable]));
        for file in dump.all("EnvironmentFile") {
            start.arg(if file.starts_with('-') { "optional" } else { "file" });
            start.arg(root.join(file.trim_start_matches(['-', '/'])));
        }
        start.args(dump.all("UnsetEnvironment").flat_map(|name| ["unset", name]));
        printed_process(start.arg(if expands { "expand" } else { "keep" }).args(words))
    }

    /// Runs a wrapper, and returns what it would have given to etcd.
    fn unwrap(
        &self,
        words: &[String],
        variables: &Variables,
    ) -> Result<(Vec<String>, Variables), String> {
        let stand_in = self.built.path().join("start").display().to_string();
        let mut wrapper = command(&words[0]);
        for word in &words[1..] {
            if word == ETCD {
                wrapper.args([&stand_in, "record"]);
            } else {
                wrapper.arg(word.replace(ETCD, &format!("{stand_in} record")));
            }
        }
        printed_process(wrapper.current_dir(&self.built).envs(variables))
    }

    /// Whether the unit fails to start unless the data directory has its `member`.
    fn is_guarded(&self, root: &Path, dump: &Dump, member: &Reading) -> Result<bool, String> {
        let inside = member.data_dir.as_ref().expect("an oracle knows it").join("member");
        let mut tests = 0;
        for words in dump.commands("ExecStartPre") {
            let (words, _) = self.prepare(root, dump, &words, true)?;
            match &Vec::from_iter(words.iter().map(String::as_str))[..] {
                [program, ..] if !program.ends_with("test") => {}
                [_, "-d" | "-e", path] => {
                    tests += usize::from(clean(&dump.working_dir().join(path)) == inside);
                }
                _ => return Err(format!("ExecStartPre fails: {words:?}")),
            }
        }
        let ignored = dump.written("ExecStartPre").into_iter();
        let ignored = ignored.filter(|line| line.starts_with('-') && line.contains("test "));
        // The manager checks conditions itself, outside the mounts of the service.
        let outside = match &member.holder {
            Some(Holder::Host(path)) => path.join("member"),
            _ => inside,
        };
        let mut conditions =
            ["ConditionPathExists", "ConditionPathIsDirectory", "AssertPathExists"]
                .into_iter()
                .flat_map(|key| dump.all(key))
                .map(|condition| Path::new(condition.trim_end_matches(" untested")));
        Ok(tests > ignored.count() || conditions.any(|path| path == outside))
    }
}

impl Oracle for Systemd {
    fn read(&self, root: &Path, given: &Path) -> Result<Vec<Reading>, String> {
        let dump = Dump::of(root, given)?;
        let [words] = &dump.commands("ExecStart")[..] else {
            return Err("the unit does not have one command".into());
        };
        let line = dump.written("ExecStart").pop().unwrap_or_default();
        let path = line.trim_start_matches(['@', '-', ':', '+', '!']);
        let prefixes = &line[..line.len() - path.len()];
        // With `@`, the first word is only the name that the program is told.
        let program =
            if prefixes.contains('@') { path.split(' ').next() } else { Some(&*words[0]) };
        let (words, variables) = self.prepare(root, &dump, words, !prefixes.contains(':'))?;
        let (words, variables) = match program.unwrap_or_default() {
            "etcd" | ETCD => (words, variables),
            wrapper if WRAPPERS.contains(&wrapper) => self.unwrap(&words, &variables)?,
            other => return Err(format!("the host has no program {other:?}")),
        };
        let restart = dump.all("Restart").next().expect("every service has a policy");
        let (working_dir, mounts) = (dump.working_dir(), mounts(&dump));
        let mut member =
            Reading::of_process(&words[1..], variables, working_dir, &mounts, restart)?;
        if let (Some(Holder::Nothing), Some(path)) = (&member.holder, &member.data_dir) {
            member.is_persistent = !VOLATILE.iter().any(|volatile| path.starts_with(volatile));
        }
        member.is_guarded = self.is_guarded(root, &dump, &member)?;
        Ok(vec![member])
    }
}

/// Read, not run: what the settings in systemd.exec(5) mount.
fn mounts(dump: &Dump) -> Vec<Mount> {
    let mount = |target: &str, holder| Mount { target: target.into(), holder, is_read_only: false };
    let binds = dump.all("BindPaths").map(|bind| {
        let parts = Vec::from_iter(bind.trim_start_matches('-').split(':'));
        let is_moved = parts[0] != parts[1];
        mount(parts[1], if is_moved { Holder::Host(parts[0].into()) } else { Holder::Nothing })
    });
    let in_memory = dump.all("TemporaryFileSystem").map(|setting| {
        mount(setting.split_once(':').map_or(setting, |(target, _)| target), Holder::Memory)
    });
    // A state directory is mounted from the host, even over a temporary file system.
    let state =
        dump.all("StateDirectory").map(|it| mount(&format!("/var/lib/{it}"), Holder::Nothing));
    binds.chain(state).chain(in_memory).collect()
}

/// Runs `start`, perhaps behind a wrapper, and parses the words and variables that it prints.
fn printed_process(command: &mut Command) -> Result<(Vec<String>, Variables), String> {
    let printed = answer(command)?;
    let marked = |mark| printed.split('\0').filter_map(move |item| item.strip_prefix(mark));
    let variables = marked('E').filter_map(|variable| variable.split_once('='));
    Ok((
        marked('A').map(str::to_owned).collect(),
        variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
    ))
}
