//! An operator's requests during faults: membership changes, leadership transfers and maintenance.
//!
//! Each step of a membership change is skipped if the previous one failed or is still in flight. A
//! removed member rejoins as a new member on an empty disk.

use detsim_kernel::seed::{Draw, Stream};
use detsim_language::ast::{Action, Flag, Operation, Request, StartAction, Target};
use detsim_language::value::Parameter;
use detsim_record::{DowngradeAction, MemberIndex};

use super::Kind;
use super::injection::{Injection, Scope};
use super::nemesis::view::View;
use super::nemesis::{Aim, EVERY, FOR, NOW, Nemesis, Parts, Strike, TARGETS, choice};
use crate::cluster::Control;
use crate::cluster::active_faults::ActiveFault;

/// The target version of a downgrade. It is only ever validated, so a member may also refuse it.
const DOWNGRADE: &str = "3.6";

/// The name of the nemesis that changes the membership.
pub const MEMBERSHIP: &str = "membership";

/// `change=shrink` leaves at least this many voters. A replacement may go below it for a while.
const VOTERS_MIN: usize = 3;

pub const KIND: Kind = Kind { nemeses: NEMESES, ..Kind::DEFAULT };

const CHANGES: &[&str] = &["replace", "grow", "shrink", "learner"];

const CALLS: &[&str] = &[
    "compact",
    "hash",
    "member-list",
    "member-update",
    "defragment",
    "alarm-list",
    "alarm-disarm",
    "status",
    "lease-list",
    "downgrade",
    "save",
];

const CHANGE: Parameter =
    choice("change", CHANGES, "replace,grow,shrink,learner", "the kind of membership change");

const NEMESES: &[Nemesis] = &[
    Nemesis::new(MEMBERSHIP, "members are replaced, added and removed, failed members first")
        .takes(&[CHANGE, TARGETS, EVERY, FOR])
        .draws(Aim::Own, membership),
    Nemesis::new("defragment", "members defragment their databases, one or all at once")
        .takes(&[TARGETS, EVERY])
        .draws(Aim::Members, |strike| {
            let targets = strike.targets().into_iter();
            targets.map(|via| (NOW, sent_to(Some(via), Request::Defragment))).collect()
        }),
    Nemesis::new("move-leader", "the leader is asked to transfer leadership to a follower")
        .takes(&[EVERY])
        .draws(Aim::Own, |strike| {
            let followers =
                strike.view.named(&strike.view.role("follower", strike.stream)).into_iter();
            followers.map(|to| (NOW, sent(Request::MoveLeader { to }))).collect()
        }),
    Nemesis::new("calls", "a member is asked for a compaction or other maintenance")
        .takes(&[choice("what", CALLS, "compact,hash,member-list", "the request"), EVERY])
        .draws(Aim::Own, maintenance),
];

/// Implements a client request in an `at` line or a nemesis.
pub fn ask(operation: &mut Operation) -> Injection<'_> {
    let noun = match operation.request {
        Request::MemberAdd { .. }
        | Request::MemberRemove { .. }
        | Request::MemberUpdate { .. }
        | Request::MemberPromote { .. } => Some("membership change"),
        Request::MoveLeader { .. } => Some("leadership transfer"),
        Request::Defragment => Some("defragmentation"),
        Request::Compact { .. } => Some("compaction"),
        Request::AlarmRaise(_) => Some("raised alarm"),
        _ => None,
    };
    // The only member that a request hits is the one that it was sent to.
    let finish = |control: &mut Control<'_>, via: &[MemberIndex]| {
        control.begin_member_fault(ActiveFault::OPERATION, via[0]);
        Ok(())
    };
    Injection { finish, ..Injection::new(Scope::Request(operation)).called(noun) }
}

