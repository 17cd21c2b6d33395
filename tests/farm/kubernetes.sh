#!/usr/bin/env bash
# Gives scripts/farm/kubernetes.yaml to a real API server and Job controller, and evicts a pod.
# There is no kubelet and no image: this script runs each pod's command, and reports its exit code.
# shellcheck source=tests/farm/nights.sh
source "$(dirname "$0")/nights.sh"

openssl genrsa -out accounts.key 2048 2>/dev/null
echo token,admin,1,system:masters >tokens.csv
"$ETCD" --unsafe-no-fsync &>etcd.log &
kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --cert-dir certs \
    --advertise-address 127.0.0.1 --endpoint-reconciler-type none --token-auth-file tokens.csv \
    --service-cluster-ip-range 127.0.1.0/24 --service-account-issuer https://127.0.0.1:6443 \
    --service-account-key-file accounts.key --service-account-signing-key-file accounts.key \
    &>apiserver.log &
cat >kubeconfig <<YAML
current-context: test
contexts: [{ name: test, context: { cluster: test, user: admin, namespace: farm } }]
users: [{ name: admin, user: { token: token } }]
clusters:
  - name: test
    cluster: { server: "https://127.0.0.1:6443", certificate-authority: certs/apiserver.crt }
YAML
export KUBECONFIG=$work/kubeconfig
await kubectl get --raw /readyz
kube-controller-manager --kubeconfig kubeconfig --controllers job,serviceaccount \
    --leader-elect=false --secure-port 0 &>controller.log &

kubectl create namespace farm
kubectl label namespace farm pod-security.kubernetes.io/{enforce,warn}=restricted
await kubectl get serviceaccount default
kubectl apply --validate=strict --warnings-as-errors -f "$root/scripts/farm/kubernetes.yaml"
template() { kubectl create job "$1" --from=cronjob/detsim --dry-run=client -o json; }
same "the image has this version" "detsim:$(detsim --version | cut -d' ' -f2)" \
    "$(template any | jq -r '.spec.template.spec.containers[0].image')"
same "the numbers of shards agree" 1 "$(template any | jq '.spec | [.completions, .parallelism,
    (.template.spec.containers[0].env | from_entries.SHARDS | tonumber)] | unique | length')"

# What the image has in /usr/local/bin.
mkdir bin
cp "$(command -v detsim)" "$ETCD"{,ctl,utl} bin
chown 1000 .

# submit JOB ARGUMENT...: sets `job` and `night`. It has two shards, and no retry to spare, so an
# eviction must not count as one.
submit() {
    job=$1
    template "$job" | jq --arg more "${*:2}" '
        .spec += {completions: 2, parallelism: 2, backoffLimit: 0} |
        .spec.template.spec.nodeName = "localhost" |
        .spec.template.spec.containers[0] |=
            (.args += $more / " " | (.env[] | select(.name == "SHARDS").value) = "2")' |
        kubectl create -f -
    night=nights/$job-$(kubectl get job "$job" -o 'jsonpath={.metadata.uid}' | cut -d- -f1)
}

find_pod() {
    kubectl get pods --field-selector status.phase=Pending -o json \
        -l "job-name=$job,batch.kubernetes.io/job-completion-index=$1" | jq -e '.items[0]' >"$1.pod"
}
pod() { jq -r .metadata.name "$1.pod"; }
report() { kubectl patch pod "$(pod "$1")" --subresource status -p "{\"status\": $2}" >/dev/null; }

# start INDEX: waits until the controller has made that pod, and runs its command as PID 1.
start() {
    await find_pod "$1"
    report "$1" '{"phase": "Running"}'
    words=$(jq -r '.metadata.labels as $labels | .spec.containers[0] |
        [.env[] | "\(.name)=\(.value // $labels[(.valueFrom.fieldRef.fieldPath / "\u0027")[1]])"]
        + .command + .args | @sh' "$1.pod")
    unshare --pid --mount-proc --fork sh -ec "mount --bind bin /usr/local/bin
        exec setpriv --reuid 1000 --regid 1000 --clear-groups --no-new-privs \
            env -i PATH=/usr/local/bin:/usr/bin:/bin $words" &>>"$job-$1.log" &
    containers[$1]=$!
}

# finish INDEX EXPECTED-CODE
finish() {
    local code=0
    await test ! -e "/proc/${containers[$1]}"
    wait "${containers[$1]}" || code=$?
    same "pod $1 exits with $2" "$2" "$code"
    report_exit "$1" "$code"
}
report_exit() {
    report "$1" "$(jq -n --argjson code "$2" '{
        phase: (if $code == 0 then "Succeeded" else "Failed" end),
        containerStatuses: [{name: "detsim", state: {terminated: {exitCode: $code}}}]}')"
}

# evict INDEX
evict() {
    # The command is killed first, because it would go on while the API server answers.
    kill -KILL "$(pgrep --parent "${containers[$1]}")"
    wait "${containers[$1]}" || true
    jq '{apiVersion: "policy/v1", kind: "Eviction", metadata: {name: .metadata.name}}' "$1.pod" |
        kubectl create --raw "/api/v1/namespaces/farm/pods/$(pod "$1")/eviction" -f - >/dev/null
    report_exit "$1" 137
}

# reason CONDITION: waits until the Job has it.
reason() {
    kubectl wait "job/$job" --for "condition=$1" --timeout 60s -o json |
        jq -r '.status.conditions[-1].reason'
}

submit red "${first_night[@]}"
start 0
await is_halfway "$night/shard-0"
evict 0
start 0
# Evicted again while it waits for the other shard, it has nothing left to run.
await test ! -e "$night/shard-0/unfinished.json"
evict 0
start 0
start 1
finish 1 0
finish 0 7
same "a red night is not tried again" PodFailurePolicy "$(reason Failed)"
same "a finished shard does not run again" 2 "$(grep -c '^seeds 1\.\.60' red-0.log)"
check_first_night "$night" red-0.log

mute "$night"
submit green "${second_night[@]}"
start 0
start 1
finish 1 0
finish 0 0
same "a muted bug leaves a night green" CompletionsReached "$(reason Complete)"
check_second_night "$night"

submit mistaken missing.scenario
start 1
finish 1 2
same "a wrong command line ends the Job" PodFailurePolicy "$(reason FailureTarget)"
