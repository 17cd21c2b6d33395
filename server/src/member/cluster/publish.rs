//! Publication: at every start a member writes its name and client URLs into the log. Only when
//! that entry is applied, and its cluster has a version, does it serve clients
//! (contract-cluster.md, sections 2.1 and 9.1).

use std::time::Duration;

use prost::Message as _;

use crate::api::ApiError;
use crate::config::CompatVersion;
use crate::member::Server;
use crate::member::io::{Output, Outputs};
use crate::member::server::ProposalWaiter;
use crate::proto::{etcdserverpb as pb, v2pb};
use crate::report::{Level, LogLine};
use crate::state::Command;
use crate::storage::log::EntryKind;
use crate::time::{Monotonic, Now};

/// The progress of the publication, and when to retry.
#[derive(Debug, Default)]
pub(in crate::member) struct Publish {
    requested_at: Option<Monotonic>,
    retry_at: Option<Monotonic>,
    is_done: bool,
    is_ready: bool,
}

impl Publish {
    /// Whether the member has announced readiness.
    pub(in crate::member) fn is_ready(&self) -> bool {
        self.is_ready
    }
}

impl Server {
    /// Proposes this member's attributes.
    pub(in crate::member) fn publish_attributes(&mut self, now: Now, out: &mut Outputs) {
        self.publish.requested_at = Some(now.monotonic);
        let (id, data) = if self.config.compat == CompatVersion::V3_5 {
            let id = self.ids.next_id();
            (id, self.v2_attributes(id))
        } else {
            let attributes = pb::Attributes {
                name: self.config.name.clone(),
                client_urls: self.config.advertise_client_urls.clone(),
            };
            let proposal = self.internal_proposal(Command::Attributes(self.id(), attributes));
            (proposal.id, proposal.encode())
        };
        self.propose(id, EntryKind::Normal, data.into(), ProposalWaiter::Publish, now, out);
    }

    fn v2_attributes(&self, id: u64) -> Vec<u8> {
        let value = serde_json::json!({
            "name": self.config.name,
            "clientURLs": self.config.advertise_client_urls,
        });
        v2_put(id, format!("/0/members/{}/attributes", self.id()), value.to_string())
    }

    pub(in crate::member) fn published(&mut self, _now: Now, out: &mut Outputs) {
        out.push(Output::LogLine(
            LogLine::new(Level::Info, "published local member to cluster through raft")
                .with("local-member-id", self.id().to_string())
                .with("cluster-id", self.cluster_id().to_string()),
        ));
        self.publish.is_done = true;
    }

    /// Announces readiness, once. This waits for a cluster version, without which every request
    /// would be refused.
    pub(in crate::member) fn announce_ready(&mut self, out: &mut Outputs) {
        let has_version = self.state.membership.cluster_version().is_some();
        if !self.publish.is_ready && self.publish.is_done && has_version {
            self.publish.is_ready = true;
            self.log(Level::Info, "ready to serve client requests", out);
            out.push(Output::Ready);
        }
    }

    pub(in crate::member) fn publish_failed(
        &mut self,
        error: ApiError,
        now: Now,
        out: &mut Outputs,
    ) {
        out.push(Output::LogLine(
            LogLine::new(Level::Warn, "failed to publish local member to cluster through raft")
                .with("local-member-id", self.id().to_string())
                .with("error", error.text()),
        ));
        // etcd retries at once, but an immediate refusal would repeat until raft makes progress.
        let heartbeat = Duration::from_millis(self.config.heartbeat_interval_ms);
        let is_refused = self.publish.requested_at == Some(now.monotonic);
        let pause = if is_refused { heartbeat } else { Duration::ZERO };
        self.publish.retry_at = Some(now.monotonic.after(pause));
    }

    pub(in crate::member) fn publish_timer(&mut self, now: Now, out: &mut Outputs) {
        if self.publish.retry_at.is_some_and(|at| now.monotonic >= at) {
            self.publish.retry_at = None;
            self.publish_attributes(now, out);
        }
    }
}

/// Encodes a v2 store PUT, with every field that etcd sets.
pub(super) fn v2_put(id: u64, path: String, value: String) -> Vec<u8> {
    v2pb::Request {
        id: Some(id),
        method: Some("PUT".to_owned()),
        path: Some(path),
        val: Some(value),
        dir: Some(false),
        prev_value: Some(String::new()),
        prev_index: Some(0),
        prev_exist: None,
        expiration: Some(0),
        wait: Some(false),
        since: Some(0),
        recursive: Some(false),
        sorted: Some(false),
        quorum: Some(false),
        time: Some(0),
        stream: Some(false),
        refresh: None,
    }
    .encode_to_vec()
}