/// Draws a membership change. While the configuration is uncertain, it asks for the member list
/// instead.
fn membership(strike: &mut Strike<'_>) -> Parts {
    let Strike { view, lasts, .. } = *strike;
    if view.is_config_uncertain {
        return vec![(NOW, sent(Request::MemberList { serializable: false }))];
    }
    let change = strike.word("change");
    let halfway = lasts / 2;
    let mut spare = view.spare.clone();
    strike.stream.shuffle(&mut spare);
    let host = match change {
        "grow" | "learner" => spare.first().copied(),
        "shrink" if view.voters <= VOTERS_MIN => None,
        _ => member_to_remove(strike),
    };
    let Some(host) = host else { return Vec::new() };
    strike.members = vec![host];
    let member = || view.names[host].clone();
    let learner = change == "learner";
    let add = sent(Request::MemberAdd { member: member(), learner, urls: None });
    let remove = sent(Request::MemberRemove { member: member() });
    let flags = vec![Flag::existing()];
    let join = Action::Start(StartAction { targets: strike.targets(), wipe: true, flags });
    let kill = Action::Kill(strike.targets());
    // This start is skipped unless the member's removal has failed.
    let restart = strike.start();
    match change {
        "grow" => vec![(NOW, add), (halfway, join)],
        "learner" => {
            let promote = sent(Request::MemberPromote { member: member() });
            let mut parts = vec![(NOW, add)];
            if strike.stream.one_in(2) {
                // Promoting a learner that has not started must be rejected.
                parts.push((halfway, promote.clone()));
            }
            parts.extend([(halfway, join), (lasts, promote)]);
            parts
        }
        "shrink" => vec![(NOW, remove), (lasts, kill), (lasts, restart)],
        "replace" => {
            vec![(NOW, remove), (halfway, kill), (halfway, add), (lasts, join), (lasts, restart)]
        }
        _ => unreachable!("`{change}` is not in `CHANGES`"),
    }
}

/// Draws one administrative call, or two back to back.
fn maintenance(strike: &mut Strike<'_>) -> Parts {
    let Strike { settings, view, stream, .. } = strike;
    let via = view.named(&view.role("one", stream)).pop();
    let requests = match stream.pick(settings.words("what")).as_str() {
        "compact" => {
            vec![Request::Compact { revision: None, physical: stream.chance_per_10k(5_000) }]
        }
        // Revision 0 is the newest, and revision 1 is often compacted.
        "hash" => vec![Request::Hash { revision: (stream.below(2) as i64).into() }],
        "defragment" => vec![Request::Defragment],
        "save" => vec![Request::Save { backup: "periodic".to_owned() }],
        "alarm-list" => vec![Request::AlarmList],
        "alarm-disarm" => vec![Request::AlarmDisarm(None)],
        "status" => vec![Request::Status],
        "lease-list" => vec![Request::LeaseList],
        "member-update" => same_urls(view, stream),
        "downgrade" => {
            let action = *stream.pick(&[DowngradeAction::Validate, DowngradeAction::Cancel]);
            let version = if action == DowngradeAction::Validate { DOWNGRADE } else { "" };
            vec![Request::Downgrade { action, version: version.to_owned() }]
        }
        "member-list" => vec![Request::MemberList { serializable: stream.one_in(4) }],
        other => unreachable!("`{other}` is not in `CALLS`"),
    };
    requests.into_iter().map(|request| (NOW, sent_to(via.clone(), request))).collect()
}

/// Updates two members to their default peer URLs. These configuration changes have no effect
/// unless a member advertises other URLs. Their purpose is that the second is requested while the
/// first is in flight.
fn same_urls(view: &View, stream: &mut Stream) -> Vec<Request> {
    let mut members = view.healthy.clone();
    stream.shuffle(&mut members);
    let update = |index: &MemberIndex| {
        let member = view.names[*index].clone();
        let urls = format!("${{{member}.peer}}");
        Request::MemberUpdate { member, urls }
    };
    members.iter().take(2).map(update).collect()
}

/// The member to remove, preferring one that has lost synced data.
fn member_to_remove(strike: &mut Strike<'_>) -> Option<MemberIndex> {
    let drawn = strike.view.targets(strike.settings, strike.stream);
    strike.view.lost.first().or(drawn.first()).copied()
}

/// The action that sends a request to the member `via`, or to any member if that is `None`.
pub fn sent_to(via: Option<Target>, request: Request) -> Action {
    Action::Ask(Box::new(Operation { via, ..Operation::new(request) }))
}

/// The action that sends a request to any member that can serve it.
pub fn sent(request: Request) -> Action {
    sent_to(None, request)
}
