#!/usr/bin/env bash
# Runs a night, a shard or a merge into the directory $OUT. action.yml describes the other
# variables.
set -euo pipefail

# xargs splits words as a shell does, but executes nothing in them.
words=$(xargs -r printf '%s\n' <<<"$ARGS")
mapfile -t given < <(printf %s "$words")
[[ $ARGS == *--keep-runs* ]] || given+=(--keep-runs 2)

run_night() {
    # All attempts of a workflow's run have one ID, so a job that is re-run adds to its own night.
    [[ $ARGS == *--resume* ]] || given+=(${GITHUB_RUN_ID:+--resume="$GITHUB_RUN_ID"})
    # A cancelled job signals only this script. The night then keeps what it has found.
    detsim nightly "${given[@]}" "$@" --out "$OUT" &
    night=$!
    trap 'kill -TERM "$night"; wait "$night"' INT TERM
    wait "$night"
}

if [ -n "$SHARD" ]; then
    code=0
    run_night --shard "$SHARD" || code=$?
    # The merge gives the verdict. A shard's job fails only if the shard has not finished, so that
    # "Re-run failed jobs" repeats exactly those shards.
    if [ "$code" -ne 2 ] && [ -e "$OUT/night.json" ] && [ ! -e "$OUT/unfinished.json" ]; then
        exit 0
    fi
    exit "$code"
fi

trap '[ ! -e "$OUT/night.md" ] || cat "$OUT/night.md" >>"$GITHUB_STEP_SUMMARY"' EXIT
if [ "$MERGE" = true ]; then
    # Each artifact is unpacked into a directory of its own, unless it is the only one.
    shards=("$OUT".shards/*)
    [ -z "$(find "$OUT.shards" -maxdepth 1 -type f)" ] || shards=("$OUT.shards")
    detsim merge "${shards[@]}" "${given[@]}" --out "$OUT"
else
    run_night
fi
