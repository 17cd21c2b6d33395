#!/usr/bin/env bash
# Makes a book of the documents with mdBook, and fails if a link within it is broken.
#
#   scripts/release/book/build.sh [PARENT]
#
# Replaces the directory `book` in PARENT, by default in `target`. Needs Python and micromamba.
set -euo pipefail
book=$(realpath -m "${1:-$(dirname "$0")/../../../target}/book")
cd "$(dirname "$0")/../../.."
export TOOLS=${TOOLS:-$PWD/target/tools}
.ci/need.sh conda mdbook=0.5.2 mdbook
.ci/need.sh conda lychee=0.23.0 lychee

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp scripts/release/book/{book.toml,wide.css} "$work"
python3 scripts/release/book/chapters.py "$work/src"
# mdBook only warns of text that it takes for HTML and so hides.
MDBOOK_LOG=warn "$TOOLS/mdbook" build "$work" --dest-dir "$book" 2>&1 | tee "$work/log"
[ ! -s "$work/log" ]
"$TOOLS/lychee" --offline --include-fragments --no-progress "$book/**/*.html"
