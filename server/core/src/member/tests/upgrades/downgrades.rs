//! Cluster downgrades: the responses, the effects on members, and completion.

use std::time::Duration;

use prost::Message as _;

use crate::api::{ApiError, Request, Response};
use crate::config::CompatVersion;
use crate::member::tests::cluster::Cluster;
use crate::member::tests::put;
use crate::proto::etcdserverpb as pb;
use crate::proto::etcdserverpb::downgrade_request::DowngradeAction;
use crate::storage::log::{EntryKind, LogEntry};

const SECOND: Duration = Duration::from_secs(1);

fn cluster_of(size: usize, compat: CompatVersion) -> Cluster {
    let mut cluster = Cluster::new(size);
    cluster.configs.iter_mut().for_each(|config| config.compat = compat);
    cluster.start_all();
    cluster.run(6 * SECOND);
    cluster
}

fn request(action: i32, version: &str) -> Request {
    Request::Downgrade(pb::DowngradeRequest { action, version: version.to_owned() })
}

/// Sends a downgrade request and returns the version in the response.
fn ask(
    cluster: &mut Cluster,
    index: usize,
    action: DowngradeAction,
    version: &str,
) -> Result<String, ApiError> {
    match cluster.ask(index, request(action as i32, version))? {
        Response::Downgrade(response) => {
            assert!(response.header.is_some_and(|header| header.revision > 0));
            Ok(response.version)
        }
        other => panic!("{other:?}"),
    }
}

fn info(cluster: &mut Cluster, index: usize) -> (String, pb::DowngradeInfo) {
    let request = Request::Status(pb::StatusRequest::default());
    let Ok(Response::Status(status)) = cluster.ask(index, request) else { panic!("status") };
    (status.storage_version, status.downgrade_info.unwrap_or_default())
}

#[test]
fn only_the_version_just_below_is_accepted_and_only_once() {
    for (compat, below, cluster_version) in
        [(CompatVersion::V3_6, "3.5", "3.6"), (CompatVersion::V3_7, "3.6", "3.7")]
    {
        let mut cluster = cluster_of(1, compat);
        let target = &mut cluster;
        let validate = DowngradeAction::Validate;
        for accepted in [below.to_owned(), format!("{below}.7"), format!("{below}.7-rc")] {
            assert_eq!(ask(target, 0, validate, &accepted).as_deref(), Ok(cluster_version));
        }
        for text in ["junk", "", "3", "v3.5"] {
            let wrong = Err(ApiError::WrongDowngradeFormat);
            assert_eq!(ask(target, 0, validate, text), wrong, "{text}");
            assert_eq!(ask(target, 0, DowngradeAction::Enable, text), wrong, "{text}");
        }
        for other in ["3.1", cluster_version, "4.5"] {
            let invalid = Err(ApiError::InvalidDowngradeTarget);
            assert_eq!(ask(target, 0, DowngradeAction::Enable, other), invalid);
        }
        assert_eq!(target.ask(0, request(7, below)).unwrap_err(), ApiError::UnknownMethod);
        let enabled = ask(target, 0, DowngradeAction::Enable, below);
        assert_eq!(enabled.as_deref(), Ok(cluster_version));
        let reported = info(target, 0).1;
        assert_eq!((reported.enabled, reported.target_version), (true, format!("{below}.0")));
        let again = ask(target, 0, DowngradeAction::Enable, below);
        assert_eq!(again, Err(ApiError::DowngradeInProcess));
        assert!(target.has_line(
            0,
            "reject downgrade request error=etcdserver: cluster has a downgrade job in progress"
        ));
    }
}

#[test]
fn a_downgrade_that_is_cancelled_leaves_the_cluster_as_it_was() {
    let mut cluster = cluster_of(1, CompatVersion::V3_6);
    let cancel = DowngradeAction::Cancel;
    assert_eq!(ask(&mut cluster, 0, cancel, "").as_deref(), Ok("3.6"));
    let text = "failed to cancel downgrade error=etcdserver: no inflight downgrade job";
    assert!(cluster.has_line(0, text));
    ask(&mut cluster, 0, DowngradeAction::Enable, "3.5").expect("enabled");
    cluster.run(12 * SECOND);
    assert_eq!(info(&mut cluster, 0).0, "3.5.0");
    assert!(cluster.has_line(0, "Cluster version downgrade detected, forcing snapshot"));
    assert!(cluster.has_line(0, "snapshot-forced=true"));
    assert!(cluster.has_line(0, "remotes server has mismatching etcd version"));
    let lower = ask(&mut cluster, 0, DowngradeAction::Enable, "3.5");
    assert_eq!(lower, Err(ApiError::InvalidDowngradeTarget));
    assert_eq!(ask(&mut cluster, 0, cancel, "").as_deref(), Ok("3.5"));
    cluster.run(9 * SECOND);
    let (storage, reported) = info(&mut cluster, 0);
    assert_eq!((storage.as_str(), reported), ("3.6.0", pb::DowngradeInfo::default()));
    assert!(!cluster.has_line(0, "the cluster has been downgraded"));
}

