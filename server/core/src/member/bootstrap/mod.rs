//! Bootstrap: a member creates a new cluster, joins an existing one, or restarts from its log.
//!
//! This separate state machine sends one peer request at a time, and ends with a decision or with
//! etcd's error message. If a log exists, every bootstrap setting is ignored.
//!
//! ```text
//! start ─┬─ log ──────────────────────────────────────────────► Restart
//!        ├─ new ───── advertise ── probe ──────────────────────► New
//!        └─ existing ─ fetch ── match ── versions ── downgrade ► Join
//! ```
//!
//! `advertise` and `match` compare URLs; where they differ, the driver resolves their host names.
//! Discovery, by a service or by SRV records, comes earlier; settings that need it are refused.
//! Source: contract-cluster.md, sections 2.2 to 2.5.

mod action;
mod initial;
mod join;
mod log;
mod resolve;
mod restored;
mod survey;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::time::Duration;

pub use action::{Action, Decision, Event};
pub use log::{
    Forced, Refusal, bootstrap_entries, bootstrap_state, decode_metadata, encode_metadata,
    force_new_cluster, refuse_lost_log,
};
pub use resolve::Resolution;
pub use restored::{
    Resolver, RestoredCluster, RestoredClusterError, listed_members, restored_cluster,
};

use self::initial::{InitialCluster, InitialError, mismatch};
use self::join::{Existing, Matching, PeerVersion, is_compatible};
use self::resolve::{Comparison, Progress, RETRY_TIMEOUT};
use self::survey::{InFlight, Survey};
use super::identity::cluster_id;
use super::io::{PeerAnswer, PeerCall, PeerCallError, PeerResult};
use crate::config::url::Url;
use crate::config::{ClusterState, CompatVersion, Config};
use crate::exit;
use crate::id::{CallId, MemberId};
use crate::membership::{Identity, MemberInfo, MembershipError, server_version};
use crate::planted::Defect;
use crate::report::LogLine;
use crate::time::Monotonic;

/// A bootstrap in progress.
#[derive(Debug)]
pub struct Bootstrap {
    config: Config,
    /// This member's advertised peer URLs, sorted.
    advertised: Vec<String>,
    /// The listed members; empty if the member restarts from its log.
    initial: InitialCluster,
    phase: Phase,
    in_flight: Option<InFlight>,
    /// The number of requests sent, which is also the ID of the last one.
    calls: u64,
}

#[derive(Debug)]
enum Phase {
    /// Comparing the advertised URLs with the listed ones.
    Advertise(Comparison),
    /// Asking peers whether this member was already bootstrapped; holds the remaining URLs.
    Probe(Founding, VecDeque<String>),
    /// Asking for the members of the cluster; holds the listed members and the remaining URLs.
    Fetch(Vec<MemberInfo>, VecDeque<String>),
    /// Matching the listed members with the cluster's.
    Match(Matching),
    /// Asking each other member for its cluster version.
    Versions(Joining, Survey),
    /// Asking whether a downgrade is in progress, until one member answers.
    Downgrade(Joining, Survey),
    Over,
}

/// This member's ID and all members of a new cluster.
#[derive(Debug)]
struct Founding {
    id: MemberId,
    members: Vec<MemberInfo>,
}

/// What a joining member has learned about its cluster so far.
#[derive(Debug)]
struct Joining {
    id: MemberId,
    existing: Existing,
    /// The other members as listed, with the IDs of the existing ones, ascending.
    others: Vec<MemberInfo>,
    versions: Vec<PeerVersion>,
}

/// The timeout of each request in `Phase::Probe`. It is short, because the peers of a new cluster
/// often do not serve yet.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout of each request in `Phase::Fetch`, as in etcd's `GetClusterFromRemotePeers`.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// The error for discovery settings that the driver has not resolved.
const NO_DISCOVERY: &str = "no discovery service can be asked here: \
                            list the members with --initial-cluster";

