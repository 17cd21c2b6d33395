#!/usr/bin/env bash
# Prints the licences and notices of the libraries that are linked into programs.
#
#   scripts/release/licences.sh rust              detsim, detcd and detcdutl
#   scripts/release/licences.sh go PROGRAM...
set -euo pipefail
cd "$(dirname "$0")/../.."

# These two print a line for each library: the directory of its source, a tab, and its title.
of_rust() {
    local linked
    linked=$(cargo tree --locked -p detsim-cli -p detcd-shell --edges normal,no-proc-macro \
        --prefix none | cut -d' ' -f1,2)
    cargo metadata --locked --format-version 1 --filter-platform x86_64-unknown-linux-gnu |
        jq -r --arg linked "$linked" '.packages[] | "\(.name) v\(.version)" as $name
            | select(.source and ($linked | split("\n") | index($name)))
            | [(.manifest_path | rtrimstr("/Cargo.toml")),
               ([$name, .license, .repository, .authors[]] | map(values) | join("; "))] | @tsv'
}

of_go() {
    printf '%s\tGo\n' "$(go env GOROOT)"
    go version -m "$@" | awk '$1 == "mod" || $1 == "dep" { print $2 "@" $3 }' | sort -u |
        xargs go mod download -json | jq -r '[.Dir, "\(.Path) \(.Version)"] | @tsv'
}

"of_$1" "${@:2}" | while IFS=$'\t' read -r directory title; do
    printf '\n======== %s\n\n' "$title"
    cd "$directory"
    find . -type f -regextype egrep -not -regex '.*\.(rs|go)' \
        -iregex '.*/((un)?licen[cs]e|copying|copyright|notice)[^/]*' -print0 |
        sort -z | xargs -0r tail -v -n +1 | grep -a '' ||
        echo "This package names its licence, but has no copy of the standard text."
done