#[test]
fn version_3_5_applies_a_downgrade_without_responding() {
    let mut cluster = cluster_of(1, CompatVersion::V3_5);
    let cancelled = ask(&mut cluster, 0, DowngradeAction::Cancel, "");
    assert_eq!(cancelled, Err(ApiError::NoInflightDowngrade));
    let valid = ask(&mut cluster, 0, DowngradeAction::Validate, "3.4");
    assert_eq!(valid.as_deref(), Ok("3.5.0"));
    let enabled = ask(&mut cluster, 0, DowngradeAction::Enable, "3.4");
    assert_eq!(enabled, Err(ApiError::Timeout));
    let again = ask(&mut cluster, 0, DowngradeAction::Enable, "3.4");
    assert_eq!(again, Err(ApiError::DowngradeInProcess));
    assert!(cluster.has_line(0, "The server is ready to downgrade"));
    assert_eq!(ask(&mut cluster, 0, DowngradeAction::Cancel, ""), Err(ApiError::Timeout));
    let cancelled = ask(&mut cluster, 0, DowngradeAction::Cancel, "");
    assert_eq!(cancelled, Err(ApiError::NoInflightDowngrade));
}

#[test]
fn a_cluster_is_downgraded_member_by_member_and_upgraded_again() {
    for (new, old, target, again) in [
        (CompatVersion::V3_6, CompatVersion::V3_5, "3.5", "3.4"),
        (CompatVersion::V3_7, CompatVersion::V3_6, "3.6", "3.5"),
    ] {
        let mut cluster = cluster_of(3, new);
        cluster.ask(1, put("k", "v")).expect("put");
        ask(&mut cluster, 1, DowngradeAction::Enable, target).expect("enabled");
        cluster.run(10 * SECOND);
        for index in 0..3 {
            assert!(cluster.has_line(index, "The server is ready to downgrade"));
            cluster.configs[index].compat = old;
            cluster.restart(index);
            assert!(cluster.is_up(index), "{:?}", cluster.host(index).stop);
        }
        cluster.run(20 * SECOND);
        assert!((0..3).any(|index| cluster.has_line(index, "the cluster has been downgraded")));
        ask(&mut cluster, 2, DowngradeAction::Validate, again).expect("nothing is in progress");
        for index in 0..3 {
            cluster.configs[index].compat = new;
            cluster.restart(index);
        }
        cluster.run(6 * SECOND);
        ask(&mut cluster, 0, DowngradeAction::Validate, target).expect("it is as it was");
        cluster.ask(2, put("k", "w")).expect("put");
    }
}

/// Appends an entry that requires 3.6 to a stopped member's log.
fn append_newer(cluster: &mut Cluster, member_index: usize) {
    let log = cluster.host_mut(member_index).log.as_mut().expect("a log");
    let test = pb::DowngradeVersionTestRequest { ver: "3.6.0".to_owned() };
    let request = pb::InternalRaftRequest {
        header: Some(pb::RequestHeader { id: 77, ..pb::RequestHeader::default() }),
        downgrade_version_test: Some(Box::new(test)),
        ..pb::InternalRaftRequest::default()
    };
    let last = log.entries.last().expect("entries");
    let entry = LogEntry {
        kind: EntryKind::Normal,
        term: last.term,
        index: last.index + 1,
        data: request.encode_to_vec().into(),
    };
    log.entries.push(entry);
}

#[test]
fn a_downgrade_waits_for_a_snapshot_to_cover_newer_entries() {
    let mut cluster = cluster_of(1, CompatVersion::V3_6);
    cluster.kill(0);
    append_newer(&mut cluster, 0);
    cluster.start(0);
    cluster.run(6 * SECOND);
    ask(&mut cluster, 0, DowngradeAction::Enable, "3.5").expect("enabled");
    cluster.run(10 * SECOND);
    assert!(cluster.has_line(
        0,
        "failed to update storage version cluster-version=3.5.0 error=cannot downgrade storage, \
         WAL contains newer entries, as the target version (3.5.0) is lower than the version \
         (3.6.0) detected from WAL logs"
    ));
    assert!(cluster.has_line(0, "The server is ready to downgrade"));
    assert_eq!(info(&mut cluster, 0).0, "3.5.0");
}

#[test]
fn version_3_5_panics_on_an_entry_that_requires_3_6() {
    for (compat, is_known) in [(CompatVersion::V3_5, false), (CompatVersion::V3_6, true)] {
        let mut cluster = cluster_of(1, compat);
        cluster.kill(0);
        append_newer(&mut cluster, 0);
        cluster.start(0);
        cluster.run(6 * SECOND);
        assert_eq!(cluster.is_up(0), is_known);
        if !is_known {
            let stop = cluster.host(0).stop.as_ref().expect("stopped");
            assert_eq!((stop.exit_code, stop.reason.as_str()), (2, "not implemented apply"));
        }
    }
}
