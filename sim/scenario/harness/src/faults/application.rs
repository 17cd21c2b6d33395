//! Nemeses that target an application according to what it does: its calls, its lease, its watches
//! and its login. They inject only ordinary faults, so a plan can replay them without looking at
//! any call.

use std::time::Duration;

use detsim_kernel::seed::Draw;
use detsim_language::ast::{Action, Direction, Request, Sides};
use detsim_language::capability::Capability;
use detsim_language::fault::MessageClass;
use detsim_language::value::{Parameter, Settings, ValueType};
use detsim_record::{Call, History, MemberIndex, Time};
use detsim_settings::Config;

use super::Kind;
use super::nemesis::{Aim, EVERY, FOR, NOW, Nemesis, Parts, Strike, choice, parameter};
use super::request::{sent, sent_to};

pub const KIND: Kind = Kind { nemeses: NEMESES, ..Kind::DEFAULT };

/// The key that is written to advance the revision while an application is partitioned.
const TICK_KEY: &str = "detsim/tick";
/// A healthy cluster commits a write well within this time.
const COMMIT_TIME: Duration = Duration::from_millis(50);
/// After this time, a new watch has usually been created, but has not yet received its past events.
const WATCH_CREATION_TIME: Duration = Duration::from_millis(5);
/// A member times a request out after 7 s by default, so this outlasts the request.
const BEYOND_REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
/// etcd notices an expired lease or token within this time.
const EXPIRY_LAG: Duration = Duration::from_secs(1);

const ON: Parameter = choice(
    "on",
    &["write", "lease", "watch", "read"],
    "write",
    "the kind of call that triggers the fault",
);
const THEN: Parameter = choice(
    "then",
    &["reset", "silence", "delay", "crash", "timeout", "kill"],
    "reset,silence,delay,crash,timeout",
    "how: a reset, a reset after silence, a late response, a member crash, a server timeout, or a \
     kill of the application",
);
const BY: Parameter =
    choice("by", &["cut", "pause"], "cut,pause", "what stops the renewals (`cut` is a partition)");
const LENGTH: Parameter = choice(
    "length",
    &["shorter", "longer"],
    "shorter,longer",
    "the fault's duration relative to the TTL",
);
const COMPACT: Parameter =
    parameter("compact", ValueType::Percent, "50%", "share of faults with a compaction");
const LONG: Parameter = Parameter { default: "10s..25s", ..FOR };

const fn app_nemesis(
    name: &'static str,
    meaning: &'static str,
    parameters: &'static [Parameter],
    draw: fn(&mut Strike<'_>) -> Parts,
) -> Nemesis {
    Nemesis::new(name, meaning)
        .takes(parameters)
        .needs(&[Capability::Apps, Capability::LinkFaults])
        .draws(Aim::Own, draw)
}

const NEMESES: &[Nemesis] = &[
    app_nemesis(
        "lost-answer",
        "an application's call takes effect, but the response is lost",
        &[ON, THEN, EVERY, FOR],
        lost_answer,
    ),
    app_nemesis(
        "lease-timeout",
        "an application is partitioned or paused for about its lease's TTL",
        &[BY, LENGTH, EVERY],
        lease_timeout,
    ),
    app_nemesis(
        "broken-watch",
        "an application's watches break while the revision advances",
        &[COMPACT, EVERY, FOR],
        broken_watch,
    ),
    app_nemesis(
        "leaderless-member",
        "an application's member is partitioned from its peers",
        &[EVERY, LONG],
        leaderless_member,
    ),
    app_nemesis(
        "stale-member",
        "an application can reach only a member that has fallen behind",
        &[EVERY, LONG],
        stale_member,
    ),
    app_nemesis(
        "silent-connection",
        "an application's connections to a member are silently dropped",
        &[EVERY],
        silent_connection,
    ),
    app_nemesis(
        "token-expiry",
        "an application is partitioned for longer than `auth-token-ttl`",
        &[EVERY],
        token_expiry,
    ),
];

/// What a running application is doing with the cluster.
#[derive(Clone, Debug, Default)]
pub struct Caller {
    host: MemberIndex,
    /// The member that got the application's latest call, followed by the members of its open
    /// calls. For a Kubernetes controller, this is the API server.
    callees: Vec<MemberIndex>,
    /// Whether the latest call opens a watch.
    opens_watch: bool,
    /// Whether any of the open calls is a watch.
    is_watching: bool,
    /// Whether the application has ever logged in successfully.
    has_token: bool,
    /// The TTL of the application's lease, if it has one.
    ttl: Option<Duration>,
}

impl Caller {
    /// Reads the application's calls from the history. Returns `None` if it has made no call yet.
    pub(crate) fn of(history: &History, host: MemberIndex) -> Option<Caller> {
        let app = history.app_on(host)?;
        if history.api_requests_of(app).next().is_some() {
            let callees = vec![history.api_server()?.host?];
            return Some(Caller { host, callees, ..Caller::default() });
        }
        let mut calls = history.calls_of(app);
        let latest = calls.clone().next_back()?;
        let mut open = calls.clone().filter(|call| call.outcome.is_none());
        Some(Caller {
            host,
            callees: [latest].into_iter().chain(open.clone()).map(|call| call.member).collect(),
            opens_watch: matches!(latest.call, Call::Watch(_)),
            is_watching: open.any(|call| matches!(call.call, Call::Watch(_))),
            has_token: calls
                .any(|call| matches!(call.call, Call::Authenticate { .. }) && call.has_succeeded()),
            ttl: history.ttl_of(app, Time::NEVER),
        })
    }

    /// The member that got the application's latest call.
    fn latest_callee(&self) -> MemberIndex {
        self.callees[0]
    }
}

/// The kinds of calls that trigger the faults of a built-in nemesis. Empty if its faults need no
/// trigger.
pub fn triggering_calls(settings: &Settings) -> &[String] {
    settings.words(ON.name)
}

/// The kind of a call, as `on=` names it: `watch`, `lease`, `read` or `write`.
pub fn kind_of_call(call: &Call) -> &'static str {
    match call {
        Call::Watch(_) => "watch",
        Call::LeaseGrant { .. } | Call::LeaseRevoke { .. } | Call::LeaseKeepAlive { .. } => "lease",
        _ if call.is_read() => "read",
        _ => "write",
    }
}

