//! Tests of parsing, printing and error messages.

use super::super::value::{Entry, Parameter, ValueType};
use super::{Vocabulary, parse};

const VOCABULARY: Vocabulary = Vocabulary {
    workloads: &[Entry {
        name: "mixed",
        needs: &[],
        meaning: "",
        parameters: &[
            Parameter { name: "clients", kind: ValueType::Count, default: "4", meaning: "" },
            Parameter { name: "rate", kind: ValueType::Rate, default: "100/s", meaning: "" },
        ],
    }],
    nemeses: &[Entry {
        name: "partition",
        needs: &[],
        meaning: "",
        parameters: &[
            Parameter { name: "every", kind: ValueType::Span, default: "5s", meaning: "" },
            Parameter {
                name: "shape",
                kind: ValueType::Words(&["leader", "halves"]),
                default: "leader",
                meaning: "",
            },
        ],
    }],
    options: &[Parameter {
        name: "client-timeout",
        kind: ValueType::Duration,
        default: "5s",
        meaning: "",
    }],
    checkers: &["linearizability", "watch"],
    rules: || detsim_record::nameable_rules().collect(),
};

/// Asserts that `text` prints as `canonical`, and that `canonical` round-trips.
fn check(text: &str, canonical: &str) {
    let script = parse("test", text, VOCABULARY).unwrap_or_else(|errors| {
        let shown: Vec<String> = errors.iter().map(ToString::to_string).collect();
        panic!("{}", shown.join("\n"));
    });
    let printed = script.to_string();
    assert_eq!(printed, canonical);
    let again = parse("test", &printed, VOCABULARY).expect("canonical text is legal");
    assert_eq!(again.to_string(), printed);
    let meant = |script: &super::Script| -> Vec<super::Statement> {
        script.statements().cloned().collect()
    };
    assert_eq!(meant(&again), meant(&script));
}

/// Asserts that a statement round-trips, given a cluster of three.
fn same(statement: &str) {
    let text = format!("cluster n1 n2 n3\nmember n4\n{statement}\n");
    check(&text, &text);
}

/// Asserts a statement's errors, given a cluster of three.
fn refused(statement: &str, error: &str) {
    let text = format!("cluster n1 n2 n3\n{statement}\n");
    let errors = parse("test", &text, VOCABULARY).expect_err("it is not legal");
    let shown: Vec<String> = errors.iter().map(ToString::to_string).collect();
    assert_eq!(shown.join("\n"), error);
}

#[test]
fn printing_is_canonical_and_keeps_comments() {
    check(
        "\n\n#A story.\n#\n## Kept.\ncluster   n1 n2  # three?\n\n\n\nrun 120000ms\n  wait 0.5s #why\n\n",
        "# A story.\n#\n## Kept.\ncluster n1 n2 # three?\n\nrun 120s\nwait 500ms # why\n",
    );
}

#[test]
fn story_is_the_leading_comment() {
    let text = "# One.\n#  Two.\n\ncluster n1\n# not this\n";
    let script = parse("test", text, VOCABULARY).expect("legal");
    assert_eq!(script.story(), ["One.", "Two."]);
}

#[test]
fn setup_statements_round_trip() {
    check(
        "needs virtual-time internals\nseed 7\noption client-timeout=2s\n",
        "needs virtual-time internals\nseed 7\noption client-timeout=2s\n",
    );
    check(
        "cluster n1 n2 n3 size=1|3 initial-cluster-token=x snapshot-count=50|100\n",
        "cluster n1 n2 n3 size=1|3 token=x snapshot-count=50|100\n",
    );
    check(
        "seed 7\nfrom 7300ms draw 5 of=disk,network\nfrom 8s draw 0\ncluster n1\n",
        "seed 7\nfrom 7.3s draw 5 of=disk,network\nfrom 8s draw 0\ncluster n1\n",
    );
    same("member n5 name=\"n 5\"");
    same("let old = leader");
}

