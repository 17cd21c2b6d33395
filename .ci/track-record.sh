#!/usr/bin/env bash
# Checks the tables of scenarios/etcd/README.md with the `detsim` on the PATH. Each bug must show on
# its release in one of ten seeds, and in none of them on the release that fixes it.
set -euo pipefail
cd "$(dirname "$0")/.."

# run RELEASE OPTION...: prints a line of JSON for each run. A scenario never accepts the defect
# that it reproduces.
run() {
    detsim run "etcd/$scenario" --json --shrink 0s --accept unfixed --world sandbox \
        --server "etcd=$1" "${@:2}" </dev/null 2>/dev/null || true
}

shows() {
    for seed in {1..10}; do
        [[ $(run "$broken" --seed "$seed") != *"\"signature\":\"$finding"* ]] || return 0
    done
    return 1
}

passes() {
    [ "$(run "$fixed" --seeds 1..10 | grep -cE '"verdict":"(passed|accepted)"')" -eq 10 ]
}

rows=0 wrong=0
while read -r bug scenario broken finding fixed; do
    rows=$((rows + 1))
    shows || { echo "$bug ($scenario) does not show on $broken" && wrong=$((wrong + 1)); }
    [ -z "$fixed" ] || passes || { echo "$bug does not pass on $fixed" && wrong=$((wrong + 1)); }
done < <(grep '^| [#`]' scenarios/etcd/README.md | tr -d '|`')
echo "track record: $rows rows, $wrong wrong"
[ "$rows" -gt 0 ] && [ "$wrong" -eq 0 ]
