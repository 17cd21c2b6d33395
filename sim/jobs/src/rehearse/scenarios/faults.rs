//! The steps in which something happens to the cluster.

use std::time::Duration;

use super::super::steps::Step;
use super::{KEYS, Writer};

impl Writer<'_> {
    pub(super) fn crash(&mut self) {
        let first = self.names[0].clone();
        let launcher = &self.deployment.members[0].launcher;
        self.supervise();
        lines!(self: "kill {first}");
        let delay =
            launcher.restart_delay.unwrap_or_default().min(self.subject.conditions.max_outage);
        self.wait((delay + Duration::from_secs(1)).max(self.election * 3));
        lines!(self: "expect {first} running for=100ms");
        self.end();
    }

    pub(super) fn restart_together(&mut self, fault: &str) {
        self.supervise();
        lines!(self: "{fault} all", "wait 2s");
        let mut hosts = Vec::from_iter(self.deployment.hosts());
        let mut waited = Duration::ZERO;
        hosts.sort_by_key(|(_, member)| member.launcher.start_delay);
        for (host, member) in hosts {
            self.wait(member.launcher.start_delay - waited);
            waited = member.launcher.start_delay;
            let wipe = if self.step.loss_of(member).is_some() { " wipe" } else { "" };
            lines!(self: "start {host}{wipe}");
        }
        let has_probes = !self.deployment.members[0].launcher.probes.is_empty();
        if self.step == Step::FullRestart && has_probes && self.names.len() > 1 {
            let first = &self.names[0];
            lines!(self: "converge", "settle", "stop all", "start {first}", "wait 30s", "start all");
        }
        self.end();
    }

    pub(super) fn leader_loss(&mut self) {
        lines!(self: "let old-leader = leader", "power-loss old-leader");
        self.wait_for_elections();
        lines!(self: "start old-leader");
        self.end();
    }

    pub(super) fn slow_disk(&mut self) {
        self.supervise();
        // The put makes the leader wait for its disk from the beginning.
        lines!(self:
            "let old-leader = leader",
            "repeat 3",
            "disk old-leader hang",
            "at 0s put {KEYS}/stalled v via=old-leader",
            "run 300ms",
            "disk old-leader recover",
            "wait 300ms",
            "end",
        );
        self.end();
    }

    pub(super) fn partition(&mut self) {
        self.supervise();
        lines!(self: "let isolated = follower", "cut isolated | rest");
        self.wait_for_elections();
        lines!(self: "heal");
        self.end_with_probes("cut isolated | rest", "heal");
    }

    pub(super) fn disk_loss(&mut self) {
        let first = self.names[0].clone();
        let others = if self.names.len() > 1 { self.names[1..].join(" ") } else { first.clone() };
        self.lines.extend((self.names.len() > 1).then(|| format!("move-leader {first}")));
        lines!(self: "kill {first}");
        self.wait_for_elections();
        lines!(self: "start {first} wipe");
        self.wait_for_elections();
        lines!(self:
            "# It may refuse to run. The others must go on.",
            "allow finding process",
            "expect {others} running",
            "check all",
        );
    }

    pub(super) fn second_cluster(&mut self) {
        let (majority, rest) = self.names.split_at(self.names.len() / 2 + 1);
        let [majority, rest] = [majority, rest].map(|names| names.join(" "));
        lines!(self: "kill all", "start {majority} wipe");
        self.wait_for_elections();
        self.lines.extend((!rest.is_empty()).then(|| format!("start {rest}")));
        self.wait_for_elections();
        lines!(self:
            "# They may refuse to run, but must not pass an empty cluster off as the old one.",
            "allow finding process",
            "check all",
        );
    }

    pub(super) fn quota(&mut self) {
        self.supervise();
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
        self.for_each_member(|name| format!("defragment via={name}"));
        lines!(self: "alarm-disarm", "wait 500ms", "put {KEYS}/small v");
        self.end_with_probes(
            &format!("alarm-raise nospace {}", self.names[0]),
            "alarm-disarm timeout=1m",
        );
    }

    pub(super) fn expiry(&mut self) {
        let name = self.names[0].clone();
        let first = &self.deployment.members[0];
        lines!(self: "expire all", "wait 1s", "put {KEYS}/expired v", "kill {name}", "start {name}");
        self.wait_for_elections();
        if self.names.len() > 1 && first.has_tls("peer") && !first.is_on("peer-auto-tls") {
            lines!(self: "expect no-leader in {name} within=0s");
        }
        lines!(self: "renew all");
        self.end();
    }
}
