#!/usr/bin/env bash
# Regenerates docs/pictures: screenshots of the pages of the scenarios and histories that the README
# and the guides show. A picture NAME.png comes from the fence `text file=NAME.scenario`, with seed
# 1, or from `text file=NAME.edn`. Or else it is the first page of that name that the commands of
# the fences `console full` write, or that of the example on turmoil whose test has that name.
#
#   scripts/pictures.sh [DIRECTORY-WITH-DETSIM [DOCUMENT...]]      default: target/debug, all
#
# Needs chromium, or $CHROMIUM, and what those commands need.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
# Pages show the command as it was called.
PATH=$(realpath "${1:-$root/target/debug}"):$PATH
documents=("$root/README.md" "$root"/docs/*.md "$root"/docs/*/*.md)
[ $# -le 1 ] || mapfile -t documents < <(realpath "${@:2}")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

# fence FILE DOCUMENT: prints the document's fence that is to be saved as this file.
fence() { awk -v first="\`\`\`text file=$1" '/^```/ { inside = $0 == first; next } inside' "$2"; }

# follow DOCUMENT: runs its commands that need packages, once.
follow() {
    [ ! -d "followed/$1" ] || return 0
    mkdir -p "followed/$1"
    awk '/^```/ { inside = $0 == "```console full"; next } inside && sub(/^\$ /, "")' "$1" |
        (cd "followed/$1" && REPO=$root ETCD=3.7 bash >/dev/null 2>&1) || true
}

# page NAME DOCUMENT: writes NAME.html. A failure is what most pictures are to show.
page() {
    fence "$1.scenario" "$2" >"$1.scenario"
    fence "$1.edn" "$2" >"$1.edn"
    if [ -s "$1.scenario" ]; then
        detsim replay "$1.scenario" --seed 1 --explain --out "$1.html" >/dev/null || true
    elif [ -s "$1.edn" ]; then
        detsim check "$1.edn" --out "$1" >/dev/null || true
        cp "$1"/*.html "$1.html"
    elif grep -q '^```console full' "$2"; then
        follow "$2"
        found=$(find followed -name "$1-*-small.html" -o -name "$1-1.html" | sort | head -n 1)
        [ -z "$found" ] || sed 's|etcd=/[^ <"]*|etcd=3.7|g' "$found" >"$1.html"
    else
        "$root/sim/worlds/hosted/cargo.sh" test --quiet --test on_turmoil -- \
            --nocapture "${1//-/_}" |
            grep '\.html$' | xargs -r -I{} cp {} "$1.html"
    fi
    [ -s "$1.html" ] || { echo "$2: nothing gives the picture $1" >&2 && exit 1; }
}

mkdir -p "$root/docs/pictures"
# As root, Chromium does not start with its sandbox.
as_root=()
[ "$(id -u)" -ne 0 ] || as_root=(--no-sandbox)
for document in "${documents[@]}"; do
    for name in $(sed -n 's|^!\[.*pictures/\(.*\)\.png)$|\1|p' "$document"); do
        page "$name" "$document"
        "${CHROMIUM:-chromium}" --headless "${as_root[@]}" --disable-gpu --hide-scrollbars \
            --disable-background-networking --disable-component-update --no-first-run \
            --user-data-dir="$work/profile" --window-size=1280,1000 \
            --screenshot="$root/docs/pictures/$name.png" "file://$work/$name.html" 2>/dev/null
        echo "docs/pictures/$name.png"
    done
done
