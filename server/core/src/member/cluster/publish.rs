//! Publication: at every start a member writes its name and client URLs into the log. Only when
//! that entry is applied, and its cluster has a version, does it serve clients
//! (contract-cluster.md, sections 2.1 and 9.1).

use std::time::Duration;

use crate::api::ApiError;
use crate::config::{CompatVersion, Config};
use crate::member::io::{Output, Outputs};
use crate::member::part::waiters::ProposalWaiter;
use crate::member::part::{Action, Facts};
use crate::membership::Membership;
use crate::proto::etcdserverpb as pb;
use crate::report::LogLine;
use crate::state::Command;
use crate::time::Monotonic;

/// The progress of the publication, and when to retry.
#[derive(Debug, Default)]
pub struct Publish {
    /// When the attributes were last proposed.
    requested_at: Option<Monotonic>,
    retry_at: Option<Monotonic>,
    /// The entry with the attributes has been applied.
    is_published: bool,
    is_ready: bool,
}

impl Publish {
    /// Whether the member has announced readiness.
    pub fn is_ready(&self) -> bool {
        self.is_ready
    }

    /// Proposes this member's attributes.
    pub fn propose(&mut self, facts: &Facts, config: &Config) -> Action {
        assert!(!self.is_published, "a process publishes its attributes once");
        self.requested_at = Some(facts.now);
        let name = config.name.clone();
        let client_urls = config.advertise_client_urls.clone();
        let waiter = Some(ProposalWaiter::Publish);
        if facts.compat == CompatVersion::V3_5 {
            let path = format!("/0/members/{}/attributes", facts.id());
            let value = serde_json::json!({ "name": name, "clientURLs": client_urls }).to_string();
            return Action::SubmitV2 { path, value, waiter };
        }
        Action::Submit(
            Command::Attributes(facts.id(), pb::Attributes { name, client_urls }),
            waiter,
        )
    }

    /// Records that the entry with the attributes was applied.
    pub fn published(&mut self, facts: &Facts, out: &mut Outputs) {
        out.log(
            LogLine::info("published local member to cluster through raft")
                .with("local-member-id", facts.id())
                .with("cluster-id", facts.identity.cluster),
        );
        self.is_published = true;
    }

    /// Announces readiness, once. This waits for a cluster version, without which every request
    /// would be refused.
    pub fn announce_ready(&mut self, membership: &Membership, out: &mut Outputs) {
        let has_version = membership.cluster_version().is_some();
        if !self.is_ready && self.is_published && has_version {
            self.is_ready = true;
            out.log(LogLine::info("ready to serve client requests"));
            out.push(Output::Ready);
        }
    }

    /// Schedules a retry after the proposal has failed.
    pub fn failed(&mut self, error: ApiError, facts: &Facts, config: &Config, out: &mut Outputs) {
        assert!(self.retry_at.is_none(), "one publication is in flight at a time");
        out.log(
            LogLine::warn("failed to publish local member to cluster through raft")
                .with("local-member-id", facts.id())
                .with("error", error.text()),
        );
        // etcd retries at once, but an immediate refusal would repeat until raft makes progress.
        let heartbeat = Duration::from_millis(config.heartbeat_interval_ms);
        let failed_at_once = self.requested_at == Some(facts.now);
        let pause = if failed_at_once { heartbeat } else { Duration::ZERO };
        self.retry_at = Some(facts.now.after(pause));
    }

    /// Proposes the attributes again if a retry is due. A retry has no deadline of its own, so it
    /// may wait for the next raft tick.
    pub fn timer(&mut self, facts: &Facts, config: &Config) -> Option<Action> {
        self.retry_at.take_if(|at| *at <= facts.now)?;
        Some(self.propose(facts, config))
    }
}
