//! Reads when systemd considers etcd started, and when it stops and restarts it.

use std::time::Duration;

use detsim_outcomes::advice::Advice;

use super::commands::Command;
use super::syntax::{Directive, Unit, boolean, timer};
use super::time_span::time_span;
use crate::formats::Reader;
use crate::formats::unread::WITHOUT_IT;
use crate::launcher::Process;
use crate::{LauncherKind, Member, Remedy, Restart, Topic};

/// Stands for a timeout that the unit disables. A scenario needs a finite one, and runs are far
/// shorter than a day.
const NO_TIMEOUT: Duration = Duration::from_secs(86_400);

/// A start includes an election, and a wait for the other members.
const START_MIN: Duration = Duration::from_secs(10);

/// The directives that matter only for whether systemd restarts a member.
const OF_RESTARTS: &str = "RemainAfterExit Restart RestartForceExitStatus RestartMaxDelaySec \
    RestartPreventExitStatus RestartSec RestartSteps SuccessExitStatus";

impl Reader<'_> {
    /// Reads the restart policy and the timeouts of a unit. `start` is its `ExecStart`.
    pub(super) fn supervise(
        &mut self,
        unit: &Unit,
        start: &Directive,
        command: &Command,
        member: &mut Member,
    ) {
        let timeout = |keys| unit.last(keys, timer).map(|(span, _)| span.unwrap_or(NO_TIMEOUT));
        let policy = unit.last("Restart", |name| {
            if name == "no" { Some(None) } else { Restart::named(name).map(Some) }
        });
        let kind = unit
            .choice("Type", &["simple", "exec", "idle", "notify", "forking", "oneshot", "dbus"]);
        let launcher = &mut member.launcher;
        launcher.kind = LauncherKind::Systemd;
        launcher.exec_start = Some(start.place());
        launcher.is_simple = kind.is_none_or(|(kind, _)| kind != "notify");
        launcher.start_timeout = timeout("TimeoutStartSec TimeoutSec");
        launcher.stop_timeout = timeout("TimeoutStopSec TimeoutSec");
        launcher.restart_delay = unit.last("RestartSec", time_span).map(|(delay, _)| delay);
        launcher.restart = policy.and_then(|(restart, _)| restart);
        launcher.enable_restart = Some(match policy {
            Some((_, directive)) => {
                directive.place().replace(Topic::Restarts, &directive.value, "on-failure")
            }
            None => start.place().insert(
                Topic::Restarts,
                "ExecStart",
                "Restart=on-failure\nRestartSec=5",
            ),
        });
        // The limit has moved to `[Unit]`, and only its old names still work in `[Service]`.
        for directive in &unit.directives {
            match (&*directive.section, &*directive.key) {
                ("Unit" | "Service", "StartLimitBurst") => {
                    launcher.start_limit =
                        directive.parse(|it| it.parse().ok()).or(launcher.start_limit);
                }
                ("Unit" | "Service", "StartLimitInterval") | ("Unit", "StartLimitIntervalSec") => {
                    launcher.start_limit_interval =
                        directive.parse(time_span).or(launcher.start_limit_interval);
                }
                _ => {}
            }
        }
        unit.last("RemainAfterExit", |value| boolean(value).filter(|is_on| !is_on));
        unit.choice("KillSignal", &["SIGTERM", "SIGINT"]);
        unit.choice("KillMode", &["control-group", "mixed"]);
        if launcher.process == Process::Main {
            unit.choice("KillMode", &["process"]);
        }
        let rest = unit.leftovers().filter(|it| {
            it.section == "Service" && OF_RESTARTS.split(' ').any(|key| key == it.key)
        });
        self.note_directives(rest, Topic::Restarts, WITHOUT_IT);
        self.check_timers(unit);
        self.check_process(unit, start, kind, member);
        if !member.launcher.is_simple
            && member.launcher.start_timeout.is_some_and(|it| it < START_MIN)
        {
            let what = "The first start may take longer than TimeoutStartSec allows.";
            self.guess(&start.place(), Topic::FirstStart, what, "Allow at least 10 s.");
        }
        let restart = member.launcher.restart;
        if command.prefixes.contains('-') && restart.is_some_and(|it| it != Restart::Always) {
            let what = "how the prefix `-` changes restarts";
            self.not_understood(&start.place(), Topic::Restarts, what, "", WITHOUT_IT);
        }
    }

    /// Reports the timers with which systemd kills a healthy etcd.
    fn check_timers(&mut self, unit: &Unit) {
        for (key, what, right) in [
            ("WatchdogSec", "etcd sends no keep-alive to the watchdog, so systemd aborts it.", "0"),
            (
                "RuntimeMaxSec",
                "RuntimeMaxSec makes systemd stop every member after this time.",
                "infinity",
            ),
        ] {
            if let Some((Some(_), directive)) = unit.last(key, timer) {
                self.reject_value(directive, what, right);
            }
        }
    }

    /// Checks that systemd sees etcd start and end, although another process may stand between them.
    fn check_process(
        &mut self,
        unit: &Unit,
        start: &Directive,
        kind: Option<(&str, &Directive)>,
        member: &Member,
    ) {
        let launcher = &member.launcher;
        let hears_all =
            matches!(unit.choice("NotifyAccess", &["main", "exec", "all"]), Some(("all", _)));
        let needs_signal = matches!(launcher.restart, Some(Restart::OnAbort | Restart::OnAbnormal));
        let (topic, what) = match (launcher.process, kind) {
            (Process::Detached, Some(("forking", _))) => {
                (Topic::Restarts, "whether systemd notices that etcd ends")
            }
            (Process::Detached, _) => {
                (Topic::Everything, "what systemd does when this command ends before etcd")
            }
            (_, Some(("forking" | "oneshot" | "dbus", directive))) => {
                let what = "etcd stays in the foreground, so with this Type systemd never considers it started.";
                let right = if launcher.process == Process::Main { "notify" } else { "simple" };
                return self.reject_value(directive, what, right);
            }
            (Process::Child, Some(("notify", _))) if !hears_all || member.container.is_some() => (
                Topic::Everything,
                "how `Type=notify` hears from an etcd that is not the unit's main process",
            ),
            (Process::Child, _) if needs_signal => {
                (Topic::Restarts, "whether systemd sees the signal that ends etcd")
            }
            _ if launcher.keeps_name => {
                (Topic::Starts, "how this container is created again while its name is in use")
            }
            _ => return,
        };
        let how = "Make etcd the unit's main process with `exec`, or run its container with `--rm` and without `-d`.";
        self.not_understood(&start.place(), topic, what, "", how);
    }

    fn reject_value(&mut self, directive: &Directive, what: &str, right: &str) {
        let place = directive.place();
        let edit = place.replace(Topic::FirstStart, &directive.value, right);
        self.reject(&place, what, Remedy::new(Advice::set(&directive.key, right), [edit]));
    }
}
