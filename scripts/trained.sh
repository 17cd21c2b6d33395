#!/usr/bin/env bash
# Builds detsim with profile-guided optimization across all crates, for runs that last hours.
#
#   scripts/trained.sh
#
# Prints the path of the binary on standard output: target/trained/night/detsim. An instrumented
# build first profiles typical runs, so this takes more than twice as long as a normal build.
# Results are unaffected: a seed gives the same run.
#
# Needs llvm-profdata, which is not part of Rust: $LLVM_PROFDATA, or `rustup component add
# llvm-tools`, or a distribution's LLVM, 19 or later.
set -euo pipefail

cd "$(dirname "$0")/.."
target=${CARGO_TARGET_DIR:-target}/trained
counts=$target/counts

say() { echo "trained: $*" >&2; }

# profdata: the newest installed llvm-profdata that can read Rust's profiles.
profdata() {
    local sysroot candidate version
    sysroot=$(rustc --print sysroot)
    for candidate in "${LLVM_PROFDATA:-}" "$sysroot"/lib/rustlib/*/bin/llvm-profdata \
        $(printf '%s\n' /usr/lib/llvm-*/bin/llvm-profdata | sort -rV) llvm-profdata; do
        version=$("$candidate" --version 2>/dev/null | sed -n 's/.*LLVM version \([0-9]*\).*/\1/p')
        if [ "${version:-0}" -ge 19 ]; then
            echo "$candidate"
            return 0
        fi
    done
    say "llvm-profdata is missing: \`rustup component add llvm-tools\`, or install LLVM 19 or later"
    return 1
}

merge=$(profdata)

# build PROFILE FLAGS: builds detsim with FLAGS added to the caller's RUSTFLAGS.
build() {
    RUSTFLAGS="${RUSTFLAGS:-} $2" \
        cargo build --profile "$1" --bin detsim --target-dir "$target" >&2
}

rm -rf "$counts"
mkdir -p "$counts"
counts=$(cd "$counts" && pwd)

say "building detsim that counts"
build release "-Cprofile-generate=$counts/raw"
say "running it"
rm -rf "$counts/raw" # Discard the profiles of build scripts.
detsim=$target/release/detsim
"$detsim" bench simulator idle paced saturated >&2
"$detsim" sweep --seeds 1..40 --out "$counts/sweep" >&2

say "building detsim with what was counted"
"$merge" merge -o "$counts/detsim.profdata" "$counts/raw" >&2
build night "-Cprofile-use=$counts/detsim.profdata"
echo "$target/night/detsim"