impl Bootstrap {
    /// Starts a bootstrap. `metadata` is the head of the member's log, if it has one.
    pub fn start(
        config: &Config,
        metadata: Option<&[u8]>,
        now: Monotonic,
    ) -> (Bootstrap, Vec<Action>) {
        let mut advertised = config.initial_advertise_peer_urls.clone();
        advertised.sort_unstable();
        let mut bootstrap = Bootstrap {
            config: config.clone(),
            advertised,
            initial: InitialCluster::default(),
            phase: Phase::Over,
            in_flight: None,
            calls: 0,
        };
        let mut out = Vec::new();
        match metadata {
            Some(metadata) => finish_restart(config, metadata, &mut out),
            None => bootstrap.begin(now, &mut out),
        }
        (bootstrap, out)
    }

    /// Handles an event.
    pub fn step(&mut self, now: Monotonic, event: Event) -> Vec<Action> {
        let mut out = Vec::new();
        match event {
            Event::Answer { id, result } => {
                if let Some(in_flight) = self.in_flight.take_if(|in_flight| in_flight.id == id) {
                    self.answered(now, &in_flight, result, &mut out);
                }
            }
            Event::Resolved(resolution) => {
                if let Phase::Advertise(comparison)
                | Phase::Match(Matching { comparison: Some(comparison), .. }) = &mut self.phase
                {
                    comparison.resolved(resolution);
                    self.resume(now, &mut out);
                }
            }
            Event::Deadline => {
                if let Some(in_flight) =
                    self.in_flight.take_if(|in_flight| in_flight.deadline <= now)
                {
                    let late = PeerCallError::Unreachable("context deadline exceeded".to_owned());
                    self.answered(now, &in_flight, Err(late), &mut out);
                } else {
                    self.resume(now, &mut out);
                }
            }
        }
        out
    }

    /// When `Event::Deadline` is next due.
    pub fn next_deadline(&self) -> Option<Monotonic> {
        match (&self.in_flight, &self.phase) {
            (Some(in_flight), _) => Some(in_flight.deadline),
            (None, Phase::Advertise(comparison)) => Some(comparison.deadline()),
            (None, Phase::Match(matching)) => {
                matching.comparison.as_ref().map(Comparison::deadline)
            }
            (None, _) => None,
        }
    }

    /// The first unused call ID.
    pub fn next_call(&self) -> CallId {
        CallId(self.calls + 1)
    }

    /// Starts the bootstrap of a member that has no log.
    fn begin(&mut self, now: Monotonic, out: &mut Vec<Action>) {
        self.initial = match initial_cluster(&self.config) {
            Ok(initial) => initial,
            Err(reason) => {
                return fatal(format!("error setting up initial cluster: {reason}"), out);
            }
        };
        let listed = match self.initial.urls(&self.config.name) {
            Ok(listed) => listed,
            Err(error) => return self.fail(error.to_string(), out),
        };
        match self.config.initial_cluster_state {
            ClusterState::Existing => self.join(now, out),
            ClusterState::New => {
                let until = now.after(RETRY_TIMEOUT);
                let comparison = Comparison::new(&self.advertised, &listed, until);
                self.advertise(comparison, now, out);
            }
        }
    }

    /// Continues checking that the advertised peer URLs are the ones listed for this member.
    fn advertise(&mut self, mut comparison: Comparison, now: Monotonic, out: &mut Vec<Action>) {
        let mut lines = Vec::new();
        let progress = comparison.advance(now, &mut lines);
        log_lines(lines, out);
        match progress {
            Progress::Equal => return self.found_cluster(now, out),
            Progress::Different(why) => {
                let name = &self.config.name;
                let listed = self.initial.urls(name).expect("the local name is listed");
                return self.fail(mismatch(name, &self.advertised, &listed, &why), out);
            }
            Progress::Resolve(host) => out.push(Action::Resolve(host)),
            Progress::Waiting => {}
        }
        self.phase = Phase::Advertise(comparison);
    }

    /// Computes the members of a new cluster, and starts probing them.
    fn found_cluster(&mut self, now: Monotonic, out: &mut Vec<Action>) {
        let members = match self.listed_members() {
            Ok(members) => members,
            Err(error) => return self.fail(error.to_string(), out),
        };
        if self.config.discovers() {
            return self.fail(NO_DISCOVERY.to_owned(), out);
        }
        let id = self.local_id(&members);
        let urls = self.other_urls(&members);
        self.probe(Founding { id, members }, urls, now, out);
    }

