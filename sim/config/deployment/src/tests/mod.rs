//! Reads the configurations in `tests/fixtures/deployments`, and variations of them.

mod closed;
mod launchers;
mod patches;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use detsim_harness::run::VOCABULARY;

use crate::{Deployment, Request};

/// 2027-01-01, a day after the certificates of the fixtures were issued.
const NOW_S: i64 = 1_798_761_600;

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../tests/fixtures/deployments").join(name)
}

fn text_of(name: &str) -> String {
    std::fs::read_to_string(fixture(name)).unwrap()
}

/// Describes a deployment as text: its changes, problems, guesses and statements, or else the
/// error. Panics if the statements do not parse.
fn printed(request: &Request) -> String {
    let deployment = match Deployment::read(request) {
        Ok(deployment) => deployment,
        Err(error) => return error.to_string(),
    };
    let lines =
        [deployment.configuration(), deployment.first_start(Duration::from_secs(9))].concat();
    let script = lines.join("\n");
    if let Err(errors) = detsim_language::parse("it", &script, VOCABULARY) {
        panic!("{}\n{script}", errors[0]);
    }
    let problems = deployment.problems.iter().map(|it| format!("{it} fatal={}", it.is_fatal));
    let problems = problems.chain(deployment.members.iter().map(|it| format!("{:?}", it.volatile)));
    let guesses = deployment.guesses.iter().map(|it| format!("{:?} {}", it.topic, it.what));
    let files = deployment.installation("host", &deployment.members[0]);
    [deployment.changes.clone(), problems.chain(guesses).collect(), files, lines]
        .concat()
        .join("\n")
}

fn of_fixture(name: &str) -> String {
    printed(&Request { files: vec![fixture(name)], now_s: NOW_S, ..Request::default() })
}

/// Writes files into a new directory, and describes the deployment that the first `members` of them
/// define.
fn of_files(members: usize, files: &[(&str, &str)]) -> String {
    with_files(members, files, printed)
}

fn with_files(
    members: usize,
    files: &[(&str, &str)],
    printed: impl Fn(&Request) -> String,
) -> String {
    static CALLS: AtomicU32 = AtomicU32::new(0);
    let unique = format!("{}-{}", std::process::id(), CALLS.fetch_add(1, Ordering::Relaxed));
    let directory = std::env::temp_dir().join(format!("detsim-deployment-{unique}/host"));
    std::fs::create_dir_all(&directory).unwrap();
    files.iter().for_each(|(name, text)| std::fs::write(directory.join(name), text).unwrap());
    let passed = files[..members].iter().map(|(name, _)| directory.join(name)).collect();
    let printed = printed(&Request { files: passed, now_s: NOW_S, ..Request::default() });
    std::fs::remove_dir_all(directory.parent().unwrap()).unwrap();
    printed.replace(&format!("{}/", directory.display()), "")
}

fn of_unit(service: &str) -> String {
    of_files(1, &[("e.service", &format!("[Service]\n{service}\n"))])
}

#[track_caller]
fn assert_has(printed: &str, expected: &[&str]) {
    for text in expected {
        assert!(printed.contains(text), "`{text}` is not in:\n{printed}");
    }
}

#[test]
fn the_manifest_and_the_certificates_of_kubeadm_are_read() {
    let request = Request {
        files: vec![fixture("kubeadm/manifests/etcd.yaml")],
        now_s: NOW_S,
        ..Request::default()
    };
    assert_eq!(Deployment::read(&request).unwrap().release.as_deref(), Some("3.6.5"));
    let peer = "peer.key by=etcd-ca cn=cp-1 names=cp-1,localhost,192.0.2.11,127.0.0.1,::1 \
                usages=server,client expires=18249d";
    assert_has(
        &printed(&request),
        &["cluster cp-1\n", "host cp-1 address=192.0.2.11 hostname=cp-1", peer],
    );
    assert_has(
        &printed(&Request { members: Some(3), ..request.clone() }),
        &[
            "host cp-3 address=192.0.2.13",
            "cn=cp-3 names=cp-3,localhost,192.0.2.13",
            "cp-3=https://192.0.2.13:2380",
        ],
    );
    let late = Request { now_s: NOW_S + 51 * 365 * 86_400, ..request };
    let late = printed(&late);
    assert_has(&late, &["expires=0s"]);
    let problem =
        late.lines().find(|line| line.contains("server.crt: This certificate has expired"));
    assert!(problem.is_some_and(|line| line.ends_with("fatal=true")), "{late}");
}

