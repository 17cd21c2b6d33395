//! Membership changes and other administrative calls, made while faults are active.
//!
//! Each step depends on the previous one, and is skipped if that failed or is still in flight. A
//! removed member rejoins as a new member on an empty disk.

use std::time::Duration;

use detsim_kernel::seed::{Draw, Stream};
use detsim_language::ast::{Action, Flag, Operation, Request, StartAction, Target};
use detsim_language::value::Settings;
use detsim_record::{DowngradeAction, MemberIndex};

use super::Parts;
use super::view::View;

/// A valid downgrade target.
const DOWNGRADE: &str = "3.6";

/// The cluster is never deliberately shrunk below this many voters.
const VOTERS_MIN: usize = 3;

/// Draws a membership change.
pub fn membership(settings: &Settings, view: &View, stream: &mut Stream, lasts: Duration) -> Parts {
    let now = Duration::ZERO;
    if view.is_config_uncertain {
        return vec![(now, ask(Request::MemberList { serializable: false }))];
    }
    let (change, late) = (stream.pick(settings.words("change")).clone(), lasts / 2);
    let mut spare = view.spare.clone();
    stream.shuffle(&mut spare);
    match (change.as_str(), spare.first()) {
        ("grow", Some(&index)) => {
            let member = view.names[index].clone();
            let add = ask(Request::MemberAdd { member, learner: false, urls: None });
            vec![(now, add), (late, join(view, index))]
        }
        ("learner", Some(&index)) => {
            let member = view.names[index].clone();
            let add = ask(Request::MemberAdd { member: member.clone(), learner: true, urls: None });
            let promote = ask(Request::MemberPromote { member });
            let mut parts = vec![(now, add)];
            if stream.below(2) == 0 {
                // Promoting a learner that has not started must be rejected.
                parts.push((late, promote.clone()));
            }
            parts.extend([(late, join(view, index)), (lasts, promote)]);
            parts
        }
        ("shrink", _) if view.voters > VOTERS_MIN => {
            let Some(index) = leaver(settings, view, stream) else { return Vec::new() };
            let member = view.names[index].clone();
            vec![
                (now, ask(Request::MemberRemove { member })),
                (lasts, Action::Kill(view.named(&[index]))),
                // Restarts the member if its removal failed.
                (lasts, Action::Start(StartAction::plain(view.named(&[index])))),
            ]
        }
        ("replace", _) => {
            let Some(index) = leaver(settings, view, stream) else { return Vec::new() };
            let member = view.names[index].clone();
            let add = Request::MemberAdd { member: member.clone(), learner: false, urls: None };
            vec![
                (now, ask(Request::MemberRemove { member })),
                (late, Action::Kill(view.named(&[index]))),
                (late, ask(add)),
                (lasts, join(view, index)),
                (lasts, Action::Start(StartAction::plain(view.named(&[index])))),
            ]
        }
        _ => Vec::new(),
    }
}

/// Draws a leadership transfer.
pub fn move_leader(view: &View, stream: &mut Stream) -> Parts {
    let to = view.role("follower", stream);
    let named = view.named(&to).into_iter();
    named.map(|to| (Duration::ZERO, ask(Request::MoveLeader { to }))).collect()
}

/// Draws the members to defragment.
pub fn defragment(settings: &Settings, view: &View, stream: &mut Stream) -> Parts {
    let targets = view.named(&view.targets(settings, stream)).into_iter();
    let ask = |via| Action::Ask(Box::new(operation(Request::Defragment, Some(via))));
    targets.map(|via| (Duration::ZERO, ask(via))).collect()
}

/// Draws one administrative call, or two back to back.
pub fn call(settings: &Settings, view: &View, stream: &mut Stream) -> Parts {
    let via = view.named(&view.role("one", stream)).pop();
    let requests = match stream.pick(settings.words("what")).as_str() {
        "compact" => {
            vec![Request::Compact { revision: None, physical: stream.chance_per_10k(2_500) }]
        }
        "hash" => vec![Request::Hash { revision: stream.below(2) as i64 }],
        "defragment" => vec![Request::Defragment],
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
        _ => vec![Request::MemberList { serializable: stream.below(4) == 0 }],
    };
    let ask = |request| Action::Ask(Box::new(operation(request, via.clone())));
    requests.into_iter().map(|request| (Duration::ZERO, ask(request))).collect()
}

/// Updates two members to their current URLs: no-op configuration changes, the second requested
/// while the first is in flight.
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
fn leaver(settings: &Settings, view: &View, stream: &mut Stream) -> Option<MemberIndex> {
    let drawn = view.targets(settings, stream);
    view.lost.first().or(drawn.first()).copied()
}

fn operation(request: Request, via: Option<Target>) -> Operation {
    Operation { request, via, timeout: None, expect: Vec::new() }
}

fn ask(request: Request) -> Action {
    Action::Ask(Box::new(operation(request, None)))
}

fn join(view: &View, member: MemberIndex) -> Action {
    let (targets, flags) = (view.named(&[member]), vec![Flag::existing()]);
    Action::Start(StartAction { targets, wipe: true, flags })
}
