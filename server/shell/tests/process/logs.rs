//! Slow requests and compactions are logged with the messages and fields of a real etcd.

use serde_json::{Map, Value};

use crate::support::grpc::Client;
use crate::support::member::{Cluster, Member, Scratch, both_servers};

/// Fields whose values depend on the time, the port or the layout of the file.
const VARYING: [&str; 8] = [
    "ts",
    "start time",
    "time spent",
    "took",
    "current-db-size-bytes",
    "current-db-size",
    "current-db-size-in-use-bytes",
    "current-db-size-in-use",
];

/// The lines with a message, with only the names of the fields that vary.
fn lines(member: &Member, message: &str) -> Vec<Map<String, Value>> {
    let log = member.log();
    let all = log.lines().filter_map(|line| serde_json::from_str::<Map<String, Value>>(line).ok());
    let steady = |mut line: Map<String, Value>| {
        line.remove("caller");
        for (name, value) in &mut line {
            *value = match (name.as_str(), value.as_str()) {
                (name, _) if VARYING.contains(&name) => Value::Null,
                ("remote", Some(address)) => address.split(':').next().into(),
                // The spaces of Go's text format differ between builds, and so do its brackets.
                (_, Some(text)) => text.replace([' ', '<', '>', '{', '}'], "").into(),
                _ => continue,
            };
        }
        line
    };
    all.filter(|line| line["msg"] == message).map(steady).collect()
}

#[test]
fn slow_requests_and_compactions_are_logged_as_by_etcd() {
    if scripts::peers::minor() == "3.5" {
        return println!("3.5 has no limit on unary calls to set");
    }
    let all = both_servers("slow_requests_and_compactions_are_logged").map(|program| {
        let scratch = Scratch::new("slow-log");
        let mut cluster = Cluster::new(&scratch, &["n1"]);
        let limits = ["--warning-unary-request-duration=1ns", "--warning-apply-duration=1ns"];
        cluster.flags.extend(limits.map(str::to_owned));
        let mut member = cluster.start(0, &program);
        member.wait_until_it_says("ready to serve client requests");
        member.wait_until_it_says("cluster version");
        let client = Client::connect(member.client_port);
        let calls = [
            r#"KV/Put {"key":"YQ==","value":"c2VjcmV0"}"#,
            r#"KV/Range {"key":"YQ==","range_end":"eg==","limit":"5"}"#,
            concat!(
                r#"KV/Txn {"compare":[{"target":"MOD","key":"YQ==","mod_revision":"2"}],"#,
                r#""success":[{"request_put":{"key":"YQ==","value":"c2VjcmV0"}}],"#,
                r#""failure":[{"request_range":{"key":"YQ=="}}]}"#
            ),
            r#"KV/Compact {"revision":"3","physical":true}"#,
            r#"KV/DeleteRange {"key":"YQ=="}"#,
            r#"Auth/UserAdd {"name":"a","password":"secret"}"#,
        ];
        for call in calls {
            client.call(&format!("/etcdserverpb.{call}"));
        }
        member.wait_until(|member| lines(member, "request stats").len() == calls.len());
        member.wait_until_it_says("storing new hash");
        assert!(!member.log().contains("secret"), "{program:?}");
        let mut found = lines(&member, "apply request took too long");
        found.retain(|line| line["request"].as_str().is_some_and(|it| it.contains("limit:5")));
        let others = [
            "request stats",
            "compact tree index",
            "finished scheduled compaction",
            "storing new hash",
        ];
        found.extend(others.iter().flat_map(|message| lines(&member, message)));
        assert_eq!(found.len(), 1 + calls.len() + 3, "{program:?}: {found:#?}");
        // The IDs in a response's header are varints, and depend on the ports.
        for line in &mut found {
            line.remove("response size");
            line.entry("response").and_modify(|it| {
                *it = it.as_str().and_then(|text| text.split("size").next()).into();
            });
        }
        found
    });
    let all: Vec<_> = all.collect();
    for (theirs, ours) in all[0].iter().zip(&all[all.len() - 1]) {
        assert_eq!(theirs, ours);
    }
}