/// Draws one of the applications that fit, if there is any.
fn choose_caller<'a>(strike: &mut Strike<'a>, fits: fn(&Caller) -> bool) -> Option<&'a Caller> {
    let all = Vec::from_iter(strike.view.callers.iter().filter(|caller| fits(caller)));
    if all.is_empty() { None } else { Some(*strike.stream.pick(&all)) }
}

/// A partition between two offsets from the start of the fault.
fn partition(sides: &Sides, from: Duration, until: Duration) -> Parts {
    vec![
        (from, Action::Partition(sides.clone(), MessageClass::All)),
        (until, Action::Heal(Some(sides.clone()))),
    ]
}

/// A partition whose connections are reset at the time `reset`. The reset discards the data that
/// TCP would deliver after the partition.
pub fn partition_and_reset(
    sides: &Sides,
    from: Duration,
    reset: Duration,
    until: Duration,
) -> Parts {
    let mut parts = partition(sides, from, until);
    parts.insert(1, (reset, Action::Reset(Sides { direction: Direction::Both, ..sides.clone() })));
    parts
}

/// Partitions an application from all members. Half of the time, its connections are also reset.
fn isolate(strike: &mut Strike<'_>, host: MemberIndex, lasts: Duration) -> Parts {
    match *strike.stream.pick(&[None, None, Some(NOW), Some(lasts)]) {
        None => partition(&strike.view.links_of(&[host]), NOW, lasts),
        Some(reset) => partition_and_reset(&strike.view.links_of(&[host]), NOW, reset, lasts),
    }
}

/// A write that only serves to advance the revision.
fn tick() -> Request {
    Request::Put {
        key: TICK_KEY.to_owned(),
        value: "1".to_owned(),
        size: 0,
        lease: 0,
        prev_kv: false,
    }
}

/// Blocks the responses to an application's latest call, and then continues as `then=` says.
fn lost_answer(strike: &mut Strike<'_>) -> Parts {
    let Some(caller) = choose_caller(strike, |_| true) else { return Vec::new() };
    strike.members = vec![caller.latest_callee()];
    let responses = strike.view.sides(&strike.members, &[caller.host], Direction::OneWay);
    // A watch loses either the confirmation of its creation, or only the events after that.
    let from =
        if caller.opens_watch { *strike.stream.pick(&[NOW, WATCH_CREATION_TIME]) } else { NOW };
    // The call gets `COMMIT_TIME` to take effect before a reset or a kill.
    let late = COMMIT_TIME + strike.lasts;
    match strike.word("then") {
        "silence" => partition_and_reset(&responses, from, late, late),
        "delay" => partition(&responses, from, late),
        then @ ("crash" | "kill") => {
            if then == "kill" {
                strike.members = vec![caller.host];
            }
            let crash = vec![(COMMIT_TIME, Action::Kill(strike.targets())), (late, strike.start())];
            [crash, partition_and_reset(&responses, from, COMMIT_TIME, COMMIT_TIME)].concat()
        }
        "timeout" if strike.view.has_free_peer_links() => {
            // The member can still propose the call, but does not learn that it is committed.
            let peers = strike.view.others(&strike.members);
            let inbound = strike.view.sides(&peers, &strike.members, Direction::OneWay);
            partition(&inbound, NOW, BEYOND_REQUEST_TIMEOUT)
        }
        // This is `reset`, and also `timeout` while another fault has the peer links.
        _ => partition_and_reset(&responses, from, COMMIT_TIME, COMMIT_TIME),
    }
}