#[test]
fn members_that_joined_one_by_one_do_so_again() {
    let first = text_of("kubeadm/manifests/etcd.yaml");
    let list =
        "cp-1=https://192.0.2.11:2380,cp-2=https://192.0.2.12:2380,cp-3=https://192.0.2.13:2380";
    let third = first
        .replace("cp-1=https://192.0.2.11:2380", "LIST")
        .replace("cp-1", "cp-3")
        .replace(".11", ".13");
    let third = third.replace("LIST", &format!("{list}\n    - --initial-cluster-state=existing"));
    let printed = of_files(2, &[("3.yaml", &third), ("1.yaml", &first)]);
    assert_has(
        &printed,
        &[
            "cluster cp-1\nmember cp-2\nmember cp-3",
            "The member cp-2 is derived",
            "cp-2=https://192.0.2.12:2380\nmember-add cp-2",
            "were not found, and are assumed to be valid",
        ],
    );
    assert!(printed.ends_with(&format!("flags cp-2 initial-cluster={list}")), "{printed}");
}

#[test]
fn one_unit_is_the_pattern_for_all_members_that_it_lists() {
    assert_has(
        &of_fixture("hard-way/etcd.service"),
        &[
            "flags controller-2 name=controller-2 ",
            "advertise-client-urls=https://10.240.0.12:2379",
            "token=etcd-cluster-0 state=new",
            " client-cert-auth=true",
            "trust controller-2 file=/etc/etcd/ca.pem authorities=Kubernetes",
        ],
    );
}

#[test]
fn a_hash_sign_within_a_line_of_a_unit_is_kept() {
    let unit = "[Service]\nExecStart=/bin/etcd \"--initial-cluster-token=a #b\"";
    assert_has(&of_files(1, &[("etcd.service", unit)]), &["\"a #b\""]);
}

#[test]
fn drop_ins_environment_files_and_specifiers_are_applied() {
    assert_has(
        &of_fixture("debian/lib/systemd/system/etcd.service"),
        &[
            "flags db2 ETCD_NAME=db2 ",
            "ETCD_ADVERTISE_CLIENT_URLS=http://db2.example.test:2379",
            "resolve db2.example.test to=db2",
            "snapshot-count=5000 experimental-initial-corrupt-check=true",
        ],
    );
    let kubespray = of_fixture("kubespray/etcd.service");
    assert_has(&kubespray, &[" ETCD_INITIAL_CLUSTER_STATE=new\nstart "]);
    assert!(!kubespray.contains(" ETCDCTL"), "{kubespray}");
    let unit =
        "[Service]\nEnvironmentFile=/etc/e.env\nEnvironment=ETCD_NAME=a\nExecStart=/bin/etcd";
    let variables = "ETCD_NAME=b # c\nexport ETCD_X=1\n;ETCD_Y=1\nETCD_CORS=\"d,\\\ne\"\nAWS_SECRET=s3cr3t\nETCD_S3_KEY=s3cr3t";
    let printed = of_files(1, &[("e.service", unit), ("e.env", variables)]);
    assert_has(
        &printed,
        &[
            " ETCD_NAME=\"b # c\" ETCD_CORS=d,e ETCD_S3_KEY=replaced\n",
            "e.env:2: systemd ignores a line",
        ],
    );
    assert!(!printed.contains("s3cr3t"), "{printed}");
}

#[test]
fn compose_services_and_configuration_files_are_read() {
    let compose = of_fixture("compose/compose.yaml");
    assert_has(
        &compose,
        &["cluster etcd-a etcd-b etcd-c\n", "resolve etcd-c to=etcd-c", "ETCD_PRE_VOTE=true"],
    );
    let lines =
        ["line=\"name: 'three'\"", "line=\"log-outputs: [\\\"stderr\\\"]\"", "127.0.0.1:2379'"];
    assert_has(&of_fixture("yaml/etcd.service"), &lines);
    assert_has(&of_fixture("yaml/etcd.conf.yml"), &lines);
    let both = [
        ("e.service", &*text_of("yaml/etcd.service")),
        ("etcd.conf.yml", &text_of("yaml/etcd.conf.yml")),
    ];
    assert_has(&of_files(2, &both), &["cluster one two three\n"]);
}

