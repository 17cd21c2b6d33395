#!/usr/bin/env bash
# Runs a night, a shard or a merge into the directory $OUT. action.yml describes the other
# variables.
set -euo pipefail

# xargs splits words as a shell does, but executes nothing in them.
words=$(xargs -r printf '%s\n' <<<"$ARGS")
mapfile -t given < <(printf %s "$words")
[[ $ARGS == *--keep-runs* ]] || given+=(--keep-runs 2)

if [ -n "$SHARD" ]; then
    # The merge gives the verdict, so a shard fails only for a wrong command line.
    detsim nightly "${given[@]}" --shard "$SHARD" --out "$OUT" || [ $? -ne 2 ] || exit 2
    exit 0
fi

trap '[ ! -e "$OUT/night.md" ] || cat "$OUT/night.md" >>"$GITHUB_STEP_SUMMARY"' EXIT
if [ "$MERGE" = true ]; then
    detsim merge "$OUT".shards/* "${given[@]}" --out "$OUT"
else
    # A cancelled job signals only this script. The night then archives what it has found.
    detsim nightly "${given[@]}" --out "$OUT" &
    night=$!
    trap 'kill -TERM "$night"; wait "$night"' INT TERM
    wait "$night"
fi