#[test]
fn actions_round_trip() {
    for action in [
        "start n1 n2 state=existing initial-cluster=n1=${n1.peer},n2=http://10.0.0.9:2380",
        "start all wipe pre-vote=false",
        "restart n1 name=other initial-cluster=\"\"",
        "stop leader",
        "kill minority",
        "power-loss all",
        "pause followers",
        "resume any",
        "partition n1 n2 | rest",
        "partition leader -> rest class=heartbeats",
        "partition n1 | clients",
        "heal",
        "heal n1 -> n2",
        "reset n1 | n2",
        "link n1 -> n2 latency=1ms..5ms loss=2.5% bandwidth=1MB",
        "disk leader hang",
        "disk n1 sync-latency=20ms",
        "disk n1 sync-latency=1ms..8ms tail=5%",
        "disk n4 copy-of n1",
        "clock n1 jump=-1.5s",
        "clock n1 drift=+200ppm",
        "clock n1 wall-drift=-500ppm",
        "clock n1 freeze",
        "clock n1 freeze-wall",
        "kill-at n1 after=sync count=3",
        "kill-at leader before=appends",
        "kill-at n1 n2 never",
        "half-open n1 -> n2 n3",
        "half-open clients -> n1",
        "disk n1 syncs-lie",
        "disk n1 n2 roll-back",
        "disk n1 lose-first-segment",
        "disk n1 read-only",
        "link n1 -> n2 tail=50%",
        "start n1 state=\"exsting\" election-timeout=\"1s\"",
        "processor n1 step=2ms",
        "stall n1 n2 one-in=300 longest=5ms",
        "stall n1 call-sites=10 salt=18446744073709551615 one-in=4 longest=5ms",
        "stall leader functions=30 salt=0 longest=20ms",
        "stall n1 function=\"mvcc.(*store).Compact\" longest=1s",
        "stall n1 never",
    ] {
        same(action);
        same(&format!("at 1.25s {action}\nrun 2s"));
    }
}

#[test]
fn run_statements_round_trip() {
    for statement in [
        "workload mixed clients=8 rate=200/s",
        "nemesis partition every=5s..15s shape=leader,halves",
        "run 120s",
        "wait 2s",
        "settle",
        "converge",
        "converge within=10s",
        "check all",
        "allow finding process/unexpected-exit",
        "check watch linearizability",
    ] {
        same(statement);
    }
}

#[test]
fn expectations_round_trip() {
    for expect in [
        "n1 exits code=1 log=\"cannot fetch cluster info from peer urls\" within=5s",
        "n1 n2 exits",
        "n1 running for=5s",
        "all ready within=3s",
        "n1 log=\"x\"",
        "n1 no-log=\"x\" for=1s",
        "leader",
        "leader in n1 n2 within=3s",
        "leader log=\"became leader\"",
        "leader exits",
        "no-leader in n3",
        "same-data all within=5s",
        "different-data n1 n2",
        "same-cluster n1 n2",
        "different-cluster n1 n3",
        "members n1 n2 n4 via=n1 within=2s",
        "term below=20",
        "reads-succeed",
        "finding replica-divergence",
    ] {
        same(&format!("expect {expect}"));
    }
}