    /// Asks the next URL for its members. If no URL is left, the cluster is created.
    fn probe(
        &mut self,
        founding: Founding,
        mut urls: VecDeque<String>,
        now: Monotonic,
        out: &mut Vec<Action>,
    ) {
        let Some(url) = urls.pop_front() else {
            return finish_new(founding, out);
        };
        self.ask(now, url, PeerCall::Members, PROBE_TIMEOUT, out);
        self.phase = Phase::Probe(founding, urls);
    }

    /// Handles the result of a probe. A member that has published client URLs has run before, and
    /// must not start again with an empty log. The first peer that lists the members decides this.
    fn probed(
        &mut self,
        founding: Founding,
        urls: VecDeque<String>,
        result: PeerResult,
        now: Monotonic,
        out: &mut Vec<Action>,
    ) {
        let Ok(PeerAnswer::Members { members, .. }) = result else {
            return self.probe(founding, urls, now, out);
        };
        let known = members.iter().find(|member| member.id == founding.id);
        if known.is_some_and(|member| !member.client_urls.is_empty()) {
            let reason = format!("member {} has already been bootstrapped", founding.id);
            return self.fail(reason, out);
        }
        finish_new(founding, out);
    }

    /// Starts joining a running cluster.
    fn join(&mut self, now: Monotonic, out: &mut Vec<Action>) {
        let members = match self.listed_members() {
            Ok(members) => members,
            Err(error) => return self.fail(error.to_string(), out),
        };
        // etcd 3.6 checks only v2 discovery here, and then finds no peer to ask.
        let is_refused = match self.config.compat {
            CompatVersion::V3_5 | CompatVersion::V3_6 => !self.config.discovery.is_empty(),
            CompatVersion::V3_7 => self.config.discovers(),
        };
        if is_refused {
            let reason = "discovery URL should not be set when joining existing initial cluster";
            return self.fail(reason.to_owned(), out);
        }
        let urls = self.other_urls(&members);
        self.fetch(members, urls, now, out);
    }

    /// Asks the next URL for the members of the running cluster. Fails if no URL is left.
    fn fetch(
        &mut self,
        listed: Vec<MemberInfo>,
        mut urls: VecDeque<String>,
        now: Monotonic,
        out: &mut Vec<Action>,
    ) {
        let Some(url) = urls.pop_front() else {
            let reason = "could not retrieve cluster information from the given URLs";
            return self.fail(format!("cannot fetch cluster info from peer urls: {reason}"), out);
        };
        self.ask(now, url, PeerCall::Members, FETCH_TIMEOUT, out);
        self.phase = Phase::Fetch(listed, urls);
    }

    fn fetched(
        &mut self,
        listed: Vec<MemberInfo>,
        urls: VecDeque<String>,
        in_flight: &InFlight,
        result: PeerResult,
        now: Monotonic,
        out: &mut Vec<Action>,
    ) {
        match result {
            Ok(PeerAnswer::Members { cluster, mut members }) if !members.is_empty() => {
                members.sort_by_key(|member| member.id);
                let existing = Existing { cluster, members };
                let until = now.after(RETRY_TIMEOUT);
                self.matching(Matching::new(existing, listed, until), now, out);
            }
            Ok(PeerAnswer::Members { .. }) => {
                let reason = "cannot fetch cluster info from peer urls: \
                              failed to get raft cluster member(s) from the given URLs";
                self.fail(reason.to_owned(), out);
            }
            unusable => {
                out.push(Action::Log(in_flight.fetch_line(unusable)));
                self.fetch(listed, urls, now, out);
            }
        }
    }

    /// Continues matching the listed members with the existing ones.
    fn matching(&mut self, mut matching: Matching, now: Monotonic, out: &mut Vec<Action>) {
        let mut lines = Vec::new();
        let progress = matching.advance(now, &mut lines);
        log_lines(lines, out);
        match progress {
            Progress::Equal => {
                let Matching { existing, mut listed, .. } = matching;
                let id = self.local_id(&listed);
                listed.retain(|member| member.id != id);
                listed.sort_by_key(|member| member.id);
                let joining = Joining { id, existing, others: listed, versions: Vec::new() };
                return self.survey_versions(joining, Survey::default(), now, out);
            }
            Progress::Different(reason) => return self.fail(reason, out),
            Progress::Resolve(host) => out.push(Action::Resolve(host)),
            Progress::Waiting => {}
        }
        self.phase = Phase::Match(matching);
    }

