//! Says why the step `runbook` has failed, and whether that is the scripts' fault.

use detsim_record::words::cut;
use detsim_record::{RunRecord, ScriptCommand};

use super::concern::Concern;
use super::steps::Subject;

/// The programs that need services which the sandbox lacks.
const UNAVAILABLE_PROGRAMS: [&str; 12] = [
    "aws", "curl", "nc", "wget", "az", "ctr", "docker", "gsutil", "kubeadm", "nerdctl", "podman",
    "pgrep",
];

/// What the scripts of a run did.
#[derive(Clone, Debug, Default)]
pub struct Scripts {
    /// The last command that restored a snapshot, or tried to.
    restore: Option<ScriptCommand>,
    /// The command at which a script has failed.
    failed: Option<ScriptCommand>,
    /// A script has exited with an error.
    has_failed: bool,
    /// The first sign that a script needs something that a real host has and the sandbox lacks.
    lack: Option<String>,
    /// Whether the restore bumped the revision. `None` if no member started from the restored data.
    is_bumped: Option<bool>,
}

fn program(command: &ScriptCommand) -> &str {
    command.line.split(' ').next().and_then(|path| path.rsplit('/').next()).unwrap_or_default()
}

/// Whether a line of a script's output suggests that the sandbox lacks a file or a program.
fn suggests_sandbox_limit(line: &str) -> bool {
    let line = line.to_lowercase();
    let has = |texts: &[&str]| texts.iter().any(|text| line.contains(text));
    let lacks_file = line.contains("no such file")
        && has(&["/etc", "/home", "/opt", "/root", "/usr", "cannot move", "cannot create"]);
    // A real host has more certificates than those that etcd's settings name.
    let lacks_certificate = has(&[".crt", ".key", ".pem"])
        && has(&["cannot read", "not readable", "not found", "not exist", "missing"]);
    lacks_file
        || lacks_certificate
        || has(&[
            "command not found",
            ": not found",
            "read-only file system",
            "in the sandbox",
            "invalid user",
        ])
}

impl Scripts {
    pub fn of(run: &RunRecord) -> Scripts {
        let history = &run.history;
        let commands = || history.apps.iter().flat_map(|app| &app.commands);
        let failed_app = history
            .own_exits()
            .filter(|exit| exit.code != 0)
            .find_map(|exit| history.app_on(exit.member));
        let restore = commands().rfind(|command| {
            program(command).contains("etcd")
                && command.line.contains(" snapshot ")
                && command.line.contains(" restore")
        });
        let last = failed_app
            .and_then(|app| app.commands.iter().rfind(|it| it.has_failed && !it.error.is_empty()));
        let logs = history.apps.iter().filter_map(|app| run.evidence.logs.get(app.host?.0));
        let printed = logs
            .flat_map(|log| &log.lines)
            .map(|line| &line.message)
            .find(|line| suggests_sandbox_limit(line));
        let is_unfinished = history
            .exits
            .iter()
            .any(|exit| exit.requested && history.app_on(exit.member).is_some());
        let is_stand_in = |command: &ScriptCommand| {
            ["kubectl", "crictl"].contains(&program(command))
                && (failed_app.is_some() || is_unfinished)
        };
        let unserved = commands().find(|command| {
            command.has_failed && UNAVAILABLE_PROGRAMS.contains(&program(command))
                || is_stand_in(command)
        });
        let refused = commands()
            .find(|command| command.has_failed && command.error.contains("in the sandbox"));
        let quote = |command: &ScriptCommand| format!("`{}`", command.line);
        let began = history
            .apps
            .iter()
            .filter_map(|app| history.facts().processes.starts(app.host?).next())
            .min();
        let restored = history
            .restored
            .iter()
            .rfind(|it| it.entered.iter().any(|(_, at)| began.is_some_and(|began| began < *at)));
        Scripts {
            failed: restore.filter(|it| it.has_failed).or(last).cloned(),
            restore: restore.cloned(),
            has_failed: failed_app.is_some(),
            lack: refused
                .map(quote)
                .or(printed.map(|line| format!("\"{}\"", cut(line, 200))))
                .or(unserved.map(quote)),
            is_bumped: restored.map(|restored| restored.bumped > 0),
        }
    }

    /// The command that failed and its error, as a sentence.
    pub fn failure(&self) -> Option<String> {
        self.failed
            .as_ref()
            .map(|command| format!("`{}` failed: \"{}\".", command.line, command.error))
    }

    /// Returns a concern if the failure may be the sandbox's or the options' fault, and not the
    /// scripts'. Its remedy says how to find out.
    pub fn excuse(&self, subject: &Subject<'_>) -> Option<Concern> {
        let runbook = subject.runbook;
        let lacks_snapshot = runbook.backup_script.is_none()
            && self.restore.as_ref().is_none_or(|it| it.error.contains("no such file"));
        // Tools differ in whether they begin the message with a capital letter.
        let has_stopped_itself = self.has_failed
            && self.failed.as_ref().is_none_or(|command| {
                command.line.contains(".sh")
                    || command.error.to_lowercase().contains("no such file")
            });
        let (why, action) = match (&self.restore, &self.lack, runbook.guessed_answer()) {
            (Some(restore), ..)
                if restore.has_failed
                    && !lacks_snapshot
                    && !restore.error.contains("not empty") =>
            {
                return None;
            }
            (_, Some(lack), _) => (
                format!("The script needs something that the sandbox lacks: {lack}."),
                "Try the script on a real host, or without that part.",
            ),
            (None, _, Some(answer)) => (
                format!(
                    "The script restored nothing after detsim answered its question with \
                     `{answer}`."
                ),
                "Give the script its arguments, and its answers with --answer.",
            ),
            _ if lacks_snapshot && (has_stopped_itself || self.restore.is_some()) => (
                format!(
                    "The script may not have found its snapshot, which is {}.",
                    runbook.snapshot()
                ),
                "Give the script its arguments, or name its snapshot with --backup-dir and \
                 --backup-name.",
            ),
            _ => return None,
        };
        Some(Concern::manual(why, action))
    }

    /// Says what to change in the scripts, if anything.
    pub fn concern(&self, subject: &Subject<'_>, has_passed: bool) -> Option<Concern> {
        let (why, title) = match &self.restore {
            _ if has_passed && (self.is_bumped != Some(false) || !subject.can_bump()) => {
                return None;
            }
            _ if has_passed => (
                "Without these flags, clients see the revision go back after a restore.",
                "Add --bump-revision and --mark-compacted to your restore.",
            ),
            Some(restore) if program(restore) == "etcdctl" && !subject.is_older_than(6, 0) => {
                ("From etcd 3.6 on, etcdctl cannot restore a snapshot.", "Restore with etcdutl.")
            }
            Some(restore) if subject.size() > 1 && !restore.line.contains("--initial-cluster") => (
                "Without these flags, each restored member becomes a cluster of its own.",
                "Restore with --name, --initial-cluster and --initial-advertise-peer-urls.",
            ),
            Some(restore)
                if !restore.has_failed && !self.has_failed && self.is_bumped.is_none() =>
            {
                (
                    "The script restores the snapshot, but no member starts from the result.",
                    "Restore into the data directory that etcd uses, and restart etcd.",
                )
            }
            _ => ("", "Fix the script."),
        };
        Some(Concern::manual(why, title))
    }
}
