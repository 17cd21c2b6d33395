#!/usr/bin/env bash
# Runs the tests of four packages of Go's standard library, natively and in the sandbox. Lists those
# that pass only natively, and fails unless 90 % of each package pass in the sandbox too.
#
#   tests/linux/go.sh DETSIM [PACKAGE...]
#
# It needs go, jq, unshare and ip. The native tests run as an ordinary user, in a network namespace
# that has only loopback.
set -euo pipefail

detsim=$(realpath "${1:?usage: go.sh DETSIM [PACKAGE...]}")
shift
[ $# -gt 0 ] || set -- os net os/exec time
goroot=$(go env GOROOT)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

status=0
for package; do
    name=${package##*/}
    CGO_ENABLED=0 go test -c -o "$name.test" "$package"
    command="env -C $goroot/src/$package $work/$name.test -test.short -test.v"
    unshare -Urn sh -c "ip link set lo up && unshare --map-user=1000 --map-group=1000 $command" \
        >native.log 2>&1 </dev/null || true
    mkdir "$name"
    for test in $(sed -n 's/^--- PASS: \(Test[^ ]*\).*/\1/p' native.log); do
        cat >"$name/$test.scenario" <<SCENARIO
cluster n1
app a cmd="$command -test.run=^$test\$" files=$goroot,$work/$name.test
start a
expect a exits code=0 within=2m
expect a log="--- PASS: $test (" within=1ms
SCENARIO
    done
    compgen -G "$name/*" >/dev/null || { cat native.log && exit 3; }
    "$detsim" run "$name"/* --seed 1 --shrink 0s --json >runs.json 2>errors || true
    jq -r 'select(.verdict != "passed") | "\(.scenario): \(.verdict) \(.reason // "")"' runs.json
    passed=$(jq -s 'map(select(.verdict == "passed")) | length' runs.json)
    all=$(find "$name" -type f | wc -l)
    echo "$package: $passed of the $all tests that pass natively pass in the sandbox"
    [ $((10 * passed)) -ge $((9 * all)) ] || { status=1 && tail errors; }
done
exit $status
