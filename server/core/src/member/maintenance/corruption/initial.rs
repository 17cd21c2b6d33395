//! `InitialCorruptCheck`: a member that restarts compares its database's hash with those of its
//! peers before it applies or serves anything, and refuses to start on a mismatch.
//!
//! Peers that are unreachable or have a different compact revision do not fail the check.

use std::time::Duration;

use super::survey::{NoHash, PeerHash, Survey};
use crate::config::quote;
use crate::exit;
use crate::id::{CallId, MemberId};
use crate::member::io::{Outputs, PeerResult};
use crate::member::part::Calls;
use crate::membership::{Identity, MemberInfo};
use crate::mvcc::View;
use crate::proto::etcdserverpb as pb;
use crate::report::{LogLine, Stop};

/// A check in progress.
#[derive(Debug)]
pub(in crate::member) struct InitialCheck {
    identity: Identity,
    own: pb::HashKvResponse,
    survey: Survey,
}

/// The status of a check.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::member) enum Progress {
    /// A peer request is in flight.
    Asking,
    /// No mismatch was found.
    Passed,
    /// A peer's hash differs.
    Failed(Stop),
}

impl InitialCheck {
    /// Creates a check without sending a request.
    pub fn new<'a>(
        identity: Identity,
        timeout: Duration,
        view: &View,
        members: impl Iterator<Item = &'a MemberInfo>,
        out: &mut Outputs,
    ) -> InitialCheck {
        out.log(
            LogLine::info("starting initial corruption check")
                .with("local-member-id", identity.member)
                .with("timeout", quote::span(timeout)),
        );
        let own = view.hash_kv(0).expect("the newest revision has a hash");
        let survey = Survey::new(own.hash_revision, identity, members);
        InitialCheck { identity, own, survey }
    }

    /// Sends the next request, or concludes the check.
    pub fn advance(&mut self, calls: &mut Calls, out: &mut Outputs) -> Progress {
        if self.survey.ask_next(calls, out) { Progress::Asking } else { self.conclude(out) }
    }

    /// Handles a response if it belongs to the request in flight.
    pub fn answered(
        &mut self,
        call: CallId,
        result: &PeerResult,
        calls: &mut Calls,
        out: &mut Outputs,
    ) -> Progress {
        if !self.survey.awaits(call) {
            return Progress::Asking;
        }
        out.extend_lines(self.survey.answered(result));
        self.advance(calls, out)
    }

    /// Logs each peer whose hash differs or is missing. Only a different hash at the same compact
    /// revision fails the check.
    fn conclude(&self, out: &mut Outputs) -> Progress {
        let mut is_different = false;
        for peer in &self.survey.hashes {
            let text = match &peer.answer {
                Ok(answer) if answer.hash == self.own.hash => continue,
                Ok(answer) if answer.compact_revision == self.own.compact_revision => {
                    is_different = true;
                    "found different hash values from remote peer"
                }
                Ok(_) => "found different compact revision values from remote peer",
                Err(NoHash::Future) => "cannot fetch hash from slow remote peer",
                Err(NoHash::Compacted) => {
                    "cannot fetch hash from remote peer; local member is behind"
                }
                Err(NoHash::OtherCluster) => "cluster ID mismatch",
                // The survey has already logged the failure.
                Err(NoHash::Failed(_)) => continue,
            };
            out.log(self.line(text, peer));
        }
        let id = self.identity.member;
        if is_different {
            let reason = format!("{id} found data inconsistency with peers");
            out.log(LogLine::error("checkInitialHashKV failed").with("error", &reason));
            // etcd logs this message for any error at startup.
            out.log(LogLine::fatal("discovery failed").with("error", &reason));
            return Progress::Failed(exit::fatal(reason));
        }
        let text = "initial corruption checking passed; no corruption";
        out.log(LogLine::info(text).with("local-member-id", id));
        Progress::Passed
    }

    fn line(&self, text: &str, peer: &PeerHash) -> LogLine {
        let line = LogLine::warn(text)
            .with("local-member-id", self.identity.member)
            .with("local-member-revision", self.own.hash_revision)
            .with("local-member-compact-revision", self.own.compact_revision)
            .with("local-member-hash", self.own.hash);
        let Ok(answer) = &peer.answer else {
            return line
                .with("remote-peer-id", peer.member)
                .with("remote-peer-endpoints", peer.endpoints());
        };
        // As in etcd, the ID comes from the response's header. Peers set only the revision there,
        // so the ID is logged as 0.
        let header = answer.header.unwrap_or_default();
        line.with("remote-peer-id", MemberId(header.member_id))
            .with("remote-peer-endpoints", peer.endpoints())
            .with("remote-peer-revision", header.revision)
            .with("remote-peer-compact-revision", answer.compact_revision)
            .with("remote-peer-hash", answer.hash)
    }
}