/// Keeps an application from renewing its lease, for somewhat less or more than the TTL.
fn lease_timeout(strike: &mut Strike<'_>) -> Parts {
    let Some(&Caller { host, ttl: Some(ttl), .. }) =
        choose_caller(strike, |caller| caller.ttl.is_some())
    else {
        return Vec::new();
    };
    // Clients renew after a third of the TTL, so a shorter fault can also end the lease.
    strike.lasts = match strike.word("length") {
        "shorter" => strike.stream.duration(ttl / 2, ttl),
        // This is `longer`.
        _ => EXPIRY_LAG + strike.stream.duration(ttl, ttl * 3 / 2),
    };
    strike.members = vec![host];
    match strike.word("by") {
        "pause" => {
            strike.between(Action::Pause(strike.targets()), Action::Resume(strike.targets()))
        }
        // This is `cut`.
        _ => isolate(strike, host, strike.lasts),
    }
}

/// Breaks an application's connections, and advances the revision before it can watch again.
fn broken_watch(strike: &mut Strike<'_>) -> Parts {
    let Some(caller) = choose_caller(strike, |caller| caller.is_watching) else {
        return Vec::new();
    };
    // The partition outlasts the writes and the compaction below.
    let until = strike.lasts + 3 * COMMIT_TIME;
    let reset = *strike.stream.pick(&[NOW, until]);
    let mut parts = partition_and_reset(&strike.view.links_of(&[caller.host]), NOW, reset, until);
    // A watch can still begin at the compacted revision, so one write would not be enough.
    parts.extend([(strike.lasts, sent(tick())), (strike.lasts, sent(tick()))]);
    let compact = Request::Compact { revision: None, physical: false };
    if strike.chance("compact") {
        parts.push((strike.lasts + COMMIT_TIME, sent(compact)));
    }
    parts
}

fn leaderless_member(strike: &mut Strike<'_>) -> Parts {
    let Some(caller) = choose_caller(strike, |_| true) else { return Vec::new() };
    if !strike.view.has_free_peer_links() {
        return Vec::new();
    }
    let member = *strike.stream.pick(&caller.callees);
    partition(&strike.view.links_of(&[member]), NOW, strike.lasts)
}

/// Isolates a member, shows an application a newer revision on another one, and then leaves it only
/// the isolated member.
fn stale_member(strike: &mut Strike<'_>) -> Parts {
    let Some(caller) = choose_caller(strike, |_| true) else { return Vec::new() };
    if !strike.view.has_free_peer_links() {
        return Vec::new();
    }
    // A former leader is a whole term behind, whereas a follower only lacks some revisions. Both
    // cases are tried.
    let any = *strike.stream.pick(&strike.view.others(&[caller.latest_callee()]));
    let stale = *strike.stream.pick(&[any, strike.view.leader.unwrap_or(any)]);
    let others = strike.view.others(&[stale]);
    // Until `turn`, the application talks to the others, and learns of a newer revision. From then
    // on it can reach only the stale member. The fractions are chosen values: the write only has to
    // come before `turn`.
    let turn = strike.lasts * 2 / 5;
    let away =
        |members: &[MemberIndex]| strike.view.sides(&[caller.host], members, Direction::Both);
    [
        partition(&strike.view.links_of(&[stale]), NOW, strike.lasts),
        partition_and_reset(&away(&[stale]), NOW, NOW, turn),
        vec![(turn * 3 / 4, sent_to(strike.view.named(&others).pop(), tick()))],
        partition_and_reset(&away(&others), turn, turn, strike.lasts),
    ]
    .concat()
}

fn silent_connection(strike: &mut Strike<'_>) -> Parts {
    let Some(caller) = choose_caller(strike, |_| true) else { return Vec::new() };
    let member = *strike.stream.pick(&caller.callees);
    vec![(NOW, Action::HalfOpen(strike.view.sides(&[caller.host], &[member], Direction::OneWay)))]
}

/// Each use of a simple token renews it, so the token expires only if the application cannot reach
/// the cluster.
fn token_expiry(strike: &mut Strike<'_>) -> Parts {
    let Some(caller) = choose_caller(strike, |caller| caller.has_token) else { return Vec::new() };
    let ttl_s = Config::of_readable(&strike.view.flags[caller.latest_callee()]).auth_token_ttl_s;
    // etcd notices the expiry up to `EXPIRY_LAG` late, and as much again is a margin.
    isolate(strike, caller.host, Duration::from_secs(ttl_s) + 2 * EXPIRY_LAG)
}
