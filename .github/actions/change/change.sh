#!/usr/bin/env bash
# Judges the change since the revision $SINCE into the directory $OUT. action.yml describes $ARGS.
set -euo pipefail

# xargs splits words as a shell does, but executes nothing in them.
words=$(xargs -r printf '%s\n' <<<"$ARGS")
mapfile -t given < <(printf %s "$words")

trap '[ ! -e "$OUT/summary.md" ] || cat "$OUT/summary.md" >>"$GITHUB_STEP_SUMMARY"' EXIT
detsim rehearse "${given[@]}" --since="${SINCE:?this event has no base, so set the input since}" --out "$OUT"
