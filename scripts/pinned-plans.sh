#!/usr/bin/env bash
# Replays the plans in tests/fixtures/sandbox, and compares their hashes, guest memory included,
# with those of the machine that recorded them.
#
#   scripts/pinned-plans.sh [--bless | --under qemu | --under gvisor] DETSIM
#       --bless records the hashes anew, after a change that is meant to alter runs
#       --under runs detsim and its guests under qemu-x86_64 or runsc, which must be installed
#
# The plans run our build of etcd 3.7, and conda-forge's builds of etcd 3.4.16 and of pigz. pigz is
# linked dynamically, so it also gets a pinned glibc. micromamba installs these packages into
# $XDG_CACHE_HOME/detcd-tools.
set -euo pipefail

need() { command -v "$1" || { echo "pinned-plans: $1 is not installed" >&2 && exit 3; }; }
bless= under=()
case "$*" in
    "--bless "*) bless=yes && shift ;;
    "--under qemu "*)
        DETSIM_EMULATOR=$(need qemu-x86_64)
        export DETSIM_EMULATOR
        under=("$DETSIM_EMULATOR") && shift 2 ;;
    "--under gvisor "*)
        runsc=$(need runsc)
        under=("$runsc" --rootless --network=none do) && shift 2 ;;
esac
detsim=$(realpath "${1:?usage: pinned-plans.sh [--bless | --under qemu | --under gvisor] DETSIM}")
root=$(realpath "$(dirname "$0")/..")
plans=$root/tests/fixtures/sandbox

tools=${XDG_CACHE_HOME:-$HOME/.cache}/detcd-tools/pinned-plans-1
if [ ! -e "$tools/complete" ]; then
    need micromamba >/dev/null
    micromamba create --quiet --yes --no-deps --prefix "$tools" -c conda-forge \
        etcd=3.4.16=ha8f183a_0 pigz=2.8=h421ea60_2 libzlib=1.3.1=hb9d3cd8_2 \
        sysroot_linux-64=2.34=h087de78_3
    touch "$tools/complete"
fi
export DETSIM_SYSROOT=$tools/x86_64-conda-linux-gnu/sysroot
cd "$tools"

found=
for plan in "$plans"/*.plan; do
    release=$(sed -n 's/^# Server: etcd \([^ ]*\) .*/\1/p' "$plan")
    etcd=$tools/bin/etcd
    [ "$release" = 3.4.16 ] || etcd=$("$root/scripts/peers.sh" "$release" | cut -d = -f 2-)
    said=$("${under[@]}" "$detsim" replay "$plan" --server "etcd=$etcd" --hash-memory \
        --accept unfixed </dev/null) || echo "$said"
    found+="${plan##*/} $(tail -n 1 <<<"$said")"$'\n'
done

[ -z "$bless" ] || printf %s "$found" >"$plans/hashes.txt"
diff "$plans/hashes.txt" <(printf %s "$found")
echo "pinned-plans: $(wc -l <"$plans/hashes.txt") plans have the hashes that were recorded"