#[test]
fn operations_round_trip() {
    for operation in [
        "put k v via=n1",
        "put k v size=64KB",
        "put \"a=b\" \"two words\" lease=7 prev-kv via=leader timeout=2s; expect unknown",
        "get k prefix rev=4 serializable limit=10 via=n2; expect count=3 revision=4",
        "get a to=z count-only; expect none",
        "get k prefix keys-only sort=mod descending min-mod=3 max-mod=9; expect keys=c,b",
        "txn if version k = 0 then ( txn then put k a and get k ) and get k",
        "delete k prefix prev-kv; expect fail \"etcdserver: no leader\"",
        "txn if value k = a and version k > 0 then put k b and get k else delete k; expect succeeded",
        "compact",
        "compact 7 physical",
        "lease-grant 7 ttl=10s",
        "lease-revoke 7",
        "lease-keep-alive 7",
        "lease-time-to-live 7 keys",
        "lease-list",
        "member-add n4 learner urls=${n4.peer}",
        "member-remove n3",
        "member-update n3 urls=http://10.0.0.9:2380",
        "member-promote n4",
        "member-list serializable",
        "move-leader n2; expect error \"bad leader transferee\"",
        "status via=n1",
        "hash rev=3",
        "alarm-list; expect count=2 corrupt=n3 nospace=nobody",
        "alarm-raise corrupt n3 via=n1",
        "alarm-disarm nospace nobody",
        "alarm-disarm; expect none",
        "defragment via=leader timeout=5s",
        "downgrade validate 3.5.7; expect cluster-version=3.6",
        "downgrade enable 3.5 via=n1; expect fail \"invalid downgrade target version\"",
        "downgrade cancel",
    ] {
        same(operation);
    }
}

#[test]
fn operation_settings_are_accepted_in_any_order() {
    check(
        "cluster n1\nget k via=n1 serializable ; expect value=v\n",
        "cluster n1\nget k serializable via=n1; expect value=v\n",
    );
}

#[test]
fn misspelt_list_items_and_findings_get_suggestions() {
    refused(
        "nemesis partition shape=haves",
        "test:2:19: `shape=` expects one or more of leader, halves, separated by commas, found `haves`; \
         did you mean `halves`?",
    );
    refused(
        "expect finding linearizablity",
        "test:2:16: expected a checker, a rule, or `checker/rule`, found `linearizablity`; did you \
         mean `linearizability`?",
    );
    refused(
        "allow finding wtch/gap",
        "test:2:15: expected a checker, a rule, or `checker/rule`, found `wtch`; did you mean `watch`?",
    );
}

#[test]
fn two_words_that_are_one_are_named() {
    refused(
        "member remove n3",
        "test:2:1: `member remove` is written as one word: `member-remove`",
    );
    refused("expect no leader", "test:2:8: `no leader` is written as one word: `no-leader`");
    refused("at 1s power loss n1", "test:2:7: `power loss` is written as one word: `power-loss`");
}

#[test]
fn foreign_keywords_and_dashed_flags_get_suggestions() {
    refused("sleep 5s", "test:2:1: expected a statement, found `sleep`; did you mean `wait 2s`?");
    refused(
        "at 2s isolate n1",
        "test:2:7: expected an action, found `isolate`; did you mean `partition leader | rest`?",
    );
    refused("zebra", "test:2:1: expected a statement (`detsim list statements`), found `zebra`");
    for (given, column) in [
        ("start n1 --snapshot-count=1000", 10),
        ("start n1 --snapshot-count 1000", 10),
        ("member n4 --snapshot-count=1000", 11),
    ] {
        let reported = format!(
            "test:2:{column}: expected a flag without dashes, found `--snapshot-count`; did you mean \
             `snapshot-count=1000`?"
        );
        refused(given, &reported);
    }
    refused(
        "start n1 --pre-vote --snapshot-count=1000",
        "test:2:10: expected a flag without dashes, found `--pre-vote`; did you mean \
         `pre-vote=true`?",
    );
}

