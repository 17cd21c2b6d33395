#!/usr/bin/env bash
# Tries what make.sh has left in target/dist, as its users would.
#
#   scripts/release/try.sh [archive] [image] [action]      all three by default
set -euo pipefail
cd "$(dirname "$0")/../.."
export CONTAINERS_CONF=$PWD/scripts/release/containers.conf
repository=$PWD
dist=$PWD/target/dist
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work"

fail() { echo "try: $*" >&2 && exit 1; }

# gives CODE PATTERN COMMAND...: the command must exit with this code and print such a line.
gives() {
    local code=0 said
    echo "\$ ${*:3}"
    said=$("${@:3}" 2>&1) || code=$?
    echo "$said"
    [ "$code" -eq "$1" ] || fail "the exit code is $code, not $1"
    grep -qE -- "$2" <<<"$said" || fail "no line matches \`$2\`"
}

# inside FUNCTION [OPTION...] IMAGE: runs a function in a container, which sees $work as /mnt.
inside() {
    podman run --rm --pull never --network none --cap-drop all --security-opt no-new-privileges \
        --volume "$work:/mnt:ro" "${@:2}" bash -euo pipefail -c "$(declare -f); confined; $1"
}

confined() {
    gives 0 '^1000$' id -u
    gives 0 '\s2$' grep ^Seccomp: /proc/self/status
    gives 0 '\s0+$' grep ^CapBnd: /proc/self/status
}

# mirror MINOR: lays out our build of etcd as etcd lays out its downloads.
mirror() (
    etcd=$(scripts/peers.sh --tools "$1" | sed -n "s/^etcd-$1=//p")
    tag=v$("$etcd" --version | sed -n 's/^etcd Version: //p')
    name=etcd-$tag-linux-amd64
    mkdir -p "$work/mirror/$tag"
    cd "$work/mirror/$tag"
    tar -cC "${etcd%/*}" --transform "s,^,$name/," etcd etcdctl etcdutl | gzip -1 >"$name.tar.gz"
    sha256sum "$name.tar.gz" >SHA256SUMS
)

try_archive() {
    mirror 3.6
    mirror 3.7
    mkdir "$work/given"
    cp "$dist"/{SHA256SUMS,*-linux.tar.gz} README.md docs/first-steps.md "$work/given"
    cp tests/fixtures/{rehearsals/sound/etcd.service,database/3.6/snapshot.db} "$work/given"
    inside use_archive --env DETSIM_ETCD_DOWNLOADS=file:///mnt/mirror localhost/detsim-bare
}

# readme COMMAND: runs the README's example of that command, with a shorter night.
readme() { bash -xc "$(grep -m1 "^detsim $1 " README.md | sed 's/--budget 1h/--budget 5s/')"; }

use_archive() {
    ! command -v cargo go cc etcd detsim || fail "this Debian is not bare"
    cp /mnt/given/* .
    eval "$(sed -n '/^sha256sum /,/^```/p' first-steps.md | sed '$d')"
    gives 0 'violation, as expected' detsim
    gives 1 'found linearizability/lost-write' readme replay
    mkdir ci
    printf '%s\n' 'cluster n1' 'start all' 'put a 1' 'check all' >ci/a.scenario
    gives 0 '^Night 1: green' readme nightly
    gives 0 'server: detcd' detsim run disaster/restore-advertised --seed 1 --fail-on caveats \
        --world sandbox
    gives 0 'server: detcd' detsim run bootstrap/new-three --seed 1 --fail-on caveats \
        --world process
    gives 0 ' detsim$' bash -c '. ~/.local/share/bash-completion/completions/detsim; complete -p'
    gives 0 Apache-2.0 grep '^=* raft v' ~/.local/share/doc/detsim/licences-of-crates.txt
    gives 0 '^  The load holds' readme bench
    # A rehearsal must find a mistake, and fix it. The warning is for an alarm in the backup.
    sed -i 's/state existing/state new/' etcd.service
    gives 7 '^with the changes: 1 with a warning, [0-9]+ passed' \
        detsim rehearse etcd.service --server etcd=3.6 --to 3.7 --backup snapshot.db
}

# trace DETSIM: the hash of one run of etcd with its tools.
trace() {
    "$1" replay disaster/restore-advertised --seed 1 --server etcd=3.7 | grep -oE 'trace \w{16}'
}

try_image() {
    local image
    # podman 4.3 can fail to read the compressed file itself.
    image=$(zcat "$dist"/*-image.tar.gz | podman load --quiet | awk '{ print $NF }')
    tar -xf "$dist"/*-linux.tar.gz -C "$work" --strip-components=1
    (cd "$work" && trace bin/detsim >expected)
    inside use_image "$image"
}

use_image() {
    gives 0 "^$(</mnt/expected)$" trace detsim
    gives 0 '^Night 1: green' detsim nightly --seeds 2 --server etcd=/usr/local/bin/etcd
}

# Only the actions' scripts can run here. The workflow `release` runs the whole action.
try_action() (
    actions=$repository/.github/actions
    mkdir -p "$work"/runner/{ci,damaged}
    cd "$work/runner"
    export RUNNER_TEMP=$PWD GITHUB_PATH=$PWD/path GITHUB_STEP_SUMMARY=$PWD/summary
    cp "$dist"/{SHA256SUMS,*-linux.tar.gz} damaged
    truncate -s +1 damaged/*.tar.gz
    DOWNLOADS=file://$PWD/damaged gives 1 FAILED "$actions/setup/install.sh"
    DOWNLOADS=file://$dist gives 0 '^detsim ' "$actions/setup/install.sh"
    PATH=$(<path):$PATH

    night=$actions/nightly/night.sh
    export ARGS=$'"ci" --seeds 2\n--shrink 0s' SHARD='' MERGE=false
    printf '%s\n' 'cluster n1' 'start all' 'put a 1' 'check all' >ci/a.scenario
    GITHUB_RUN_ID=1 OUT=first gives 0 '^Night 1: green' "$night"
    echo 'get a; expect value=2' >>ci/a.scenario
    GITHUB_RUN_ID=2 OUT=second gives 7 '^Night 2: red' "$night"
    export GITHUB_RUN_ID=3
    for shard in 1 2; do
        OUT=third.shards/$shard SHARD=$shard/2 gives 0 "^Night 3, shard $shard/2: red" "$night"
    done
    OUT=third MERGE=true ARGS='' gives 7 '^Night 3: red, 1 ongoing failure' "$night"
    OUT=fourth SHARD=1/2 ARGS=--typo gives 2 typo "$night"
    gives 0 '^3$' grep -c '^#.* Night' summary
)

[ $# -gt 0 ] || set -- archive image action
for part in "$@"; do "try_$part"; done
