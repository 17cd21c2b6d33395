//! Tests that a bundle carries a run to another machine, and that a damaged bundle does no harm.

use super::super::has_sandbox;
use super::{
    SCENARIO, Workdir, assert_prints, failed_in_the_sandbox, printed, read, shell, skip, write,
};

/// A dynamically linked program reads a file. The run fails unless the file says `right`.
const READER: &str = "seed 1\ncluster n1\napp a1 cmd=\"./reader note\" files=note\nstart a1\n\
                      expect a1 exits code=0 log=right\n";

fn trace(printed: &str) -> &str {
    &printed.split_once(", trace ").unwrap_or_else(|| panic!("no trace: {printed}")).1[..16]
}

#[test]
fn a_bundle_asks_first_and_brings_its_files_or_says_which_differ() {
    if !has_sandbox() {
        return;
    }
    let workdir = Workdir::new("bundled-files");
    write(&workdir, "it.scenario", READER);
    shell(&workdir, "cp $(command -v cat) reader; echo wrong >note");
    let first = printed(&workdir, "replay it.scenario --bundle full.bundle --with-files");
    assert_prints(&workdir, "replay it.scenario --bundle it.scenario", "must end in .bundle");
    assert_prints(&workdir, "replay it.scenario --bundle small.bundle", "unmet");
    assert_eq!(trace(&printed(&workdir, "replay small.bundle --yes")), trace(&first));

    write(&workdir, "note", "right\n");
    assert_prints(&workdir, "replay small.bundle --yes", "note has another SHA-256");
    assert_eq!(workdir.run(&["replay", "small.bundle", "--yes"]).status.code(), Some(6));

    shell(&workdir, "rm -r reader note it.scenario detsim-out");
    let asked = printed(&workdir, "replay full.bundle");
    assert!(asked.contains("./reader note") && asked.contains("Nothing was run"), "{asked}");
    assert!(!workdir.0.join("detsim-out").exists());
    // With this empty root, the machine has no shared libraries for sandboxed programs.
    let again = shell(&workdir, "! DETSIM_SYSROOT=empty $DETSIM replay full.bundle --yes");
    assert_eq!(trace(&again), trace(&first));
}

#[test]
fn a_night_bundles_a_server_of_your_own_but_none_of_your_files() {
    if !has_sandbox() {
        return;
    }
    let workdir = Workdir::new("bundled-server");
    write(&workdir, "it.scenario", READER);
    shell(&workdir, "cp $(command -v cat) reader; cp ${DETSIM%/*}/detcd own; echo hunter2 >note");
    printed(&workdir, "nightly it.scenario --server detcd=own --seeds 1 --shrink 0s --out out");
    shell(&workdir, "mv $(find out -name '*.bundle') it.bundle; rm -r out");
    let carried = shell(&workdir, "tar -tf it.bundle | sed -n 's,^files/,,p'");
    assert_eq!(carried.trim(), shell(&workdir, "sha256sum own | cut -c 1-64").trim());
    shell(&workdir, "rm own");
    assert_prints(&workdir, "replay it.bundle", "and its tools, from the bundle");
    assert_prints(&workdir, "replay it.bundle --yes", "unmet");
}

#[test]
fn a_night_writes_a_bundle_and_a_bad_one_is_refused() {
    let workdir = Workdir::new("bundled-night");
    write(&workdir, "it.scenario", SCENARIO);
    printed(&workdir, "nightly it.scenario --seeds 2 --shrink 0s --out out");
    assert!(read(&workdir, "out/index.html").contains(".bundle\""));
    // `mv` fails if there is more than one bundle.
    shell(&workdir, "mv $(find out -name '*.bundle') it.bundle; rm -r out it.scenario");
    assert_prints(&workdir, "replay it.bundle", "expected value=2");
    assert_prints(&workdir, "shrink it.bundle", "# Shrunk to 1 member");
    for (change, expected) in [
        ("head -c $(($(wc -c <../it.bundle) - 4)) ../it.bundle", "the bundle is damaged"),
        ("echo text", "the bundle is damaged"),
        (
            "printf 'either wait 1s\\nor wait 2s' >>run.plan; tar -cz .",
            "its plan has random choices",
        ),
        ("rm run.plan; tar -cz *", "it does not contain run.plan"),
        (
            "echo '{\"format\":3}' >manifest.json; tar -cz *",
            "format 3, which this detsim cannot read",
        ),
        ("touch ../x; tar -czP * ../x", "its entry \"../x\" does not match the SHA-256"),
        ("ln -s run.plan link; tar -cz *", "its entry \"link\" is not a plain file"),
    ] {
        let unpack = "rm -rf in detsim-out; mkdir in; cd in; tar -xf ../it.bundle";
        shell(&workdir, &format!("{unpack}; ({change}) >../bad.bundle"));
        assert_prints(&workdir, "replay bad.bundle --yes", expected);
        assert!(!workdir.0.join("detsim-out").exists(), "{change}");
    }
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn another_user_replays_a_bundle_in_an_empty_root() {
    let (workdir, _) = failed_in_the_sandbox("empty-root");
    let refusal =
        shell(&workdir, "unshare -Urpf --mount-proc unshare --map-user=4321 true || true");
    if !refusal.is_empty() {
        return skip(refusal.trim());
    }
    let first = printed(&workdir, "replay out/wrong-1.plan --bundle root/it.bundle --with-files");
    let again = shell(
        &workdir,
        "cd root; mkdir dev proc; touch dev/null; cp $DETSIM detsim
         cp --parents -L /etc/ld.so.cache $(ldd detsim | grep -o '/[^ ]*') .
         ! unshare -Urpf --mount-proc=proc sh -c 'mount --bind /dev/null dev/null
             env -i unshare --map-user=4321 --root=. /detsim replay it.bundle --yes'",
    );
    assert_eq!(trace(&again), trace(&first));
}
