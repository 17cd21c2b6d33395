#!/usr/bin/env bash
# Runs a fuzz target under libFuzzer, with coverage guidance, for so many minutes of CPU time.
#
#   scripts/fuzz.sh TARGET [MINUTES]      # 20 by default; server/fuzz/README.md lists the targets
#   scripts/fuzz.sh --list | --build      # only prints the targets, or only builds them
#
# Fails if the target does, and leaves the input in target/fuzz/failed. The corpus is kept, so a
# later run goes on from it. Needs a C++ compiler.
set -euo pipefail
cd "$(dirname "$0")/.."

name=${1:?usage: scripts/fuzz.sh TARGET [MINUTES]}
minutes=${2:-20}
out=${CARGO_TARGET_DIR:-target}/fuzz
host=$(rustc -vV | sed -n 's/^host: //p')

targets=$(
    basename -s .rs server/fuzz/fuzz_targets/*.rs | grep -vx wire
    grep -o 'name: "[^"]*' server/wire/examples/fuzz/targets/mod.rs | cut -d '"' -f 2
)
[ "$name" != --list ] || exec echo "$targets"
[ "$name" = --build ] || grep -qxFe "$name" <<<"$targets" ||
    { echo "fuzz: no target '$name'; --list prints them" >&2; exit 2; }
program=$name
[ -f "server/fuzz/fuzz_targets/$name.rs" ] || program=wire

flags=(-Cllvm-args=-sanitizer-coverage-{level=4,inline-8bit-counters,pc-table,trace-compares})
flags+=(-Cpasses=sancov-module)
# With `--target`, build scripts are not instrumented.
export RUSTC_WORKSPACE_WRAPPER=
RUSTFLAGS=${flags[*]} cargo build --quiet --release --manifest-path server/fuzz/Cargo.toml \
    --target "$host" --target-dir "$out" --bins
[ "$name" != --build ] || exit 0

export FUZZ_TARGET=$name FUZZ_CORPUS=$out/corpus/$name
mkdir -p "$FUZZ_CORPUS" "$out/failed"
corpora=("$FUZZ_CORPUS")
[ "$name" != wal_bytes ] || corpora+=(tests/fixtures/wal/3.6)
# This one is too slow for libFuzzer's gradual growth of inputs.
[ "$name" != member ] || corpora+=(-len_control=0 -max_len=400)

# libFuzzer's own limit is of wall time, which says little on a busy machine.
status=0
(
    ulimit -c 0 && ulimit -S -t $((minutes * 60))
    exec "$out/$host/release/$program" -artifact_prefix="$out/failed/$name-" "${corpora[@]}"
) >"$out/$name.log" 2>&1 || status=$?
if [ "$status" -ne $((128 + $(kill -l XCPU))) ]; then
    tail -40 "$out/$name.log" >&2
    exit 1
fi
grep '^#[0-9]' "$out/$name.log" | tail -1 |
    awk -v what="$name: no failure in $minutes CPU minutes" \
        '{ print what ": " substr($1, 2) " inputs, " $4 " edges" }'