#[test]
fn what_is_wrong_with_a_certificate_is_named() {
    let unit = text_of("hard-way/etcd.service").replace("10.240.0.12", "10.240.0.99");
    let own = text_of("hard-way/kubernetes.pem");
    let other = text_of("kubeadm/pki/etcd/ca.crt");
    assert_has(
        &of_files(1, &[("e.service", &unit), ("kubernetes.pem", &own), ("ca.pem", &other)]),
        &["has no alternative name for https://10.240.0.99:2380", "is signed by no authority"],
    );
}

#[test]
fn no_private_key_is_read() {
    let key = format!("-----BEGIN {0} KEY-----\nnot base64\n-----END {0} KEY-----\n", "PRIVATE");
    let unit = text_of("hard-way/etcd.service");
    let both = text_of("hard-way/kubernetes.pem") + &key;
    let files = [("e.service", &*unit), ("kubernetes.pem", &both), ("kubernetes-key.pem", &key)];
    assert_has(&of_files(1, &files), &["by=Kubernetes cn=kubernetes"]);
    assert_has(&of_files(1, &files[2..]), &["kubernetes-key.pem:1: a private key begins here"]);
}

#[test]
fn what_cannot_be_read_gets_file_line_and_reason() {
    for (service, expected) in [
        ("Type=notify", "e.service: this unit has no ExecStart"),
        ("ExecStart=/bin/etcd\nExecStart=/bin/etcd", "e.service:3: systemd refuses a second"),
        ("EnvironmentFile=/etc/none\nExecStart=/bin/etcd", "e.service:2: /etc/none was not found"),
        (
            "ExecStart=/bin/etcd \\\n--pre-vote true",
            "e.service:3: etcd would refuse the argument `true`",
        ),
        ("ExecStart=/bin/etcd \\\n--config-file /none", "e.service:3: /none was not found"),
        ("ExecStart=/bin/etcd --name '", "e.service:2: a quote is not closed"),
        (
            "Environment=\"MORE=--name 'a\"\nExecStart=/bin/etcd $MORE",
            "e.service:3: a quote is not closed",
        ),
        ("ExecStart=/bin/etcd --name {{ name }}", "e.service:2: this is a template"),
        ("ExecStart=/bin/start-it", "e.service:2: this starts `start-it`"),
        (
            "ExecStart=/bin/sh -c 'etcd --name $(hostname)'",
            "e.service:2: name depends on `$(hostname)`",
        ),
        ("ExecStart=/bin/etcd --discovery-srv a.test", "e.service:2: detsim has no discovery"),
        ("ExecStart=/bin/etcd \\ \n--name a", "e.service:2: remove the space"),
        ("ExecStart /bin/etcd", "e.service: this unit has no ExecStart"),
    ] {
        assert!(of_unit(service).starts_with(expected), "{service}: {}", of_unit(service));
    }
    for (text, expected) in [
        ("name: a\ndata-dir: [\n", "e.yaml:2: this is not YAML"),
        ("apiVersion: apps/v1\nkind: StatefulSet", "e.yaml: no StatefulSet, Deployment or Pod"),
        ("services:\n  web: {image: nginx}", "e.yaml:1: none of these services runs etcd"),
        ("hello", "e.yaml: expected a systemd unit"),
    ] {
        let printed = of_files(1, &[("e.yaml", text)]);
        assert!(printed.starts_with(expected), "{text}: {printed}");
    }
}

#[test]
fn a_shell_is_looked_through_and_not_run() {
    let printed = of_unit(
        "ExecStartPre=/bin/false\nExecStart=/bin/sh -c \"GOMAXPROCS=$(nproc) exec etcd --name=a\"",
    );
    assert_has(
        &printed,
        &["e.service:2: ExecStartPre is not run", "GOMAXPROCS is left out", "flags a name=a\n"],
    );
}

