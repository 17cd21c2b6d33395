//! Tests of host names in peer URLs. Each server runs in its own Linux namespaces, with only a
//! loopback network and a hosts file that the test writes, so no DNS server is queried.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command};
use std::thread;
use std::time::{Duration, Instant};

use scripts::peers;

use crate::support::member::{Scratch, TIMEOUT, both_servers, command, detcdutl};

/// Prepares the namespaces, and runs its arguments. `$0` is the directory with the two files.
const ISOLATE: &str = "PATH=$PATH:/usr/sbin; ip link set lo up \
    && mount --bind \"$0/hosts\" /etc/hosts \
    && mount --bind \"$0/nsswitch.conf\" /etc/nsswitch.conf \
    && { test ! -d /run/nscd || mount -t tmpfs none /run/nscd; } && exec \"$@\"";

/// A member that is listed by name, and advertises its address.
const IDENTITY: [&str; 4] = [
    "--name=n1",
    "--data-dir=data",
    "--initial-cluster=n1=http://p1.test:2380",
    "--initial-advertise-peer-urls=http://127.0.1.1:2380",
];

const RIGHT: &str = "127.0.1.1 p1.test\n";
const READY: &str = "serving client traffic";
const UNRESOLVED: &str = "failed to resolve URL Host";

/// A machine with a hosts file.
struct Host(Scratch);

impl Host {
    /// `None`, with a note, where namespaces cannot be made.
    fn new(test: &str, hosts: &str) -> Option<Host> {
        let host = Host(Scratch::new(test));
        host.set_hosts(hosts);
        host.0.write("nsswitch.conf", "hosts: files\n");
        let tried = host.isolated(&Command::new("true")).output();
        if tried.is_ok_and(|output| output.status.success()) {
            return Some(host);
        }
        peers::skip("`unshare`, `ip` and `mount` cannot make a private network here");
        None
    }

    /// Rewrites the hosts file in place, so that running programs see it.
    fn set_hosts(&self, hosts: &str) {
        self.0.write("hosts", format!("127.0.0.1 localhost\n{hosts}"));
    }

    fn isolated(&self, inner: &Command) -> Command {
        let mut outer = Command::new("unshare");
        outer.args(["--map-root-user", "--mount", "--net", "sh", "-c", ISOLATE]);
        outer.arg(self.0.path("")).arg(inner.get_program()).args(inner.get_args());
        outer.current_dir(self.0.path(""));
        outer
    }

    fn start(&self, server: &Path) -> Server<'_> {
        let mut inner = command(server);
        inner.args(IDENTITY).arg("--listen-peer-urls=http://127.0.1.1:2380");
        let log = File::create(self.0.path("log")).expect("there is room");
        Server(self, self.isolated(&inner).stderr(log).spawn().expect("it starts"))
    }
}

/// A server's process, killed on drop.
struct Server<'a>(&'a Host, Child);

impl Server<'_> {
    /// Waits until the log has a text this many times.
    fn logs(&self, text: &str, times: usize) {
        let began = Instant::now();
        loop {
            let log = std::fs::read_to_string(self.0.0.path("log")).expect("it is there");
            if log.matches(text).count() >= times {
                return;
            }
            assert!(began.elapsed() < TIMEOUT, "no {text:?} in:\n{log}");
            thread::sleep(Duration::from_millis(20));
        }
    }
}

impl Drop for Server<'_> {
    fn drop(&mut self) {
        let _ = self.1.kill();
        let _ = self.1.wait();
    }
}

#[test]
fn a_member_that_is_listed_by_name_starts() {
    let test = "a_member_that_is_listed_by_name_starts";
    for server in both_servers() {
        let Some(host) = Host::new(test, RIGHT) else { return };
        host.start(&server).logs(READY, 1);
    }
}

#[test]
fn a_member_waits_for_its_name() {
    let test = "a_member_waits_for_its_name";
    for server in both_servers() {
        let Some(host) = Host::new(test, "") else { return };
        let server = host.start(&server);
        // The third attempt is made after two seconds.
        server.logs(UNRESOLVED, 3);
        server.logs("no such host", 3);
        host.set_hosts(RIGHT);
        server.logs(READY, 1);
    }
}

#[test]
fn a_member_whose_name_is_of_another_host_exits() {
    let test = "a_member_whose_name_is_of_another_host_exits";
    for server in both_servers() {
        let Some(host) = Host::new(test, "127.0.1.2 p1.test\n") else { return };
        let mut server = host.start(&server);
        let why = r#"(resolved urls: \"http://127.0.1.1:2380\" != \"http://127.0.1.2:2380\")"#;
        server.logs(why, 1);
        assert_eq!(server.1.wait().expect("it was started").code(), Some(1));
    }
}

#[test]
fn a_restore_resolves_names() {
    let test = "a_restore_resolves_names";
    for tool in peers::is_compared().then(|| peers::tool("etcdutl")).into_iter().chain([detcdutl()])
    {
        let Some(host) = Host::new(test, RIGHT) else { return };
        let mut restore = command(&tool);
        restore.args(["snapshot", "restore", "missing.db"]).args(IDENTITY);
        let output = host.isolated(&restore).output().expect("it runs");
        // The file is opened only once the URLs have matched.
        let printed = String::from_utf8_lossy(&output.stderr);
        assert!(printed.contains("resolved URL Host"), "{printed}");
        assert!(printed.contains("missing.db: no such file"), "{printed}");
    }
}