    /// Asks the next member for its version. Once all were asked, asks about a downgrade.
    fn survey_versions(
        &mut self,
        joining: Joining,
        mut survey: Survey,
        now: Monotonic,
        out: &mut Vec<Action>,
    ) {
        match survey.next_url(&joining.others, "failed to get version", out) {
            Some(url) => {
                self.ask(now, url, PeerCall::Version, self.config.request_timeout(), out);
                self.phase = Phase::Versions(joining, survey);
            }
            None => self.survey_downgrade(joining, Survey::default(), now, out),
        }
    }

    /// Asks the next URL whether a downgrade is in progress.
    fn survey_downgrade(
        &mut self,
        joining: Joining,
        mut survey: Survey,
        now: Monotonic,
        out: &mut Vec<Action>,
    ) {
        let failure_text = "failed to get downgrade enabled status";
        match survey.next_url(&joining.others, failure_text, out) {
            Some(url) => {
                self.ask(now, url, PeerCall::DowngradeEnabled, self.config.request_timeout(), out);
                self.phase = Phase::Downgrade(joining, survey);
            }
            None => {
                // As in etcd, no downgrade is assumed if no member has answered.
                let is_downgrading = false;
                self.decide_join(joining, is_downgrading, out);
            }
        }
    }

    /// Joins the cluster, unless its version or its number of learners rules that out.
    fn decide_join(&mut self, joining: Joining, is_downgrading: bool, out: &mut Vec<Action>) {
        let local = server_version(self.config.compat);
        let mut lines = Vec::new();
        let is_compatible = is_compatible(&joining.versions, &local, is_downgrading, &mut lines);
        log_lines(lines, out);
        if !is_compatible {
            return self.fail("incompatible with current running cluster".to_owned(), out);
        }
        let Joining { id, existing: Existing { cluster, members }, .. } = joining;
        let learners = members.iter().filter(|member| member.is_learner).count();
        if self.config.compat > CompatVersion::V3_5 && learners > self.config.max_learners {
            return self.fail(MembershipError::TooManyLearners.to_string(), out);
        }
        let identity = Identity { cluster, member: id };
        log_start(identity, out);
        out.push(Action::Finished(Decision::Join { identity, members }));
    }

    /// Passes the result of a request to the phase that made it.
    fn answered(
        &mut self,
        now: Monotonic,
        in_flight: &InFlight,
        result: PeerResult,
        out: &mut Vec<Action>,
    ) {
        match std::mem::replace(&mut self.phase, Phase::Over) {
            Phase::Probe(founding, urls) => self.probed(founding, urls, result, now, out),
            Phase::Fetch(listed, urls) => self.fetched(listed, urls, in_flight, result, now, out),
            Phase::Versions(mut joining, mut survey) => {
                let member = joining.others[survey.member_at].id;
                match result {
                    Ok(PeerAnswer::Version { cluster, .. }) => {
                        joining.versions.push(PeerVersion { member, cluster_version: cluster });
                        survey.next_member();
                    }
                    unusable => out.push(Action::Log(survey.skip_url(in_flight, member, unusable))),
                }
                self.survey_versions(joining, survey, now, out);
            }
            Phase::Downgrade(joining, mut survey) => match result {
                Ok(PeerAnswer::DowngradeEnabled(enabled)) => {
                    self.decide_join(joining, enabled, out);
                }
                unusable => {
                    let member = joining.others[survey.member_at].id;
                    out.push(Action::Log(survey.skip_url(in_flight, member, unusable)));
                    self.survey_downgrade(joining, survey, now, out);
                }
            },
            // These phases make no requests.
            phase @ (Phase::Advertise(_) | Phase::Match(_) | Phase::Over) => self.phase = phase,
        }
    }

    /// Continues a comparison of URLs.
    fn resume(&mut self, now: Monotonic, out: &mut Vec<Action>) {
        match std::mem::replace(&mut self.phase, Phase::Over) {
            Phase::Advertise(comparison) => self.advertise(comparison, now, out),
            Phase::Match(matching) => self.matching(matching, now, out),
            phase => self.phase = phase,
        }
    }

