//! Tests of `--endpoints`, against real servers on loopback.

use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::{Workdir, text};

/// A cluster of one member.
struct Server {
    process: Child,
    endpoint: String,
}

impl Server {
    fn start(etcd: &Path, directory: &Path) -> Server {
        let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let [endpoint, peer] = listeners.map(|it| format!("http://{}", it.local_addr().unwrap()));
        let mut command = Command::new(etcd);
        command.arg("--data-dir").arg(directory).arg(format!("--initial-cluster=default={peer}"));
        command.args(["--listen-client-urls", &endpoint, "--advertise-client-urls", &endpoint]);
        command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
        command.args(["--heartbeat-interval=20", "--election-timeout=200"]);
        Server { process: command.stderr(Stdio::null()).spawn().unwrap(), endpoint }
    }

    fn ask(&self, etcdctl: &Path, words: &str) -> String {
        let mut command = Command::new(etcdctl);
        command.args([
            "--endpoints",
            &self.endpoint,
            "--dial-timeout=60s",
            "--command-timeout=60s",
        ]);
        let output = command.args(words.split(' ')).output().unwrap();
        assert!(output.status.success(), "{}", text(&output.stderr));
        text(&output.stdout)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = (self.process.kill(), self.process.wait());
    }
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn other_clients_raise_no_alarm_and_keep_their_keys_but_a_split_cluster_is_noticed() {
    let [etcd, etcdctl] = ["etcd", "etcdctl"].map(scripts::peers::tool);
    let workdir = Workdir::new("endpoints");
    let [one, other] = ["one", "other"].map(|name| Server::start(&etcd, &workdir.0.join(name)));
    [&one, &other].into_iter().for_each(|it| _ = it.ask(&etcdctl, "put theirs 0"));
    let run = |workloads: &str, endpoints: &str| {
        let scenario = format!("cluster n1 n2\nstart all\n{workloads}\nrun 1s\ncheck all\n");
        std::fs::write(workdir.0.join("it"), scenario).unwrap();
        workdir.detsim(&["run", "it", "--endpoints", endpoints]).spawn().unwrap()
    };
    let mut running = run("workload register\nworkload append\nworkload watch", &one.endpoint);
    while running.try_wait().unwrap().is_none() {
        one.ask(&etcdctl, "put theirs 1");
    }
    let output = running.wait_with_output().unwrap();
    assert!(output.status.success(), "{}{}", text(&output.stdout), text(&output.stderr));
    assert_eq!(one.ask(&etcdctl, "get --from-key /"), "theirs\n1\n");
    assert_eq!(one.ask(&etcdctl, "get theirs --rev 2"), "theirs\n0\n", "nothing was compacted");
    assert_eq!(run("compact", &one.endpoint).wait().unwrap().code(), Some(2));
    let both = format!("{},{}", one.endpoint, other.endpoint);
    assert_eq!(run("put a 1 via=n1\nget a via=n2", &both).wait().unwrap().code(), Some(1));
}
