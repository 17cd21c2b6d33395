//! Tests of `sweep --kubernetes`, on Kubernetes' own programs and the controller in `tests/controller`.

use std::path::Path;

use super::super::{Workdir, text};
use super::sweeps::sweep;

const APPLY: &str = "--apply=crds.yaml,vault.yaml";

/// A directory with the controller's manifests, and the option that names Kubernetes' programs.
fn workdir(name: &str) -> (Workdir, String) {
    let (workdir, tools) = (Workdir::new(name), std::env::var("TOOLS").expect("the job sets it"));
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/controller");
    for file in ["crds.yaml", "vault.yaml"] {
        std::fs::copy(source.join(file), workdir.0.join(file)).unwrap();
    }
    std::fs::copy(Path::new(&tools).join("vault-controller"), workdir.0.join("manager")).unwrap();
    (workdir, format!("--kubernetes={tools}"))
}

/// What the replay command that ends a sweep's output prints.
fn replayed(workdir: &Workdir, printed: &str) -> String {
    let command =
        printed.lines().rfind(|line| line.contains(" replay ")).expect("a run has failed");
    text(&workdir.run(&Vec::from_iter(command.split_whitespace().skip(1))).stdout)
}

fn assert_has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?} in {text}");
}

#[test]
#[ignore = "needs Kubernetes: .ci/full controllers"]
fn a_correct_controller_with_pods_and_a_webhook_survives_every_point() {
    let (workdir, kubernetes) = workdir("correct-controller");
    // The webhook has refused another tier.
    let steps =
        ["the user sets spec.note=\"v2\" in Vault default/keys", "spec.replicas=1", "again"];
    let printed = sweep(&workdir, &[&kubernetes, APPLY, "--app=./manager"], 0, &steps);
    assert_has(
        &printed,
        &["a failed request", "a kill right after a write", "whose cache is behind"],
    );
    assert!(!printed.contains("untested"), "{printed}");
}

#[test]
#[ignore = "needs Kubernetes: .ci/full controllers"]
fn the_users_steps_reach_a_write_that_waits_for_ready_pods() {
    let (workdir, kubernetes) = workdir("ignored-error");
    let larger = "{apiVersion: example.test/v1, kind: Vault, metadata: {name: keys}, spec: {replicas: 3, tier: gold}}";
    std::fs::create_dir_all(workdir.0.join("v2/bases")).unwrap();
    std::fs::write(workdir.0.join("v2/bases/vault.yaml"), format!("---\n{larger}\n")).unwrap();
    let others = "--without=kill,partition,stale-member,broken-watch";
    let arguments = [
        &*kubernetes,
        APPLY,
        "--apply=v2",
        "--apply=delete=v2",
        others,
        "--app=./manager --bug=ignored-error",
    ];
    let expected =
        ["the user deletes v2/bases/vault.yaml", r#"has "2" instead of "3" in data.ready"#];
    let printed = sweep(&workdir, &arguments, 3, &expected);
    assert_has(
        &replayed(&workdir, &printed),
        &["the writes to ConfigMap default/keys", "configmaps", "` fails"],
    );
    sweep(&workdir, &[&arguments[..], &["--without=ConfigMap"]].concat(), 0, &["were tried"]);
}

#[test]
#[ignore = "needs Kubernetes: .ci/full controllers"]
fn a_stale_api_server_shows_the_deletion_of_a_new_objects_claim() {
    let (workdir, kubernetes) = workdir("claim-by-name");
    let others = "--without=kill,partition,lost-answer,broken-watch";
    let arguments = [&*kubernetes, APPLY, others, "--app=./manager --bug=claim-by-name"];
    let printed = sweep(
        &workdir,
        &arguments,
        3,
        &["PersistentVolumeClaim default/keys was deleted and created again"],
    );
    assert_has(
        &replayed(&workdir, &printed),
        &["metadata.uid", "deletecollection PersistentVolumeClaim", "stale-after="],
    );
}

#[test]
#[ignore = "needs Kubernetes: .ci/full controllers"]
fn a_controller_that_exits_or_never_rests_fails_the_run_without_faults() {
    let (workdir, kubernetes) = workdir("failing-controller");
    let expected = ["app/exit in 1 run of app without faults", "exits with code 1"];
    sweep(&workdir, &[&kubernetes, APPLY, "--app=false"], 4, &expected);
    let expected = ["app/endless-writes", "`update vaults/keys/status` 150 times"];
    sweep(&workdir, &[&kubernetes, APPLY, "--app=./manager --bug=endless"], 3, &expected);
}

#[test]
#[ignore = "needs Kubernetes: .ci/full controllers"]
fn a_controller_whose_requests_are_all_refused_is_undecided() {
    let (workdir, kubernetes) = workdir("refused-controller");
    std::fs::write(
        workdir.0.join("it.yaml"),
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n",
    )
    .unwrap();
    let refused =
        "--app=bash -c 'while true; do kubectl get --raw /api/v1/nothing; sleep 30; done'";
    let expected = ["undecided", "a1 had no successful request to the API server"];
    sweep(&workdir, &[&kubernetes, "--apply=it.yaml", refused], 6, &expected);
}

#[test]
#[ignore = "needs Kubernetes: .ci/full controllers"]
fn a_rejected_manifest_is_an_error_of_the_input() {
    let (workdir, kubernetes) = workdir("rejected-manifest");
    let changed =
        std::fs::read_to_string(workdir.0.join("vault.yaml")).unwrap().replace("gold", "lead");
    std::fs::write(workdir.0.join("lead.yaml"), changed).unwrap();
    let with = |step: &str, says| {
        sweep(&workdir, &[&kubernetes, APPLY, step, "--app=./manager"], 2, &[says])
    };
    with("--apply=lead.yaml", "the tier cannot change");
    with("--apply=silver.yaml", "--apply: silver.yaml: No such file");
}

#[test]
#[ignore = "needs Kubernetes: .ci/full controllers"]
fn generated_names_may_differ_from_those_without_faults() {
    let (workdir, kubernetes) = workdir("generated-names");
    let deployment = "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: web}\nspec:\n  replicas: 2\n  \
        selector: {matchLabels: {app: web}}\n  template:\n    metadata: {labels: {app: web}}\n    \
        spec: {containers: [{name: web, image: web}]}\n";
    std::fs::write(workdir.0.join("web.yaml"), deployment).unwrap();
    let app = "--app=kube-controller-manager --kubeconfig=/etc/kubernetes/config --secure-port=0 \
        --controllers=deployment,replicaset";
    let steps =
        ["--apply=web.yaml", "--apply=delete=web.yaml", "--without=kill,partition,stale-member"];
    sweep(&workdir, &[&[&*kubernetes, app][..], &steps].concat(), 0, &["a failed request"]);
}