#[test]
fn errors_give_position_expected_tokens_and_a_suggestion() {
    refused(
        "kill laeder",
        "test:2:6: expected a member (n1, n2, n3) or all, leader, follower, followers, minority, \
         majority, any, rest, found `laeder`; did you mean `leader`?",
    );
    refused(
        "expect n1 calling prefix=\"/a\"",
        "test:2:8: only `registered` and `watching` accept `prefix=`",
    );
    refused("hael", "test:2:1: expected a statement, found `hael`; did you mean `heal`?");
    refused(
        "partition n1",
        "test:2:13: expected `clients`, a member (n1, n2, n3) or all, leader, follower, followers, minority, \
         majority, any, rest, `|` or `->`, found the end of the line",
    );
    refused(
        "partition n1 -> n2 class=heartbeat",
        "test:2:20: `class=` expects a class of messages (all, heartbeats, appends, votes, \
         read-index, snapshots), found `heartbeat`; did you mean `heartbeats`?",
    );
    refused(
        "start n1 stat=existing",
        "test:2:10: expected a member (n1, n2, n3) or all, leader, follower, followers, minority, \
         majority, any, rest, `wipe` or an etcd flag with its value, found `stat=existing`; did \
         you mean `state`?",
    );
    refused(
        "workload mixed client=8",
        "test:2:16: expected `clients=` or `rate=`, found `client=8`; did you mean `clients`?",
    );
    refused("workload mixed rate=8", "test:2:16: `rate=` expects a rate like `200/s`, found `8`");
    refused(
        "nemesis partitions",
        "test:2:9: expected a nemesis (partition), found `partitions`; did you mean `partition`?",
    );
    refused(
        "put k v via=n9",
        "test:2:9: `via=` expects a member (n1, n2, n3) or leader, follower, any, found `n9`; did \
         you mean `n1`?",
    );
    refused("put k \"v", "test:2:7: expected a closing `\"`: this quote is never closed");
    refused("member n1", "test:2:8: `n1` is already declared");
    refused("member heal", "test:2:8: `heal` is a keyword: choose another name");
    refused("cluster n4", "test:2:9: a script has only one `cluster`: add hosts with `member`");
    refused(
        "start n1 initial-cluster=n1=${n9.peer}",
        "test:2:10: expected `${MEMBER.peer}` or `${MEMBER.client}` with a declared member",
    );
    refused("run 5", "test:2:5: expected a duration like `1.5s`, found `5`");
    refused(
        "disk n1 hung",
        "test:2:9: expected `copy-of`, a member (n1, n2, n3) or all, leader, follower, followers, \
         minority, majority, any, rest, `sync-latency=`, `bandwidth=`, `iops=`, `hang`, \
         `sync-error`, `write-error`, `full`, `read-only`, \
         `tear-tail`, `corrupt-middle`, `read-error`, `rot`, `lost-write`, `misdirected-write`, \
         `syncs-lie`, `names-lie`, `remember`, `roll-back`, `lose-first-segment`, `lose-last-segment`, \
         `lose-log`, `rot-value`, `wrong-value`, `rot-meta`, `rot-snapshot`, \
         `zero-database`, `lose-database`, `lose-snapshot` or `recover`, found `hung`; did you mean `hang`?",
    );
    refused(
        "clock n1 jump=5",
        "test:2:10: `jump=` expects a duration in whole milliseconds, like `+5s` or `-200ms`, \
         found `5`",
    );
}

#[test]
fn values_of_flags_are_checked_unless_they_are_quoted() {
    refused(
        "start n1 state=exsting",
        "test:2:10: expected `new` or `existing` for `state=`, found `exsting`; did you mean \
         `existing`?",
    );
    refused(
        "start n1 pre-vote=true|flase",
        "test:2:10: expected `true` or `false` for `pre-vote=`, found `flase`; did you mean `false`?",
    );
    refused(
        "start n1 election-timeout=1s",
        "test:2:10: expected a whole number for `election-timeout=`, found `1s`",
    );
}

#[test]
fn faults_that_make_no_sense_are_refused() {
    for (kill, error) in [
        (
            "before=sync after=sync",
            "24: expected `count=`, `power`, `names-only` or `back=`, found `after=sync`",
        ),
        ("never count=2", "18: expected the end of the line, found `count=2`"),
        (
            "after=sync,write",
            "12: `after=` expects an event (write, sync, name, disk, message, heartbeats, \
             appends, votes, read-index, snapshots, stall), found `sync,write`",
        ),
        ("before=sync count=0", "24: `count=` expects a number from 1 to 4294967295, found `0`"),
    ] {
        refused(&format!("kill-at n1 {kill}"), &format!("test:2:{error}"));
    }
    refused(
        "half-open n1 | n2",
        "test:2:11: write `half-open` with `->`, not `|`: the side left of the arrow is not notified",
    );
    refused(
        "watch k as=w\nat 1s watch-events w\nrun 2s",
        "test:3:7: `at` cannot schedule `watch-events`: put it below the `run`",
    );
}

