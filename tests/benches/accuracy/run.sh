#!/usr/bin/env bash
# Holds the sandbox's figures against those of real etcd processes, and prints a Markdown table.
#
#   tests/benches/accuracy/run.sh validation|calibration DETSIM [RELEASE]
#
# Runs each scenario in that directory with the seeds in $SEEDS (1..5), first
# as real processes and then in the sandbox. Use a machine that does nothing else. Limits on disks
# need root; without it, those scenarios are skipped and count as misses. The figures of all runs
# stay in $OUT. A file that is there already is not measured again.
set -euo pipefail

root=$(cd "$(dirname "$0")/../../.." && pwd)
if [ $# -lt 2 ] || [[ $1 != validation && $1 != calibration ]]; then
    echo "usage: run.sh validation|calibration DETSIM [RELEASE]" >&2
    exit 2
fi
out=${OUT:-$root/reports/out/accuracy}/$1
mkdir -p "$out"

# figure FILE KEY: the median of the runs, then the least and the largest.
figure() {
    awk -F, -v key="$2" '$(NF - 1) == key { print $NF }' "$1" | sort -g |
        awk '{ all[NR] = $1 } END { if (NR) print all[int((NR + 1) / 2)], all[1], all[NR] }'
}

# cell NAME KEY LEAST MOST: the real figure with its range, the simulated one, and their ratio. The
# ratio is bold, and the status is 1, unless it is between the last two arguments.
cell() {
    echo "$(figure "$out/$1.process.csv" "$2") $(figure "$out/$1.sandbox.csv" "$2")" |
        awk -v key="$2" -v least="$3" -v most="$4" '
        function show(it) { return key ~ /_ns$/ ? sprintf("%.4g", it / 1e6) : sprintf("%.0f", it) }
        NF < 6 { printf "| | **not measured**"; exit 1 }
        {
            ratio = $1 == $4 ? 1 : $4 / ($1 ? $1 : 1)
            bold = ratio >= least && ratio <= most ? "" : "**"
            printf "%s (%s to %s) | %s | ", show($1), show($2), show($3), show($4)
            printf "%s%.2f%s", bold, ratio, bold
            exit bold != ""
        }'
}

echo "| configuration | figure | real processes (range) | sandbox | ratio |"
echo "|---|---|--:|--:|--:|"
hits=0 count=0
for file in "$root/tests/benches/accuracy/$1"/*.scenario; do
    name=$(basename "$file" .scenario)
    for world in process sandbox; do
        at=$out/$name.$world
        [ -e "$at.csv" ] ||
            "$2" bench "$file" --world "$world" --server "etcd=${3:-3.7}" --seeds "${SEEDS:-1..5}" \
                --out "$at" --csv "$at.csv" >"$at.log" 2>&1 ||
            echo "$name did not pass in the $world world: see $at.log" >&2
    done
    # The latency of a ramp only says how far it went beyond the knee.
    figures=("write.p50_ns 0.75 1.25" "write.p99_ns 0.5 1.5")
    grep -q 'reads=0%' "$file" || figures+=("get.p50_ns 0.75 1.25" "get.p99_ns 0.5 1.5")
    grep -q 'kill\|defragment ' "$file" && figures+=("outage_ns 0.5 1.5")
    grep -q '/s\.\.' "$file" && figures=("saturation_per_s 0.667 1.5")
    hit=1 label=$name
    for limits in "${figures[@]}"; do
        read -r key least most <<<"$limits"
        text=$(cell "$name" "$key" "$least" "$most") || hit=0
        echo "| $label | $(sed 's/\./ /; s/_ns/, ms/; s/_per_s/, per second/' <<<"$key") | $text |"
        label=
    done
    hits=$((hits + hit)) count=$((count + 1))
done
echo
echo "$hits of $count configurations have all their figures within the limits."
