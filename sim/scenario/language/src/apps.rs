//! The parameters and placeholders of the `app` statement, which declares a user's own program that
//! runs beside the cluster. A placeholder is a text such as `${endpoints}` that detsim replaces in
//! the command line. Error messages call it a variable, but it is not an environment variable.

use super::ast::{Action, Target};
use super::value::{Parameter, Settings, ValueType, parameter, switch};

/// The parameters of `app`.
pub const PARAMETERS: [Parameter; 12] = [
    parameter(
        "cmd",
        ValueType::Text,
        "the command line, which may begin with `NAME=VALUE` variables",
    ),
    parameter("files", ValueType::Text, "the files that the program reads, separated by commas"),
    parameter("restart", ValueType::Duration, "restarts the program this long after it exits"),
    switch(
        "service",
        "restarts the program if a fault makes its start fail, and allows any exit code after \
         SIGTERM",
    ),
    switch(
        "kubernetes",
        "runs the program as `kube-apiserver`, and gives all other applications a `KUBECONFIG`",
    ),
    parameter(
        "ignore",
        ValueType::Text,
        "with `kubernetes`: the kinds and fields that are not compared, as in `Job,Secret.data.token`",
    ),
    switch(
        "step",
        "the program is the kubectl of a user, who tries again if a fault makes it fail",
    ),
    switch("built-in", "the program is `kube-controller-manager`, and is not under test"),
    switch(
        "store",
        "sends all requests to the program instead of the members; it must serve etcd's API on \
         port 2379",
    ),
    parameter("cpus", ValueType::Count, "how many CPUs the program sees in a simulation"),
    parameter("on", ValueType::Text, "the member on whose host the program runs, as root"),
    parameter(
        "retry",
        ValueType::Duration,
        "with `on=`: restarts the program this long after a crash point or a power loss has ended \
         it",
    ),
];

/// The placeholders that a command can use, besides those of hosts such as `${n1.client}`. The
/// world replaces `CERTIFICATES`, because only it knows that directory.
pub const PLACEHOLDERS: [&str; 4] = [ENDPOINTS, ADDRESSES, super::flags::OWN_NAME, CERTIFICATES];

/// The client URLs of the members, separated by commas.
pub const ENDPOINTS: &str = "${endpoints}";

/// The members' client addresses without URL schemes: `host:port,host:port`.
pub const ADDRESSES: &str = "${addresses}";

/// The directory with `ca.pem`, `certificate.pem` and `key.pem`, in a run with TLS.
pub const CERTIFICATES: &str = "${certificates}";

/// Replaces each placeholder in a text with its value. `placeholders` has pairs such as
/// `("${name}", "a1")`, and later pairs also apply to the values that earlier ones inserted.
pub fn replace(text: &str, placeholders: &[(String, String)]) -> String {
    placeholders.iter().fold(text.to_owned(), |text, (name, value)| text.replace(name, value))
}

/// A command line, split into its parts.
#[derive(Debug)]
pub struct Command {
    /// The names and values of the environment variables that precede the program.
    pub environment: Vec<(String, String)>,
    /// The program, and then its arguments. It is never empty.
    pub words: Vec<String>,
}

/// Splits a command as a POSIX shell does, without any expansion. `None` if a quote is not closed,
/// or there is no program. Every leading word of the form `NAME=VALUE` sets an environment
/// variable. Unlike in a shell, that also holds if the name is quoted or begins with a digit.
pub fn split(command: &str) -> Option<Command> {
    let assignment = |word: &String| {
        let (name, value) = word.split_once('=')?;
        let is_name = name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
        (is_name && !name.is_empty()).then(|| (name.to_owned(), value.to_owned()))
    };
    let mut words = shlex::split(command)?;
    let environment: Vec<_> = words.iter().map_while(assignment).collect();
    words.drain(..environment.len());
    (!words.is_empty()).then_some(Command { environment, words })
}

/// In a scenario with an API server, whether an application is a controller under test, and none of
/// Kubernetes' own programs.
pub fn is_controller(settings: &Settings) -> bool {
    let command = settings.text("cmd").and_then(split);
    !["kubernetes", "built-in", "step"].iter().any(|switch| settings.has(switch))
        && command.is_some_and(|command| !command.words[0].ends_with("kubectl"))
}

/// The targets of an action that affects a whole host: its links, clocks or power, or a wipe of
/// its disk. An application that runs on a member's host cannot be such a target. The `disk`
/// statements are not listed, because they accept no application at all.
pub fn hosts_of(action: &Action) -> Vec<&Target> {
    match action {
        Action::Clock(targets, _) | Action::PowerLoss(targets) => targets.iter().collect(),
        Action::Start(start) | Action::Restart(start) if start.wipe => {
            start.targets.iter().collect()
        }
        Action::Partition(sides, _)
        | Action::HalfOpen(sides)
        | Action::Heal(Some(sides))
        | Action::Link(sides, _)
        | Action::Reset(sides) => sides.from.iter().chain(&sides.to).collect(),
        _ => Vec::new(),
    }
}