#[test]
fn expectations_name_codes_fields_and_metrics() {
    same("compact 99; expect fail code=OutOfRange");
    same("status; expect quota=2GB db-size<1MB version!=3.5.0 header.raft-term>=2 errors=0");
    same("at 0s get k; expect count>0 kvs.0.value=\"a b\" kvs.0.key=\"\"\nrun 1s");
    same("http /metrics; expect metric=\"a{b=c} <= d\" no-metric=\"e\" metric=\"f > 0.5\"");
    check(
        "cluster n1\nstatus; expect dbSizeInUse < 9 raft_term=2 metric=\"a{b=\\\"c\\\"} 1\"\n",
        "cluster n1\nstatus; expect db-size-in-use<9 raft-term=2 metric=\"a{b=c} = 1\"\n",
    );
    refused(
        "get k; expect vaule=v",
        "test:2:15: no response has a field `vaule`; did you mean `value`?",
    );
    for wrong in ["quota==2GB", "code!=OK", "metric=\"a{b=~c} = 0\"", "no-metric=\"a{b!=c}\""] {
        assert!(parse("it", &format!("cluster n1\nstatus; expect {wrong}"), VOCABULARY).is_err());
    }
    refused("status; expect db-size<big", "test:2:16: `db-size` needs a whole number, found `big`");
}

#[test]
fn watches_stay_open_under_a_name() {
    same("watch k prefix prev-kv progress=100ms stream=s as=w via=n1\nwatch-events w for=2s");
    same("at 0s watch k for=2s; expect none\nat 0s watch k as=w\nat 1s watch-cancel w\nrun 3s");
    refused(
        "watch k as=w\nwatch-cancel w via=n1",
        "test:3:1: `via=` and `timeout=` belong in the line that opens the watch",
    );
}

#[test]
fn a_name_that_is_not_one_word_keeps_its_quotes() {
    same("save \"a b\"\nrestore n1 from=\"a b\"");
    same("watch k as=\"a b\"");
    same("authority \"a b\"");
}

#[test]
fn an_application_is_known_above_its_line_if_a_tab_follows_the_keyword() {
    let text = "cluster n1\napp a1 cmd=\"x ${a2.host}\"\napp\ta2 cmd=x\n";
    assert_eq!(parse("test", text, VOCABULARY).err(), None);
}

#[test]
fn snapshots_are_saved_damaged_and_restored() {
    same("save monday via=n1 timeout=30s; expect fail \"not capable\"\nbackup monday corrupt");
    same("save monday\nsave tuesday\nbackup monday status; expect revision=4 count=2 hash=tuesday");
    same("at 1s save late\nrun 2s\nrestore n1 n2 wipe from=late token=second");
    same(
        "save a\nrestore n4 from=a initial-cluster=n4=${n4.peer} bump-revision=1000 \
         mark-compacted skip-hash-check; expect fail \"data-dir\"",
    );
    refused(
        "save monday\nrestore n1 from=mondy",
        "test:3:12: expected a saved snapshot (monday), found `mondy`; did you mean `monday`?",
    );
    refused(
        "save monday\nbackup mondy corrupt",
        "test:3:8: expected a saved snapshot (monday), found `mondy`; did you mean `monday`?",
    );
    refused(
        "save monday\nrestore n1 from=monday; expect value=v",
        "test:3:23: this statement can only expect `ok`, `fail \"text\"` or `any`",
    );
    refused(
        "save monday\nbackup monday status; expect value=v",
        "test:3:21: `status` can only expect `revision=`, `count=`, `hash=`, `ok`, \
         `fail \"text\"` or `any`",
    );
}

