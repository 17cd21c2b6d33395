//! Tests that a release means the same on every machine. Downloads come from a local server.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::PathBuf;

use super::{Workdir, failed_in_the_sandbox, read, shell};

/// Serves a directory over HTTP on loopback, until the tests end. Returns its URL.
#[allow(clippy::disallowed_methods, reason = "it is a real server")]
fn serve(directory: PathBuf) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|it| !it.is_empty()).collect();
            let body = std::fs::read(directory.join(&head[0].split(' ').nth(1).unwrap()[1..]));
            let status = if body.is_ok() { "200 OK" } else { "404 Not Found" };
            write!(stream, "HTTP/1.0 {status}\r\n\r\n").unwrap();
            stream.write_all(&body.unwrap_or_default()).unwrap();
        }
    });
    url
}

/// Packs an etcd as its releases are packed. Returns its version.
fn publish(workdir: &Workdir, etcd: &str) -> String {
    let version = shell(workdir, &format!("{etcd} --version | sed -n 's/^etcd Version: //p'"));
    let version = version.trim();
    let name = format!("etcd-v{version}-linux-amd64");
    shell(
        workdir,
        &format!(
            "mkdir -p v{version}/{name}; cd v{version}; cp {etcd} {name}/etcd
         tar -c {name} | gzip -1 >{name}.tar.gz; sha256sum {name}.tar.gz >SHA256SUMS"
        ),
    );
    version.to_owned()
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn without_go_a_release_is_downloaded_and_verified_and_the_plan_says_so() {
    let (workdir, world) = failed_in_the_sandbox("downloaded");
    let version = publish(&workdir, world.split_once("etcd=").unwrap().1);
    let tools = "bash curl cut grep gzip mkdir mktemp mv rm sed sha256sum tail tar uname";
    shell(&workdir, &format!("mkdir bin; ln -s $(command -v {tools}) bin"));
    let url = serve(workdir.0.clone());
    let detsim = |cache: &str, path: &str, line: &str| {
        let variables = format!("PATH=\"{path}\" XDG_CACHE_HOME=$PWD/{cache}");
        shell(&workdir, &format!("! env -i {variables} DETSIM_ETCD_DOWNLOADS={url} $DETSIM {line}"))
    };
    let run =
        format!("run wrong.scenario --seed 1 --shrink 0s --world sandbox --server etcd={version}");
    assert!(detsim("a", "$PWD/bin", &format!("{run} --out got")).contains("unmet"));
    assert!(read(&workdir, "got/wrong-1.plan").contains(" origin=official "));

    // A machine with Go follows the plan.
    shell(&workdir, "rm -r a");
    let again = detsim("b", "$PATH", "replay got/wrong-1.plan");
    assert!(again.contains("downloading") && again.contains("unmet"), "{again}");
    assert!(!again.contains("differ"), "{again}");

    shell(&workdir, "echo >>v*/*.tar.gz");
    let refused = detsim("c", "$PWD/bin", &run);
    assert!(refused.contains("does not have the checksum that SHA256SUMS lists"), "{refused}");
    assert!(!workdir.0.join("c").exists());
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn every_command_of_a_night_works_on_a_machine_with_an_empty_cache() {
    let (workdir, world) = failed_in_the_sandbox("portable");
    let etcd = world.split_once("etcd=").unwrap().1;
    let version = publish(&workdir, etcd);
    let url = serve(workdir.0.clone());
    shell(&workdir, "mkdir bin; ln -s $DETSIM bin/detsim");
    let variables = format!("PATH=$PWD/../bin:$PATH DETSIM_ETCD_DOWNLOADS={url}");
    // A release is named by its version, and the user's own build travels in the bundle.
    let official = format!("etcd={version}-official");
    for (name, server, named) in
        [("release", &*official, &*official), ("own", "etcd=etcd", ".bundle")]
    {
        let on = |machine: &str, line: &str| {
            let cache = format!("XDG_CACHE_HOME=$PWD/../{name}-{machine}-cache");
            shell(&workdir, &format!("cd {name}-{machine}; ! {variables} {cache} {line}"))
        };
        shell(&workdir, &format!("mkdir {name}-ci; cp wrong.scenario {etcd} {name}-ci"));
        let printed = on(
            "ci",
            &format!(
                "detsim nightly wrong.scenario --seeds 1 --shrink 0s --out out --server {server}"
            ),
        );
        shell(
            &workdir,
            &format!("rm -r {name}-ci/etcd {name}-ci-cache || true; mv {name}-ci {name}-laptop"),
        );
        let command =
            printed.lines().find(|line| line.starts_with("  detsim replay")).unwrap().trim();
        assert!(command.ends_with(named), "{command}");
        for report in ["index.html", "night.md", "night.xml"] {
            let report = read(&workdir, &format!("{name}-laptop/out/{report}"));
            assert!(report.contains(command) && !report.contains("-cache"), "{report}");
        }
        let trusted = if name == "own" { " --yes" } else { "" };
        let again = on("laptop", &format!("{command}{trusted}"));
        assert!(again.contains("expect/answer") && !again.contains("differ"), "{again}");
    }
    let pinned = format!("! $DETSIM run wrong.scenario --seed 1 --shrink 0s {world}");
    assert!(shell(&workdir, &pinned).contains(&format!("--server etcd={version}\n")));
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn a_seed_draws_the_same_scenario_without_the_servers_tools() {
    let (workdir, world) = failed_in_the_sandbox("without-tools");
    let etcd = world.split_once("etcd=").unwrap().1;
    let show = "$DETSIM sweep --dry-run --seeds 1..40 --world sandbox --server etcd=./etcd";
    let without = shell(&workdir, &format!("cp {etcd} etcd; {show}"));
    assert!(without.contains("\nrestore "), "none of these seeds restores a backup");
    assert_eq!(without, shell(&workdir, &format!("touch etcdutl; {show}")));
}