    fn ask(
        &mut self,
        now: Monotonic,
        url: String,
        call: PeerCall,
        timeout: Duration,
        out: &mut Vec<Action>,
    ) {
        let id = self.next_call();
        self.calls = id.0;
        let deadline = now.after(timeout);
        self.in_flight = Some(InFlight { id, url: url.clone(), call: call.clone(), deadline });
        out.push(Action::Ask { id, url, call, timeout });
    }

    fn listed_members(&self) -> Result<Vec<MemberInfo>, InitialError> {
        self.initial.check_urls_differ()?;
        let ignores_token = self.config.planted.is(Defect::BootNoToken);
        self.initial.identify(if ignores_token { "" } else { &self.config.initial_cluster_token })
    }

    fn local_id(&self, members: &[MemberInfo]) -> MemberId {
        let local = members.iter().find(|member| member.name == self.config.name);
        local.expect("the local name is listed").id
    }

    /// The peer URLs of all other members, sorted.
    fn other_urls(&self, members: &[MemberInfo]) -> VecDeque<String> {
        let others = members.iter().filter(|member| member.name != self.config.name);
        let mut urls: Vec<String> =
            others.flat_map(|member| member.peer_urls.iter().cloned()).collect();
        urls.sort_unstable();
        urls.into()
    }

    /// Ends the bootstrap with an error. Like etcd, it logs the reason twice: as a failure of the
    /// bootstrap, and then in the fatal line.
    fn fail(&mut self, reason: String, out: &mut Vec<Action>) {
        self.phase = Phase::Over;
        let line = match self.config.compat {
            CompatVersion::V3_5 => LogLine::warn("failed to start etcd"),
            _ => LogLine::error("bootstrap failed"),
        };
        out.push(Action::Log(line.with("error", reason.as_str())));
        fatal(reason, out);
    }
}

fn initial_cluster(config: &Config) -> Result<InitialCluster, String> {
    if !config.discovery_srv.is_empty() {
        let reason = match &*config.srv_failure {
            "" => "SRV records were not resolved",
            reason => reason,
        };
        return Err(reason.to_owned());
    }
    if config.discovers() {
        let urls = config.initial_advertise_peer_urls.iter().map(|url| Url::parse(url));
        let urls: Vec<Url> = urls.collect::<Result<_, _>>().map_err(|error| error.to_string())?;
        return Ok(InitialCluster::single(&config.name, urls));
    }
    InitialCluster::parse(&config.initial_cluster).map_err(|error| error.to_string())
}

/// Decides to restart from the log that begins with `metadata`.
fn finish_restart(config: &Config, metadata: &[u8], out: &mut Vec<Action>) {
    if config.discovers() {
        let text = "discovery token is ignored since cluster already initialized; \
                    valid logs are found";
        out.push(Action::Log(LogLine::warn(text).with("wal-dir", config.wal_dir())));
    }
    out.push(match decode_metadata(metadata) {
        Ok(identity) => Action::Finished(Decision::Restart { identity }),
        Err(stop) => Action::Failed(stop),
    });
}

fn finish_new(founding: Founding, out: &mut Vec<Action>) {
    let Founding { id, members } = founding;
    let cluster = cluster_id(members.iter().map(|member| member.id));
    let identity = Identity { cluster, member: id };
    log_start(identity, out);
    out.push(Action::Finished(Decision::New { identity, members }));
}

fn log_start(identity: Identity, out: &mut Vec<Action>) {
    let line = LogLine::info("starting local member")
        .with("local-member-id", identity.member)
        .with("cluster-id", identity.cluster);
    out.push(Action::Log(line));
}

/// Fails with etcd's last line for a startup error. That line says "discovery failed" even if no
/// discovery was configured.
fn fatal(reason: String, out: &mut Vec<Action>) {
    out.push(Action::Log(LogLine::fatal("discovery failed").with("error", reason.as_str())));
    out.push(Action::Failed(exit::fatal(reason)));
}

fn log_lines(lines: Vec<LogLine>, out: &mut Vec<Action>) {
    out.extend(lines.into_iter().map(Action::Log));
}
