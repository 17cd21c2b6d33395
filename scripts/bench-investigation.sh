#!/usr/bin/env bash
# Measures how long it takes to get from a failure of the real etcd to its cause.
#
#   scripts/bench-investigation.sh shrink|certainty BUDGET DETSIM...
#
# Gives each plan in tests/fixtures/failures to each build of detsim in turn, on one core. Prints a
# row for each: the CPU seconds of detsim and its servers, and the result. That is the number of
# lines after `shrink`, and the verdict of `replay --certainty`. A row that has used up BUDGET,
# such as `240s`, is only a lower bound. $PLANS selects other plans, named RELEASE-ANYTHING.plan,
# and $CORE another core.
#
# The plans are from the first five failures of two sweeps with `--reproduce all --accept none`. Do
# not tune on them. The job `old-releases` checks that they still fail.
set -euo pipefail

root=$(cd "$(dirname "$0")/.." && pwd)
if [ $# -lt 3 ] || [[ $1 != shrink && $1 != certainty ]]; then
    echo "usage: bench-investigation.sh shrink|certainty BUDGET DETSIM..." >&2
    exit 2
fi
job=$1 budget=$2
shift 2
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# measure DETSIM PLAN OPTION...: runs the job, and prints its result.
measure() {
    local detsim=(taskset -c "${CORE:-0}" "$1")
    if [ "$job" = shrink ]; then
        "${detsim[@]}" shrink "${@:2}" --budget "$budget" --out "$work/small" >/dev/null || return
        echo -n "$(grep -cv '^#' "$work/small") lines"
        ! grep -q '^#.* is unfinished' "$work/small" || echo ", unfinished"
    else
        "${detsim[@]}" replay "${@:2}" --certainty="$budget" --out "$work/page.html" |
            tr -s ' \n' ' '
    fi
}

TIMEFORMAT='%U %S'
for plan in ${PLANS:-"$root"/tests/fixtures/failures/*.plan}; do
    name=$(basename "$plan" .plan)
    etcd=$("$root/scripts/peers.sh" "${name%%-*}")
    for detsim in "$@"; do
        options=(--world sandbox --server "etcd=${etcd#*=}")
        { time measure "$detsim" "$plan" "${options[@]}" >"$work/result" 2>"$work/log"; } \
            2>"$work/time" || { cat "$work/log" >&2 && exit 1; }
        cpu=$(awk '{ print $1 + $2 }' "$work/time")
        printf '%-12s %7.1f s  %s  %s\n' "$name" "$cpu" "$detsim" "$(cat "$work/result")"
    done
done
