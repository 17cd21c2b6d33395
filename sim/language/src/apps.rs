//! What a script may say of an application.

use super::ast::{Action, Operation, Request, Statement, Target};
use super::value::{Parameter, ValueType, parameter};

/// The parameters of `app`.
pub const PARAMETERS: [Parameter; 3] = [
    parameter("cmd", ValueType::Text, "the command, after any `NAME=VALUE` of its environment"),
    parameter("files", ValueType::Text, "the files that it reads, separated by commas"),
    parameter("restart", ValueType::Duration, "starts it again this long after it has exited"),
];

/// The variables of a command, beside those of hosts. The world replaces the last.
pub const VARIABLES: [&str; 3] = [ENDPOINTS, super::flags::OWN_NAME, CERTIFICATES];

/// The client URLs of the members, separated by commas.
pub const ENDPOINTS: &str = "${endpoints}";

/// The folder with `ca.pem`, `certificate.pem` and `key.pem`, in a run with TLS.
pub const CERTIFICATES: &str = "${certificates}";

/// A command's environment, and its program with the arguments.
pub type Words = (Vec<(String, String)>, Vec<String>);

/// Splits a command as a POSIX shell does, without any expansion. `None` if a quote is not closed,
/// or there is no program.
pub fn split(command: &str) -> Option<Words> {
    let assignment = |word: &String| {
        let (name, value) = word.split_once('=')?;
        let is_name = name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_');
        (is_name && !name.is_empty()).then(|| (name.to_owned(), value.to_owned()))
    };
    let mut words = shlex::split(command)?;
    let environment: Vec<_> = words.iter().map_while(assignment).collect();
    words.drain(..environment.len());
    (!words.is_empty()).then_some((environment, words))
}

/// The targets of a statement that must be members.
pub fn members_only(statement: &Statement) -> Vec<&Target> {
    match statement {
        Statement::Do(action) | Statement::At(_, action) => members_of(action),
        Statement::Operation(operation) => of_operation(operation),
        Statement::Let { target, .. } => vec![target],
        Statement::Restore(restore) => restore.targets.iter().collect(),
        Statement::DefragmentOffline { targets, .. } => targets.iter().collect(),
        _ => Vec::new(),
    }
}

/// The targets of an action that must be members.
pub fn members_of(action: &Action) -> Vec<&Target> {
    match action {
        Action::Start(start) | Action::Restart(start) if !start.flags.is_empty() => {
            start.targets.iter().collect()
        }
        Action::KillAt(targets, _) | Action::Disk(targets, _) | Action::Stall(targets, _) => {
            targets.iter().collect()
        }
        Action::CopyDisk(copy, of) => vec![copy, of],
        Action::Ask(operation) => of_operation(operation),
        _ => Vec::new(),
    }
}

fn of_operation(operation: &Operation) -> Vec<&Target> {
    let to = if let Request::MoveLeader { to } = &operation.request { Some(to) } else { None };
    operation.via.iter().chain(to).collect()
}
