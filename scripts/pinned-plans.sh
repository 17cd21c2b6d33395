#!/usr/bin/env bash
# Replays the plans in tests/fixtures/sandbox against a packaged etcd, and compares their hashes,
# guest memory included, with those of the machine that recorded them.
#
#   scripts/pinned-plans.sh [--bless] DETSIM
#       --bless records the hashes anew, after a change that is meant to alter runs
#
# The server is conda-forge's etcd 3.4.16, which is linked statically. It is installed with
# micromamba into $XDG_CACHE_HOME/detcd-tools, unless it is there. Exit code 77 means that
# this machine cannot make the comparison.
set -euo pipefail

bless=
[ "${1:-}" != --bless ] || { bless=yes && shift; }
detsim=$(realpath "${1:?usage: scripts/pinned-plans.sh [--bless] DETSIM}")
cd "$(dirname "$0")/../tests/fixtures/sandbox"

tools=${XDG_CACHE_HOME:-$HOME/.cache}/detcd-tools/etcd-3.4.16
skip() { echo "pinned-plans: skipped, because $1" && exit 77; }
if [ ! -x "$tools/bin/etcd" ]; then
    command -v micromamba >/dev/null || skip "micromamba is needed to install etcd 3.4.16"
    micromamba create --quiet --yes --prefix "$tools" -c conda-forge etcd=3.4.16=ha8f183a_0
fi

found=
for plan in *.plan; do
    said=$("$detsim" replay "$plan" --server "etcd=$tools/bin/etcd" --hash-memory \
        --accept unfixed 2>&1) || true
    if grep -q 'run will differ.*host-' <<<"$said"; then
        skip "this processor lacks features that guests are to see"
    fi
    found+="$plan $(tail -n 1 <<<"$said")"$'\n'
done

[ -z "$bless" ] || printf %s "$found" >hashes.txt
diff hashes.txt <(printf %s "$found")
echo "pinned-plans: $(wc -l <hashes.txt) plans have the hashes that were recorded"
