//! Tests that expectations of codes, fields, metrics, background requests and open watches can
//! fail. The scenarios in `scenarios/operations/requests` show that they can hold.

use detsim_record::Verdict;

use super::idle::simulate;

#[test]
fn a_wrong_expectation_is_unmet_and_says_what_was_found_also_in_its_plan() {
    for (statements, found) in [
        ("compact 99; expect code=Unavailable", "future revision\" code=OutOfRange"),
        ("compact 99; expect fail \"OutOfRange\"", "future revision\" code=OutOfRange"),
        ("kill n1\nget k; expect code=Unavailable", "without a gRPC status"),
        ("status; expect quota=0", "found db-size-quota=2147483648"),
        ("get k; expect version>1", "found kvs.0.version=1"),
        ("get k; expect quota!=0", "no such field among header.cluster-id"),
        ("compact 99; expect raft-term!=0", "found fail"),
        ("http /metrics; expect metric=\"etcd_server_has_leader < 1\"", "has_leader = 1"),
        ("http /metrics; expect metric=\"etcd_server_has_laeder = 0\"", "no metric etcd_s"),
        ("http /metrics; expect no-metric=\"etcd_server_has_leader\"", "1 such series"),
        ("get k; expect no-metric=\"etcd_nonsense\"", "not in the Prometheus text format"),
        ("at 0s get k; expect value=w\nrun 1s", "\"k\"=\"v\""),
        ("at 999999us get k; expect none\nrun 1s", "count=1"),
        ("kill n1\nat 0s get k via=n1; expect fail\nrun 1s", "was not sent"),
        ("at 0s watch k for=70s; expect none\nrun 1s\nput k w", "events=\"put k w\""),
        ("watch k as=w\nput k w\nwatch-events w; expect none", "events=\"put k w\""),
        ("watch k as=w\nwatch-cancel w\nput k w\nwatch-events w; expect none", "w is not open"),
        ("watch k as=w\nkill n1\nwatch-events w", "connection lost"),
        ("watch k as=w\nkill n1\nwatch-events w; expect events<1", "connection lost"),
        ("put k w\ncompact\nwatch k rev=1; expect fail compact-revision=9", "compact-revision=3"),
        ("watch k as=w\nconverge\nwatch-events w; expect none", "w is not open"),
        ("watch k as=w\nwatch l as=w", "w is already open"),
        ("status; expect leader!=n1", "found leader="),
        ("put k w\ncompact\nwatch k rev=1 as=w\nwatch-events w", "has been compacted"),
        ("pause n1\nwatch k for=1s; expect none", "was not created"),
    ] {
        for wire in ["messages", "bytes"] {
            let text = format!("option wire={wire}\ncluster n1\nstart n1\nput k v\n{statements}\n");
            let record = simulate(&text);
            assert_eq!(record.verdict, Verdict::Unmet, "{statements}: {}", record.reason);
            let given = &record.findings[0].explanation;
            assert!(given.contains(found), "{statements}: {given}");
            assert_eq!(simulate(&record.plan).verdict, Verdict::Unmet, "{}", record.plan);
        }
    }
}

#[test]
fn a_label_value_that_no_series_has_is_listed_as_not_checked_on_either_side() {
    let [right, wrong] =
        ["Put", "Putt"].map(|it| format!("grpc_server_handled_total{{grpc_method={it}}}"));
    for (comparison, listed) in [
        (format!("{right} >= 1"), 0),
        (format!("{wrong} = 0"), 1),
        (format!("{right} >= {wrong}"), 1),
    ] {
        let record = simulate(&format!(
            "cluster n1\nstart n1\nput k v\nhttp /metrics; expect metric=\"{comparison}\"\n"
        ));
        assert_eq!(record.verdict, Verdict::Passed, "{comparison}: {}", record.reason);
        let limits = format!("{:?}", record.execution.limits);
        assert_eq!(limits.matches("Putt").count(), listed, "{comparison}: {limits}");
    }
}

#[test]
fn a_scheduled_request_about_a_member_that_the_run_lacks_is_an_error() {
    let text = "cluster n1 n2 size=1\nstart all\nexpect all ready\n\
        at 1s alarm-raise nospace n2\nrun 2s\n";
    let script = &super::script(text);
    let setup = detsim::run::Setup { scenario: "test", script, seed: 1 };
    let record = detsim::run::run(&setup, &mut detsim::loop_world(script, 1));
    let detsim_record::Ending::HarnessError(what) = &record.execution.ending else {
        panic!("{}", record.reason)
    };
    assert!(what.ends_with("no member or application named n2"), "{what}");
}
