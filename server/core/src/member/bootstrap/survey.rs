//! A survey asks the other members one request at a time, and tries each member's URLs in turn.
//! This module also builds the log lines for the bootstrap's failed requests.

use super::action::Action;
use crate::id::{CallId, MemberId};
use crate::member::io::{PeerCall, PeerCallError, PeerResult};
use crate::membership::MemberInfo;
use crate::report::LogLine;
use crate::time::Monotonic;

/// A request in flight.
#[derive(Debug)]
pub(super) struct InFlight {
    pub id: CallId,
    pub url: String,
    pub call: PeerCall,
    pub deadline: Monotonic,
}

impl InFlight {
    fn address(&self) -> String {
        let path = match self.call {
            PeerCall::Version => "/version",
            PeerCall::DowngradeEnabled => "/downgrade/enabled",
            // The bootstrap's only other request is `PeerCall::Members`.
            _ => "/members",
        };
        format!("{}{path}", self.url)
    }

    /// The log line for a failed member list request.
    pub fn fetch_line(&self, unusable: PeerResult) -> LogLine {
        let (text, error) = match unusable {
            Err(PeerCallError::Unreachable(error)) => ("failed to get cluster response", error),
            other => ("failed to unmarshal cluster response", unreadable(other)),
        };
        LogLine::warn(text).with("address", self.address()).with("error", error)
    }
}

/// The error for an unexpected response. etcd ignores the status and fails to parse the body.
fn unreadable(answer: PeerResult) -> String {
    match answer {
        Err(PeerCallError::Refused { status, body }) => format!("{status} {body}"),
        _ => "unexpected response type".to_owned(),
    }
}

/// The current member and URL of a survey.
#[derive(Debug, Default)]
pub(super) struct Survey {
    /// The index of the member that is being asked.
    pub member_at: usize,
    /// An index into that member's peer URLs.
    url_at: usize,
    /// Why that member's previous URL failed.
    last_error: String,
}

impl Survey {
    /// The next URL to try. Logs `failure_text` for each member whose URLs have all failed.
    pub fn next_url(
        &mut self,
        members: &[MemberInfo],
        failure_text: &str,
        out: &mut Vec<Action>,
    ) -> Option<String> {
        while let Some(member) = members.get(self.member_at) {
            if let Some(url) = member.peer_urls.get(self.url_at) {
                return Some(url.clone());
            }
            let line = LogLine::warn(failure_text)
                .with("remote-member-id", member.id)
                .with("error", std::mem::take(&mut self.last_error));
            out.push(Action::Log(line));
            self.next_member();
        }
        None
    }

    /// Advances to the next member.
    pub fn next_member(&mut self) {
        *self = Survey { member_at: self.member_at + 1, ..Survey::default() };
    }

    /// Advances to the next URL after a failure, and returns the line to log.
    pub fn skip_url(
        &mut self,
        in_flight: &InFlight,
        member: MemberId,
        unusable: PeerResult,
    ) -> LogLine {
        let (text, error) = match unusable {
            Err(PeerCallError::Unreachable(error)) => ("failed to reach the peer URL", error),
            other => ("failed to unmarshal response", unreadable(other)),
        };
        self.last_error.clone_from(&error);
        self.url_at += 1;
        LogLine::warn(text)
            .with("address", in_flight.address())
            .with("remote-member-id", member)
            .with("error", error)
    }
}
