//! Describes a member's launcher: the program that starts, restarts and probes it.

use std::time::Duration;

use detsim_language::value::{quoted, show_duration};
use detsim_record::is_linearizable_health_check;

use crate::{Edit, Place, Setting};

/// The kubelet's first delay before it restarts a container that keeps failing. Source: "Pod
/// Lifecycle" in the documentation of Kubernetes.
const KUBELET_BACK_OFF: Duration = Duration::from_secs(10);

/// The directory of a host's static pods.
pub const MANIFESTS: &str = "/etc/kubernetes/manifests";

/// The kinds of launcher.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LauncherKind {
    /// The files do not name a launcher.
    #[default]
    Unknown,
    /// A systemd unit.
    Systemd,
    /// The kubelet, from a manifest on its host.
    StaticPod,
    /// The kubelet, for a StatefulSet or another object of the API.
    Pod,
    /// Docker or Podman, with or without Compose.
    Container,
    /// k3s or RKE2, which write etcd's configuration file at each start.
    Rancher,
}

/// What happens to the members when their launcher gets new files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Update {
    /// The operator restarts each.
    #[default]
    Manual,
    /// A StatefulSet restarts each after the previous one is ready.
    WhenReady,
    /// A StatefulSet restarts them without waiting for etcd, because no readiness probe asks it.
    Hasty,
}

/// After which exits a launcher starts a member again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restart {
    /// Only after a fatal signal.
    OnAbort,
    /// Also after a timeout.
    OnAbnormal,
    /// Also after an exit that reports an error.
    OnFailure,
    /// Only after an exit that reports no error.
    OnSuccess,
    /// After every exit.
    Always,
}

impl Restart {
    const NAMES: [(Restart, &str); 5] = [
        (Restart::OnAbort, "on-abort"),
        (Restart::OnAbnormal, "on-abnormal"),
        (Restart::OnFailure, "on-failure"),
        (Restart::OnSuccess, "on-success"),
        (Restart::Always, "always"),
    ];

    /// The policy's name in systemd and in a scenario.
    pub fn name(self) -> &'static str {
        Restart::NAMES[self as usize].1
    }

    pub(crate) fn named(name: &str) -> Option<Restart> {
        Restart::NAMES.iter().find(|(_, known)| *known == name).map(|(policy, _)| *policy)
    }
}

/// How etcd relates to the process that its launcher watches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Process {
    /// It is that process.
    #[default]
    Main,
    /// That process waits for etcd, and then exits with its code.
    Child,
    /// That process may end before etcd, or with a code of its own.
    Detached,
}

/// One of the user's files that is on a member's host.
#[derive(Clone, Debug)]
pub(crate) struct HostFile {
    /// The path of the copy that was read.
    pub local: String,
    /// The path on the host.
    pub on_host: String,
}

/// What a unit tests about a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Test {
    Exists,
    IsDirectory,
    IsFile,
}

/// What a launcher does with a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Touch {
    /// It does not start the member unless the test holds.
    Requires(Test),
    Removes,
    Creates,
}

/// A path that a hook or a condition names.
#[derive(Clone, Debug)]
pub struct Touched {
    pub place: Place,
    pub how: Touch,
    pub path: String,
}

/// How a test for the data can be written into a unit.
#[derive(Clone, Debug)]
pub struct Guard {
    /// The unit's `ExecStart`.
    pub before: Place,
    /// The prefixes that the test needs, such as `+`.
    pub prefixes: String,
    /// The data directory as the unit writes it.
    pub expression: Option<String>,
}

/// How a member is launched.
#[derive(Clone, Debug, Default)]
pub struct Launcher {
    /// The program that launches the member.
    pub kind: LauncherKind,
    /// How the members get new files.
    pub update: Update,
    /// The restart policy, or `None` for no restarts.
    pub restart: Option<Restart>,
    /// The delay between an exit and the restart, if a systemd unit sets one.
    pub restart_delay: Option<Duration>,
    /// How long the unit sleeps before each start.
    pub start_delay: Duration,
    /// The edit that turns restarts on, if one can be derived.
    pub enable_restart: Option<Edit>,
    /// The liveness and startup probes of the member's container.
    pub probes: Vec<Probe>,
    /// The place of the unit's `ExecStart`.
    pub exec_start: Option<Place>,
    /// How long systemd lets a start take, if the unit says so.
    pub start_timeout: Option<Duration>,
    /// How long the launcher lets a stop take, if the files say so.
    pub(crate) stop_timeout: Option<Duration>,
    /// Whether the unit lacks `Type=notify`, so that systemd does not wait for etcd to become
    /// ready.
    pub is_simple: bool,
    /// How many starts systemd allows within `start_limit_interval`, if the unit says so.
    pub(crate) start_limit: Option<u32>,
    pub(crate) start_limit_interval: Option<Duration>,
    pub(crate) environment_files: Vec<HostFile>,
    /// The unit or the static pod's manifest, followed by its drop-ins and environment files.
    pub(crate) originals: Vec<HostFile>,
    /// Whether `originals` have parts in which detsim cannot tell secrets from other text.
    pub(crate) may_hide_secrets: bool,
    /// The word by which the command names etcd.
    pub(crate) program: String,
    pub(crate) process: Process,
    /// Whether a script changes the working directory.
    pub(crate) changes_dir: bool,
    /// Whether a container keeps its name after it exits, so that it cannot be created again.
    pub(crate) keeps_name: bool,
    /// The place that makes a unit run etcd as a user other than root.
    pub(crate) user: Option<Place>,
    pub(crate) guard: Option<Guard>,
    /// The `ETCDCTL_` variables in the environment, except for credentials.
    pub(crate) tool_variables: Vec<Setting>,
}