#[test]
fn a_script_without_a_statement_is_refused() {
    for (text, line) in [("", 1), ("# Only a story.\n\n", 2)] {
        let errors = parse("test", text, VOCABULARY).expect_err("it says nothing");
        let expected = format!("test:{line}:1: expected a statement: the script is empty");
        assert_eq!(errors[0].to_string(), expected);
    }
}

#[test]
fn every_wrong_line_is_reported() {
    refused(
        "kil n1\nrun 1s\nhael",
        "test:2:1: expected a statement, found `kil`; did you mean `kill`?\n\
         test:4:1: expected a statement, found `hael`; did you mean `heal`?",
    );
}

#[test]
fn a_statement_needs_a_cluster_above_it() {
    let errors = parse("test", "start n1\n", VOCABULARY).expect_err("no cluster");
    assert_eq!(
        errors[0].to_string(),
        "test:1:1: `start` needs a cluster: put `cluster n1 n2 n3` above it"
    );
}

#[test]
fn repeats_are_indented_and_unrolled() {
    let text = "cluster n1\nrepeat  2 # pin\nput k${round} v\nrepeat 2\n# Why.\nwait ${round}s\nend\nend\n";
    let canonical = "cluster n1\nrepeat 2 # pin\n  put k${round} v\n  repeat 2\n    # Why.\n    \
                     wait ${round}s\n  end\nend\n";
    check(text, canonical);
    let script = parse("test", text, VOCABULARY).expect("it is legal");
    let steps = script.steps();
    let given: Vec<String> = steps[1..].iter().map(|step| step.statement.to_string()).collect();
    assert_eq!(given, ["put k1 v", "wait 1s", "wait 2s", "put k2 v", "wait 1s", "wait 2s"]);
    assert!(!steps[0].is_pinned && steps[1..].iter().all(|step| step.is_pinned));
    assert_eq!(steps[4].location().as_deref(), Some("line 3, round 2 of 2"));
}

#[test]
fn a_wrong_repeat_or_performance_expectation_gets_one_error() {
    for (lines, error) in [
        ("repeat 2\nput k v", "2:1: `repeat` has no `end` below it"),
        ("put k v\nend", "3:1: `end` has no `repeat N` above it"),
        ("repeat 2\nend", "3:1: the `repeat` in line 2 repeats nothing"),
        ("repeat 0\nput k v\nend", "2:1: `repeat` needs 1 to 10000 rounds"),
        ("repeat 200\nrepeat 200\nput k v\nend\nend", "3:1: `repeat` needs 1 to 10000 rounds"),
        ("repeat often\nput k v\nend", "2:8: expected a whole number"),
        ("repeat 2\nmember n2\nend", "3:1: `member` cannot be repeated"),
        ("repeat 2\nkill n${round}\nend", "3:6: expected a member"),
        ("put k ${round}", "2:7: `${round}` has a value only between `repeat N` and `end`"),
        ("expect p101 put < 1s", "2:8: a percentile must be above p0 and at most p100"),
        ("expect p99 pot < 1s", "2:12: expected a request (put, "),
        ("expect outage > 2s", "2:15: expected `<`"),
    ] {
        let errors = parse("", &format!("cluster n1\n{lines}\n"), VOCABULARY).expect_err(lines);
        assert!(errors.len() == 1 && errors[0].to_string()[1..].starts_with(error), "{errors:?}");
    }
}

#[test]
fn performance_expectations_round_trip() {
    same("expect p99.9 put < 20ms last=5s");
    same("expect max serializable-get < 1s");
    same("expect outage < 2s");
    same("expect errors all < 0.5%");
    same("expect throughput write > 100/s");
    let short = "expect median < 5ms";
    let long = "expect p50 all < 5ms";
    check(
        &format!("cluster p1\n{short}\nexpect p1 ready\n"),
        &format!("cluster p1\n{long}\nexpect p1 ready\n"),
    );
}

#[test]
fn a_host_may_be_named_partition() {
    let script = "cluster partition\npartition partition | rest\n";
    check(script, script);
}
