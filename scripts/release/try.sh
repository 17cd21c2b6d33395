#!/usr/bin/env bash
# Tries what make.sh has left in target/dist, as its users would.
#
#   scripts/release/try.sh [archive] [image] [action] [glibc]      all of them by default
set -euo pipefail
cd "$(dirname "$0")/../.."
export CONTAINERS_CONF=$PWD/scripts/release/containers.conf
repository=$PWD
dist=$PWD/target/dist
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work"

# shellcheck source=scripts/release/jobs.sh
. scripts/release/jobs.sh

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

use_archive() {
    ! command -v cargo go cc etcd detsim || fail "this Debian is not bare"
    cp /mnt/given/* .
    eval "$(sed -n '/^sha256sum /,/^```/p' first-steps.md | sed '$d')"
    three_jobs
    gives 0 'server: detcd' detsim run disaster/restore-advertised --seed 1 --fail-on caveats \
        --world sandbox
    gives 0 'server: detcd' detsim run bootstrap/new-three --seed 1 --fail-on caveats \
        --world process
    gives 0 ' detsim$' bash -c '. ~/.local/share/bash-completion/completions/detsim; complete -p'
    gives 0 Apache-2.0 grep '^=* raft v' ~/.local/share/doc/detsim/licences-of-crates.txt
    # A rehearsal must find a mistake, and fix it. The warning is for an alarm in the backup.
    sed -i 's/state existing/state new/' etcd.service
    gives 3 '^with the changes: 1 with a warning, [0-9]+ passed' \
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

# The programs run with the C library that the release notes name.
try_glibc() (
    stated=$(sed -n '1s/.*glibc \([0-9.]*\) .*/\1/p' "$dist/notes.txt")
    # Only a build that `make.sh --from` has packed can state a version that conda-forge lacks.
    [[ $stated =~ ^2\.(34|39)$ ]] || { echo "try: glibc $stated is not tried" && return; }
    root=$(scripts/release/sysroot.sh "$stated")/x86_64-conda-linux-gnu/sysroot
    mkdir "$work/old"
    cd "$work/old"
    tar -xf "$dist"/*-linux.tar.gz --strip-components=1
    old=("$root/lib64/ld-linux-x86-64.so.2" --library-path "$root/lib64:$root/../../lib")
    gives 0 'violation, as expected' "${old[@]}" bin/detsim
    gives 0 'Version' "${old[@]}" bin/detcd --version
    gives 0 '"revision"' "${old[@]}" bin/detcdutl snapshot status --write-out json \
        "$repository/tests/fixtures/database/3.6/snapshot.db"
)

# Only the actions' scripts can run here. The workflow `release` runs the whole action.
try_action() (
    actions=$repository/.github/actions
    mkdir -p "$work"/runner/{ci,damaged}
    cd "$work/runner"
    export RUNNER_TEMP=$PWD GITHUB_PATH=$PWD/path GITHUB_STEP_SUMMARY=$PWD/summary
    cp "$dist"/{SHA256SUMS,*-linux.tar.gz} damaged
    truncate -s +1 damaged/*.tar.gz
    install=$actions/setup/install.sh
    DOWNLOADS=file://$PWD/damaged gives 1 FAILED "$install" download
    DOWNLOADS=file://$dist gives 0 '^detsim ' "$install" download

    # A private repository shows its release only with the token. Without it, the action builds.
    exec 3< <(exec "$repository/scripts/release/api.py" "$dist" secret)
    server=$!
    trap 'kill "$server"' EXIT
    read -ru 3 GITHUB_API_URL
    export GITHUB_API_URL REPOSITORY=owner/repo GITHUB_OUTPUT=$PWD/output
    RUNNER_TEMP=$PWD/private TOKEN=secret gives 0 '^detsim ' "$install" download
    [ ! -e output ] || fail "the action would build, although it has the release"
    RUNNER_TEMP=$PWD/built TOKEN=other gives 0 'built from its sources' "$install" download
    gives 0 '^build=detsim-build/\w{32}$' cat output
    RUNNER_TEMP=$PWD/built DETSIM_PROFILE=dev gives 0 '^detsim ' "$install" build
    # With the programs from the cache, nothing is built.
    RUNNER_TEMP=$PWD/built DETSIM_PROFILE=missing gives 0 '^detsim ' "$install" build
    PATH=$(head -n 1 path):$PATH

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
    GITHUB_RUN_ID=4 OUT=single.shards SHARD=1/1 gives 0 '^Night 4' "$night"
    GITHUB_RUN_ID=4 OUT=single MERGE=true ARGS='' gives 7 '^Night 4: red' "$night"
    OUT=wrong SHARD=1/2 ARGS=--typo gives 2 typo "$night"
    gives 0 '^4$' grep -c '^#.* Night' summary
)

[ $# -gt 0 ] || set -- archive image action glibc
for part in "$@"; do "try_$part"; done
