//! Checks the health endpoints of members, and their other HTTP pages except for the metrics.

use detsim_record::{Body, Call, Operation, RaftState, Rule, is_linearizable_health_check};

use crate::check::report::Report;
use crate::check::support::probes::{Probe, split_target};

/// Checks that a health check does not fail for an alarm that the request excludes.
pub(super) fn check_exclusions(request: &Operation, report: &mut Report) {
    let Some(Probe { heeded, blamed: Some(alarm) }) = Probe::of(request) else { return };
    report.count(&[Rule::WrongPage], 1);
    if !heeded.contains(&alarm) {
        let fact = format!("failed for the excluded alarm {}", alarm.name());
        report.blame(Rule::WrongPage, request, fact);
    }
}

/// Whether the body of a successful health check says that it passed, and lists the expected
/// checks. Other pages need only the right format, and an unknown path may have any body.
fn is_passing(target: &str, body: &str) -> bool {
    let (path, settings) = split_target(target);
    // As in etcd, the value of this parameter does not matter.
    let is_verbose = settings.iter().any(|it| it.split('=').next() == Some("verbose"));
    let lists = |check: &str| body.lines().any(|line| line == format!("[+]{check} ok"));
    match path {
        "/health" => body.starts_with(r#"{"health":"true""#),
        // Each of these checks must be listed as passed exactly if the request does not exclude it.
        "/readyz" if is_verbose => ["data_corruption", "serializable_read"]
            .into_iter()
            .all(|check| lists(check) != settings.contains(&format!("exclude={check}").as_str())),
        "/debug/vars" => body.starts_with('{') && body.contains(r#""raft.status""#),
        "/version" => body.starts_with(r#"{"etcdserver":"3."#),
        _ if !path.starts_with("/readyz") && !path.starts_with("/livez") => true,
        _ if is_verbose => body.lines().all(|it| it.ends_with("ok") || it.starts_with("warn")),
        _ => body == "ok",
    }
}

/// Checks a page that was served successfully: its body must be right, and its member must have had
/// a leader if the page is a health check that needs one. A request without such a page passes.
/// `states` is empty if the member's raft states are not known.
pub(super) fn check_health(request: &Operation, states: &[&RaftState], report: &mut Report) {
    let (Call::Http { path }, Some(Body::Page(body))) = (&request.call, request.body()) else {
        return;
    };
    report.count(&[Rule::WrongPage], 1);
    if !is_passing(path, body) {
        let text = format!("{path} returned status 200 with the unexpected body {body:?}");
        report.find_in(Rule::WrongPage, &[request], text);
    }
    if !is_linearizable_health_check(path) || states.is_empty() {
        return;
    }
    report.count(&[Rule::HealthyWithoutLeader], 1);
    if states.iter().all(|it| it.leader == 0) {
        let text = format!(
            "the health check {path} passed, although the member had no leader at any time \
             during the request"
        );
        report.find_in(Rule::HealthyWithoutLeader, &[request], text);
    }
}

#[cfg(test)]
mod tests {
    use super::is_passing;

    #[test]
    fn any_value_of_verbose_asks_for_the_list_of_checks() {
        let list = "[+]serializable_read ok\nok";
        assert!(is_passing("/livez?verbose=true", list));
        assert!(!is_passing("/livez?noverbose=1", list));
        assert!(!is_passing("/readyz?verbose=1", "ok"));
    }
}
