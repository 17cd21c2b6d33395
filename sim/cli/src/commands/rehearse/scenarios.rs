//! Writes the scenario of each step.

use std::time::Duration;

use detsim::language::value::{quoted_if_needed, show_duration};
use detsim_deployment::Deployment;

use super::file::Integrity;
use super::steps::{Step, Subject, checks_at_start};

/// Appends formatted lines to a [`Writer`].
macro_rules! lines {
    ($writer:ident: $($line:literal),+ $(,)?) => {
        $writer.lines.extend([$(std::fmt::format(format_args!($line))),+])
    };
}

/// In `repeat`, the member whose turn it is.
const EACH: &str = "n${round}";
/// What all keys of a rehearsal begin with.
const KEYS: &str = "/detsim-rehearsal";

impl Subject<'_> {
    /// The scenario of a step.
    pub fn scenario(&self, step: Step, deployment: &Deployment) -> String {
        let mut writer = Writer::new(self, step, deployment);
        writer.describe();
        if step != Step::Backup {
            writer.begin();
        }
        match step {
            Step::FirstStart => writer.end(),
            Step::RollingRestart => writer.rolling_restart(),
            Step::FullRestart => writer.restart_together("stop"),
            Step::PowerLoss => writer.restart_together("power-loss"),
            Step::LeaderLoss => writer.leader_loss(),
            Step::DiskLoss => writer.disk_loss(),
            Step::Replacement => writer.replacement(),
            Step::SecondCluster => writer.second_cluster(),
            Step::Quota => writer.quota(),
            Step::Expiry => writer.expiry(),
            Step::Restore => writer.restore(),
            Step::Backup => writer.backup(),
            Step::Runbook => writer.runbook(),
            Step::Upgrade => writer.upgrade(),
            Step::Downgrade => writer.downgrade(),
        }
        writer.lines.join("\n") + "\n"
    }
}

/// The names of the members with these numbers; `None` if there are none.
fn names(numbers: impl IntoIterator<Item = usize>) -> Option<String> {
    let names = Vec::from_iter(numbers.into_iter().map(|number| format!("n{number}")));
    (!names.is_empty()).then(|| names.join(" "))
}

struct Writer<'a> {
    subject: &'a Subject<'a>,
    step: Step,
    deployment: &'a Deployment,
    /// The number of members.
    size: usize,
    /// The longest election timeout.
    election: Duration,
    /// How long a member may take until it serves.
    patience: Duration,
    lines: Vec<String>,
}

