//! Tests that detcd and etcd fire the same Prometheus alerts under the same faults. The test takes
//! minutes. It needs `prometheus`, `promtool` and `strace` on the `PATH`.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use regex_lite::Regex;

use crate::support::grpc::Client;
use crate::support::member::{Cluster, Member, Scratch, both_servers, detcd, exchange, free_port};

/// These may also fire because the machine is busy.
const OF_LATENCY: [&str; 4] = ["SlowRequests", "SlowPeers", "SlowFsyncs", "SlowCommits"];
const QUOTA_BYTES: usize = 16 << 20;
/// How long a fault may take to raise its alerts, or these to end.
const PATIENCE: Duration = Duration::from_secs(120);
/// How long a fault goes on after that, for alerts that should not fire.
const AFTERWARDS: Duration = Duration::from_secs(4);

/// A process that ends with the test.
struct Helper(Child);

impl Helper {
    fn start(command: &mut Command) -> Helper {
        let child = command.stderr(Stdio::null()).spawn();
        Helper(child.unwrap_or_else(|error| panic!("{command:?}: {error}")))
    }
}

impl Drop for Helper {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A cluster, and a Prometheus that scrapes it every second.
struct Monitored {
    program: PathBuf,
    cluster: Cluster,
    members: Vec<Member>,
    port: u16,
    _prometheus: Helper,
}

impl Monitored {
    fn start(scratch: &Scratch, program: PathBuf, prometheus: &Path) -> Monitored {
        let mut cluster = Cluster::new(scratch, &["n1", "n2", "n3"]);
        cluster.flags =
            vec!["--metrics=extensive".into(), format!("--quota-backend-bytes={QUOTA_BYTES}")];
        let mut members = cluster.start_all(&[&program; 3]);
        members.iter_mut().for_each(Member::wait_until_ready);
        let targets: Vec<_> =
            members.iter().map(|it| format!("127.0.0.1:{}", it.client_port)).collect();
        let config = serde_json::json!({
            "global": { "scrape_interval": "1s", "evaluation_interval": "1s" },
            "rule_files": [scratch.write("alerts.yml", include_str!("alerts.yml"))],
            "scrape_configs": [{ "job_name": "etcd", "static_configs": [{ "targets": targets }] }],
        });
        let port = free_port();
        let _prometheus = Helper::start(Command::new(prometheus).args([
            format!("--config.file={}", scratch.write("prometheus.yml", config.to_string())),
            format!("--storage.tsdb.path={}", scratch.path("series").display()),
            format!("--web.listen-address=127.0.0.1:{port}"),
        ]));
        let monitored = Monitored { program, cluster, members, port, _prometheus };
        let began = Instant::now();
        let up = "GET /api/v1/query?query=sum(up) HTTP/1.0\r\n\r\n";
        while !exchange(port, up).is_some_and(|answer| answer.contains(r#","3"]"#)) {
            assert!(began.elapsed() < PATIENCE, "Prometheus does not scrape the members");
            sleep(Duration::from_millis(200));
        }
        monitored
    }

    fn firing(&self) -> BTreeSet<String> {
        let answer = exchange(self.port, "GET /api/v1/alerts HTTP/1.0\r\n\r\n").expect("it runs");
        let names = Regex::new(r#""alertname":"(\w+)""#).expect("it is one");
        names.captures_iter(&answer).map(|found| found[1].to_owned()).collect()
    }

    /// Repeats `act` until all `expected` alerts have fired. No others may, but those `tolerated`.
    fn expect(
        &mut self,
        expected: &[&str],
        tolerated: &[&str],
        mut act: impl FnMut(&mut Monitored),
    ) {
        let began = Instant::now();
        let mut fired = BTreeSet::new();
        let mut complete = None::<Instant>;
        while complete.is_none_or(|since| since.elapsed() < AFTERWARDS) {
            act(self);
            fired.extend(self.firing());
            if expected.iter().all(|name| fired.contains(*name)) {
                complete.get_or_insert_with(Instant::now);
            }
            assert!(began.elapsed() < PATIENCE, "{:?}: {fired:?}, not {expected:?}", self.program);
        }
        println!("{:?}: {fired:?}", self.program);
        fired.retain(|name| ![expected, tolerated, &OF_LATENCY].concat().contains(&name.as_str()));
        assert!(fired.is_empty(), "{:?}: {fired:?} beside {expected:?}", self.program);
    }

    /// Waits until the members are ready and no alert fires.
    fn recover(&mut self) {
        self.members.iter_mut().for_each(Member::wait_until_ready);
        let began = Instant::now();
        while self.firing().iter().any(|name| !OF_LATENCY.contains(&name.as_str())) {
            assert!(began.elapsed() < PATIENCE, "{:?}: {:?} go on", self.program, self.firing());
            sleep(Duration::from_millis(500));
        }
    }

    /// Makes so many puts at the first member at once, each with a deadline of 300 ms.
    fn put(&self, count: usize, value_bytes: usize) {
        let value = "YWFh".repeat(value_bytes / 3);
        let put =
            format!(r#"grpc-timeout=300m /etcdserverpb.KV/Put {{"key":"YQ==","value":"{value}"}}"#);
        let port = self.members[0].client_port;
        std::thread::scope(|scope| {
            (0..count).for_each(|_| drop(scope.spawn(|| Client::connect(port).call(&put))));
        });
        sleep(Duration::from_millis(100));
    }

    fn leader(&self) -> Option<&Member> {
        self.members.iter().find(|it| it.get("/metrics").contains("\netcd_server_is_leader 1"))
    }
}

fn go_through_faults(run: &mut Monitored) {
    // A write that coincides with an election fails.
    let of_elections = ["NoLeader", "FailedRequests", "PeerUnreachable"];
    run.expect(&[], &[], |run| run.put(1, 3));

    run.members[2].kill();
    run.expect(&["MemberDown", "PeerUnreachable"], &of_elections, |run| run.put(1, 3));
    run.members[1].kill();
    let down = ["MemberDown", "PeerUnreachable", "InsufficientMembers", "NoLeader"];
    let failing = ["FailedProposals", "FailedRequests", "SlowRequests"];
    run.expect(&[&down[..], &failing].concat(), &[], |run| run.put(8, 3));
    (1..3).for_each(|index| run.members[index] = run.cluster.start(index, &run.program));
    run.recover();

    run.expect(&["LeaderChanges", "MemberDown", "SlowPeers"], &of_elections, |run| {
        if let Some(leader) = run.leader() {
            leader.signal("-STOP");
            sleep(Duration::from_millis(3_000));
            leader.signal("-CONT");
        }
        sleep(Duration::from_millis(500));
    });
    run.recover();

    let follower = (1..3)
        .map(|it| run.members[it].pid())
        .find(|it| Some(*it) != run.leader().map(Member::pid));
    let slow_disk = Helper::start(Command::new("strace").args([
        "--follow-forks",
        "--trace=fdatasync",
        "--inject=fdatasync:delay_enter=700000",
        &format!("--attach={}", follower.expect("one of two follows")),
    ]));
    run.expect(&["SlowFsyncs", "SlowCommits"], &[], |run| run.put(1, 3));
    drop(slow_disk);
    run.recover();

    let full = ["DatabaseGrowth", "LowSpace", "FailedRequests"];
    run.expect(&full, &[], |run| run.put(1, QUOTA_BYTES / 100));
    let client = Client::connect(run.members[0].client_port);
    let status = client.call("/etcdserverpb.Maintenance/Status {}");
    let revision = Regex::new(r#""revision":\s*"(\d+)""#).expect("it is one").captures(&status);
    // The alert ignores a database that is nearly empty, so ten values stay.
    let revision = revision.expect(&status)[1].parse::<u64>().expect("it is a number") - 10;
    client.call(&format!(r#"/etcdserverpb.KV/Compact {{"revision":"{revision}"}}"#));
    // Pages count as free from the next commits on. Roles can be added in spite of the alarm.
    let mut roles = 0;
    run.expect(&["Fragmentation", "LowSpace"], &full, |_| {
        roles += 1;
        client.call(&format!(r#"/etcdserverpb.Auth/RoleAdd {{"name":"r{roles}"}}"#));
        sleep(Duration::from_millis(200));
    });
}

/// The complaints of `promtool check metrics` about a member's page.
fn complaints(scratch: &Scratch, promtool: &Path, member: &Member) -> BTreeSet<String> {
    let answer = member.exchange("GET /metrics HTTP/1.0\r\n\r\n").expect("it answers");
    let page = scratch.write("page", answer.split_once("\r\n\r\n").expect("a body").1);
    let mut check = Command::new(promtool);
    check.args(["check", "metrics"]).stdin(File::open(page).expect("it was written"));
    let printed = check.output().expect("promtool is beside prometheus").stderr;
    String::from_utf8_lossy(&printed).lines().map(str::to_owned).collect()
}

#[test]
#[ignore = "needs etcd and Prometheus: .ci/full alerts"]
fn the_same_faults_raise_the_same_alerts() {
    let prometheus = PathBuf::from("prometheus");
    let all = both_servers().map(|program| {
        let scratch = Scratch::new(if program == detcd() { "alerts" } else { "alerts-etcd" });
        let mut run = Monitored::start(&scratch, program, &prometheus);
        go_through_faults(&mut run);
        complaints(&scratch, &prometheus.with_file_name("promtool"), &run.members[0])
    });
    let all: Vec<_> = all.collect();
    // Some of etcd's own names break Prometheus' conventions.
    let theirs = &all[0];
    let ours = &all[all.len() - 1];
    assert!(ours.is_subset(theirs), "{:#?}", ours - theirs);
    assert_eq!(ours.iter().find(|it| it.contains("help")), None);
}