#[test]
fn the_usual_files_have_no_problems_and_keep_their_data() {
    for name in [
        "kubeadm/manifests/etcd.yaml",
        "hard-way/etcd.service",
        "kubespray/etcd.service",
        "compose/compose.yaml",
        "yaml/etcd.service",
    ] {
        let printed = of_fixture(name);
        assert!(!printed.contains("fatal=") && !printed.contains("Volatile"), "{printed}");
    }
}

#[test]
fn what_a_container_or_a_unit_does_to_a_member_is_named() {
    let compose = "compose/compose.yaml";
    let pod = "kubeadm/manifests/etcd.yaml";
    let unit = "hard-way/etcd.service";
    let lost = "at_restart: true, at_power_loss: true";
    for (name, old, new, expected) in [
        (compose, "[b:/data]", "[a:/data]", "etcd-a has the same data directory. fatal=true"),
        (
            compose,
            "[b:/data]",
            "[b:/other]",
            "is on no volume\", at_restart: true, at_power_loss: false",
        ),
        (compose, "volumes: [b:/data]", "tmpfs: /data:size=1g", lost),
        (
            compose,
            "[b:/data]",
            "[b:/data]\n    network_mode: bridge",
            "in common with etcd-a. fatal=true",
        ),
        (
            pod,
            "hostNetwork: true",
            "hostNetwork: false",
            "listen on https://192.0.2.11:2380. fatal=true",
        ),
        (pod, "mountPath: /var/lib/etcd", "mountPath: /var/etcd", lost),
        (pod, "mountPath: /etc/kubernetes", "mountPath: /k", "No volume holds /etc/kubernetes/pki"),
        (unit, "[Service]", "[Service]\nExecStopPost=/bin/rm -r /var/lib/etcd/member", lost),
        (unit, "[Service]", "[Service]\nWatchdogSec=10", "systemd aborts it. fatal=true"),
        (unit, "/var/lib/etcd", "/dev/shm/etcd", "at_restart: false, at_power_loss: true"),
        (unit, "[Service]", "[Service]\nExecStartPre=-/bin/rm -rf /var/lib/etcd/*", lost),
        (unit, "[Service]", "[Service]\nEnvironment=ETCD_NAME=a", "both ETCD_NAME and --name"),
        (
            unit,
            "[Service]",
            "[Service]\nEnvironment=ETCD_LOG_OUTPUTS=default,/l",
            "outputs. fatal=true",
        ),
        (
            unit,
            "https://10.240.0.10:2379,",
            "",
            "do not reach controller-0 at https://10.240.0.10:2379",
        ),
    ] {
        assert_has(&of_files(1, &[("e", &text_of(name).replace(old, new))]), &[expected]);
    }
}

#[test]
fn a_certificate_for_clients_is_not_judged_by_the_flags_for_peers() {
    let unit = "[Service]\nExecStart=/bin/etcd --name a --cert-file /a.pem --key-file /a.key \
                --listen-client-urls https://127.0.0.1:2379 --trusted-ca-file /ca.pem \
                --advertise-client-urls https://127.0.0.1:2379 --peer-cert-allowed-cn peer\n";
    let own = text_of("hard-way/kubernetes.pem");
    let other = text_of("kubeadm/pki/etcd/ca.crt");
    let printed = of_files(1, &[("e.service", unit), ("a.pem", &own), ("ca.pem", &other)]);
    assert_has(&printed, &["is signed by no authority in the trusted-ca-file of a"]);
    assert!(!printed.contains("peer-cert-allowed-cn does not list"), "{printed}");
}

#[test]
fn members_on_different_loopback_addresses_get_an_address_each() {
    let unit = |name: &str, host: &str| {
        format!(
            "[Service]\nExecStart=/usr/bin/etcd --name {name} --listen-peer-urls http://{host}:2380 \
             --initial-advertise-peer-urls http://{host}:2380 \
             --initial-cluster a=http://127.0.0.11:2380,b=http://127.0.0.12:2380\n"
        )
    };
    let first = unit("a", "127.0.0.11");
    let second = unit("b", "127.0.0.12");
    assert_has(
        &of_files(2, &[("a.service", &first), ("b.service", &second)]),
        &["host a address=10.0.0.1", "a=http://10.0.0.1:2380,b=http://10.0.0.2:2380"],
    );
}