impl<'a> Writer<'a> {
    fn new(subject: &'a Subject<'a>, step: Step, deployment: &'a Deployment) -> Writer<'a> {
        let members = &deployment.members;
        let size = members.len();
        let timeouts =
            members.iter().filter_map(|member| member.get("election-timeout")?.parse::<u32>().ok());
        let election =
            Duration::from_millis(timeouts.max().unwrap_or(0).clamp(1_000, 50_000).into());
        // Members that start together wait for each other's hash until their request timeout.
        let waits = if members.iter().any(checks_at_start) { size as u32 - 1 } else { 0 };
        let patience = election * (10 + 2 * waits) + Duration::from_secs(5) * (3 + waits);
        Writer { subject, step, deployment, size, election, patience, lines: Vec::new() }
    }

    /// The header comment: what is done, and how the cluster differs from the user's.
    fn describe(&mut self) {
        let mut changes = self.deployment.changes.clone();
        changes.extend(self.subject.change(Step::FirstStart));
        changes.extend(self.subject.change(self.step));
        changes.dedup();
        self.lines.push(format!("# {}", self.step.story()));
        for change in changes {
            self.lines.push(format!("# Changed: {}", change.replace(['\n', '\r'], " ")));
        }
    }

    /// Creates the cluster, and starts its clients.
    fn begin(&mut self) {
        let patience = show_duration(self.patience);
        // A script is judged by what becomes of the cluster, so it may use TLS.
        let scripts = if self.step == Step::Runbook { ",undecoded-calls" } else { "" };
        lines!(self:
            "option exact-flags all-endpoints accept=unfixed{scripts} recovery={patience} linger=1s");
        self.lines.extend(self.deployment.configuration());
        self.lines.extend(self.subject.disk.clone());
        self.lines.extend(self.deployment.first_start(self.patience));
        let manner = "whole=0% invalid=0%";
        lines!(self:
            "workload register clients=6 rate=60/s",
            "workload set clients=3 rate=15/s prefix={KEYS}/",
            "workload watch writers=1 watchers=3 rate=5/s prefix={KEYS}/watched/ {manner}",
            "warm-up 500ms",
            "wait 500ms",
        );
    }

    fn end(&mut self) {
        lines!(self: "converge", "check all");
    }

    fn expect_soon(&mut self, what: &str) {
        self.lines.push(format!("expect {what} within={}", show_duration(self.patience)));
    }

    fn wait_for_elections(&mut self) {
        let time = show_duration(self.election * 3 + Duration::from_secs(1));
        lines!(self: "wait {time}");
    }

    fn for_each_member(&mut self, line: &str) {
        let size = self.size;
        lines!(self: "repeat {size}", "{line}", "end");
    }

    /// Restarts the members one by one, with the server of this number if one is given.
    fn restart_each(&mut self, server: Option<u8>) {
        let size = self.size;
        lines!(self: "repeat {size}", "stop {EACH}");
        if let Some(server) = server {
            lines!(self: "flags {EACH} server={server}");
        }
        lines!(self: "start {EACH}");
        self.expect_soon(&format!("{EACH} ready"));
        lines!(self: "wait 1s", "end");
    }

    fn rolling_restart(&mut self) {
        self.restart_each(None);
        self.end();
    }

    fn restart_together(&mut self, fault: &str) {
        let members = &self.deployment.members;
        let (emptied, kept): (Vec<usize>, Vec<usize>) =
            (1..=self.size).partition(|number| self.step.loss_of(&members[number - 1]).is_some());
        lines!(self: "{fault} all", "wait 2s");
        self.lines.extend(names(kept).map(|kept| format!("start {kept}")));
        self.lines.extend(names(emptied).map(|emptied| format!("start {emptied} wipe")));
        self.end();
    }

    fn leader_loss(&mut self) {
        lines!(self: "let old = leader", "power-loss old");
        self.wait_for_elections();
        lines!(self: "start old");
        self.end();
    }

    fn disk_loss(&mut self) {
        lines!(self: "kill n1");
        self.wait_for_elections();
        lines!(self: "start n1 wipe");
        self.wait_for_elections();
        let others = names(2..=self.size).unwrap_or_else(|| "n1".to_owned());
        lines!(self:
            "# It may refuse to run. The others must go on.",
            "allow finding process",
            "expect {others} running",
            "check all",
        );
    }

    fn replacement(&mut self) {
        let others = names(2..=self.size).expect("a single member is not replaced");
        lines!(self:
            "# etcd changes the membership only after all members have been connected for five \
             seconds.",
            "wait 5s",
            "kill n1",
        );
        self.expect_soon(&format!("leader in {others}"));
        lines!(self:
            "wait 1s",
            "member-remove n1 via=leader",
            "wait 1s",
            "member-add n1 via=leader",
            "wait 1s",
            "start n1 wipe",
        );
        self.expect_soon("all ready");
        lines!(self: "wait 1s", "expect same-cluster all");
        self.end();
    }

    fn second_cluster(&mut self) {
        let quorum = self.size / 2 + 1;
        lines!(self: "kill all");
        self.lines.extend(names(1..=quorum).map(|majority| format!("start {majority} wipe")));
        self.wait_for_elections();
        self.lines.extend(names(quorum + 1..=self.size).map(|rest| format!("start {rest}")));
        self.wait_for_elections();
        lines!(self:
            "# They may refuse to run, but must not pass an empty cluster off as the old one.",
            "allow finding process",
            "check all",
        );
    }

    fn quota(&mut self) {
        lines!(self:
            "repeat 44",
            "put {KEYS}/large v size=64KB; expect any",
            "wait 25ms",
            "end",
            r#"put {KEYS}/small v; expect error "database space exceeded""#,
            "wait 2s",
            "get {KEYS}/small",
            "compact physical",
            "wait 500ms",
        );
        self.for_each_member(&format!("defragment via={EACH}"));
        lines!(self: "alarm-disarm", "wait 500ms", "put {KEYS}/small v");
        self.end();
    }

    fn expiry(&mut self) {
        lines!(self: "expire all", "wait 1s", "put {KEYS}/expired v", "kill n1", "start n1");
        self.wait_for_elections();
        let first = &self.deployment.members[0];
        if self.size > 1 && first.has_tls("peer") && !first.is_on("peer-auto-tls") {
            lines!(self: "expect no-leader in n1 within=0s");
        }
        lines!(self: "renew all");
        self.end();
    }

    fn restore(&mut self) {
        lines!(self: "get {KEYS}/saved via=n1", "save nightly via=n1", "wait 2s", "kill all");
        let restore = "restore all wipe from=nightly token=restored";
        if self.subject.can_bump() {
            lines!(self: "{restore} bump-revision=1000000000 mark-compacted");
        } else {
            lines!(self: "{restore}", "allow finding restores");
        }
        lines!(self: "start all");
        self.expect_soon("all ready");
        self.end();
    }

    fn backup(&mut self) {
        let backup = self.subject.backup.expect("the step is skipped without one");
        let patience = show_duration(self.patience);
        lines!(self:
            "option exact-flags accept=unfixed recovery={patience} linger=1s client-timeout=1m");
        self.lines.extend(self.deployment.configuration());
        self.lines.push(self.subject.backup_disk.clone());
        let file = quoted_if_needed(&backup.path.to_string_lossy());
        let skip = if backup.integrity == Integrity::Unhashed { " skip-hash-check" } else { "" };
        lines!(self:
            "backup yours file={file}",
            "restore all from=yours token=restored{skip}",
            "start all",
            "expect all ready within=30m",
        );
        if !self.subject.can_log_in() {
            return;
        }
        self.for_each_member(&format!(
            r#"get "\0" to="\0" count-only rev={} via={EACH}; expect count={}"#,
            backup.content.revision, backup.content.live_keys
        ));
        if !backup.held.alarms.is_empty() {
            lines!(self: "alarm-disarm");
        }
        lines!(self:
            "put {KEYS}/restored v",
            "workload set clients=6 rate=40/s prefix={KEYS}/set/",
            "warm-up 500ms",
            "wait 1s",
        );
        self.end();
    }

    fn runbook(&mut self) {
        let runbook = self.subject.runbook;
        self.lines.extend(runbook.apps(self.deployment));
        lines!(self: "put {KEYS}/saved v");
        if runbook.backup_script.is_some() {
            let folder = quoted_if_needed(&runbook.backup_dir);
            lines!(self:
                "start make-backup-dir",
                "expect make-backup-dir exits code=0",
                "start backup-n1",
                "expect backup-n1 exits code=0 within=10m",
                "settle",
                // The second backup meets the first, which has reached the disk by then.
                "wait 40s",
                "start backup-again-n1",
                "expect backup-again-n1 exits code=0 within=10m",
                "copy {folder} from=n1 to all",
            );
        } else {
            let file = quoted_if_needed(&format!("{}/snapshot.db", runbook.backup_dir));
            lines!(self: "settle", "save nightly via=n1", "copy {file} snapshot=nightly to all");
        }
        let restores = Vec::from_iter((1..=self.size).map(|number| format!("restore-n{number}")));
        let restores = restores.join(" ");
        lines!(self:
            "converge",
            "delete {KEYS}/saved",
            "stop all",
            "start {restores}",
            "expect {restores} exits code=0 within=10m",
        );
        self.expect_soon("all ready");
        // A member goes on serving even if the script has removed its files.
        lines!(self: "kill all", "start all");
        self.expect_soon("all ready");
        self.for_each_member(&format!("get {KEYS}/saved via={EACH}; expect value=v"));
        lines!(self: "expect same-cluster all", "converge", "expect same-data all", "check all");
    }

    fn upgrade(&mut self) {
        self.restart_each(Some(2));
        lines!(self: "# The leader raises the cluster's version within four seconds.", "wait 5s");
        self.end();
    }

    fn downgrade(&mut self) {
        self.restart_each(Some(2));
        lines!(self: "wait 5s");
        if let Some((old, _)) = self.subject.minors().filter(|(old, new)| old != new) {
            lines!(self: "downgrade enable 3.{old}");
            self.expect_soon(r#"all log="The server is ready to downgrade""#);
        }
        self.restart_each(Some(1));
        self.end();
    }
}