/// A probe of the kubelet, as an HTTP request.
#[derive(Clone, Debug)]
pub struct Probe {
    /// The place in the manifest at which the probe is defined.
    pub place: Place,
    /// The HTTP path that the probe requests.
    pub path: String,
    /// Whether the probe runs `etcdctl endpoint health`, which is simulated as a request for
    /// `/health`.
    pub is_command: bool,
    /// Whether this is a startup probe, which stops after its first success.
    pub is_startup: bool,
    /// The time between two requests.
    pub period: Duration,
    /// How many failures in a row restart the member.
    pub failures: u32,
    /// Whether the manifest sets `failureThreshold` explicitly.
    pub has_threshold: bool,
    /// The time from the member's start to the first request.
    pub delay: Duration,
    /// How long the kubelet waits for a response.
    pub(crate) timeout: Duration,
    /// Whether the request goes to a port of `listen-metrics-urls`, instead of the client port.
    pub(crate) is_on_metrics_port: bool,
}

impl Probe {
    /// The longest time for which a member can be unhealthy without being restarted.
    ///
    /// The member may fail just after a request, so a period passes until the next one, and the
    /// last request takes a timeout to fail. Failing requests begin a period apart, or a timeout
    /// apart if that is longer, because they do not overlap.
    pub fn tolerance(&self) -> Duration {
        self.period.max(self.timeout) * self.failures + self.period.min(self.timeout)
    }

    /// Whether the probe fails while the cluster has no quorum.
    pub fn needs_quorum(&self) -> bool {
        is_linearizable_health_check(&self.path)
    }

    fn statement(&self, host: &str) -> String {
        let [delay, period, timeout] = [self.delay, self.period, self.timeout].map(show_duration);
        let startup = if self.is_startup { " startup" } else { "" };
        let port = if self.is_on_metrics_port { " metrics-port" } else { "" };
        let path = quoted(&self.path);
        let failures = self.failures;
        format!(
            "http-probe {host} path={path}{startup}{port} delay={delay} period={period} \
             timeout={timeout} failures={failures}"
        )
    }
}

impl Launcher {
    /// Names the launcher, to complete the phrase "started by".
    pub fn description(&self) -> &'static str {
        match self.kind {
            LauncherKind::Unknown => "something that the files do not name",
            LauncherKind::Systemd => "systemd",
            LauncherKind::StaticPod => "the kubelet, as a static pod",
            LauncherKind::Pod => "Kubernetes",
            LauncherKind::Container => "a container engine",
            LauncherKind::Rancher => "k3s or RKE2",
        }
    }

    /// How long the launcher may wait before it restarts a member that has just failed twice.
    pub fn next_restart(&self) -> Duration {
        match self.kind {
            LauncherKind::StaticPod | LauncherKind::Pod => KUBELET_BACK_OFF,
            _ => self.restart_delay.unwrap_or(Duration::ZERO),
        }
    }

    /// The scenario statements that supervise the member on `host`. If `files` is not empty, the
    /// supervisor starts the member from those files. systemd stands in for k3s, for RKE2 and for
    /// an unknown launcher.
    pub fn statements(&self, host: &str, files: &[String]) -> Vec<String> {
        let by = match self.kind {
            LauncherKind::StaticPod | LauncherKind::Pod => "kubelet",
            LauncherKind::Container => "docker",
            _ => "systemd",
        };
        let restart = self.restart.map_or("no", Restart::name);
        let mut line = format!("supervise {host} by={by} restart={restart}");
        for (name, time) in [
            ("delay", self.restart_delay),
            ("start-timeout", self.start_timeout),
            ("stop-timeout", self.stop_timeout),
            ("start-limit-interval", self.start_limit_interval),
        ] {
            line.extend(time.map(|time| format!(" {name}={}", show_duration(time))));
        }
        line.extend(self.start_limit.map(|count| format!(" start-limit={count}")));
        if self.is_simple {
            line += " simple";
        }
        if !files.is_empty() {
            line += &format!(" files={}", quoted(&files.join(",")));
        }
        [line].into_iter().chain(self.probes.iter().map(|probe| probe.statement(host))).collect()
    }
}
