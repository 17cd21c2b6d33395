#!/usr/bin/env bash
# Checks that detsim on ARM Linux gives the same runs as on x86-64. The ARM build runs under QEMU.
#
#   tests/arm.sh X86_DETSIM ARM_DETSIM      both built from the same commit
set -euo pipefail

SEEDS=100

x86_program=$(realpath "${1:?usage: arm.sh X86_DETSIM ARM_DETSIM}")
arm_program=$(realpath "${2:?usage: arm.sh X86_DETSIM ARM_DETSIM}")
x86() { "$x86_program" "$@"; }
arm() { qemu-aarch64 -L /usr/aarch64-linux-gnu "$arm_program" "$@"; }
fail() { echo "arm: $*" >&2 && exit 1; }

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

# Without arguments, this is the README's first command.
arm >accidents.txt 2>&1 || fail "detsim without arguments failed: $(<accidents.txt)"

# Each seed generates its own cluster, flags, workloads and faults. A seed may fail, as long as it
# gets the same verdict from both builds.
for build in x86 arm; do
    $build sweep --seeds "1..$SEEDS" --shrink 0s --out "$build" >"$build.txt" 2>&1 || true
    # jq would round the 64-bit hashes.
    sed -nE 's/.*"seed":([0-9]+),.*"verdict":"([a-z]+)",.*"trace_hash":([0-9]+),.*/\1 \2 \3/p' \
        "$build/sweep.jsonl" | sort -n >"$build.hashes"
    count=$(wc -l <"$build.hashes")
    [ "$count" -eq $SEEDS ] ||
        fail "the $build build gave $count trace hashes, not $SEEDS: $(<"$build.txt")"
done
diff x86.hashes arm.hashes || fail "the seeds above have different runs on x86-64 (<) and ARM (>)"
echo "arm: $SEEDS seeds have the same verdicts and trace hashes on ARM and on x86-64"

# check_bundle WRITER READER STATUS ARGUMENT...: one build saves a run, and the other replays it.
# Both must exit with STATUS.
check_bundle() {
    local written replayed
    written=$(trace_hash "$3" "$1" replay "${@:4}" --bundle "$1.bundle")
    replayed=$(trace_hash "$3" "$2" replay "$1.bundle")
    [ "$written" = "$replayed" ] ||
        fail "a bundle of \`${*:4}\` has the trace $written on $1, but $replayed on $2"
    echo "arm: the $1 build's bundle of \`${*:4}\` replays on $2 with the trace $written"
    rm "$1.bundle"
}

# trace_hash STATUS COMMAND...: prints the trace hash of a run that must exit with STATUS.
trace_hash() {
    local status=0
    "${@:2}" --json >run.json 2>run.log || status=$?
    [ $status -eq "$1" ] || fail "\`${*:2}\` exited with $status, not $1: $(<run.log)"
    grep -oP '"trace_hash":"\K[0-9a-f]{16}' run.json || fail "\`${*:2}\` printed no trace hash"
}

lost_write=(bootstrap/token-collision-peer-hidden --seed 1 --fail-on findings)
check_bundle arm x86 0 swarm --seed 101
check_bundle x86 arm 0 swarm --seed 102
check_bundle arm x86 1 "${lost_write[@]}"
check_bundle x86 arm 1 "${lost_write[@]}"

status=0
arm run bootstrap --server etcd=3.7 2>refusal.txt || status=$?
if [ $status -ne 2 ] || ! grep 'Linux on x86-64' refusal.txt; then
    fail "the sandbox must be refused with advice, but detsim exited with $status: $(<refusal.txt)"
fi
