#!/usr/bin/env bash
# Functions for the scripts that try an installed detsim. They source this file.

fail() { echo "try: $*" >&2 && exit 1; }

# gives CODE PATTERN COMMAND...: the command must exit with this code and print such a line.
gives() {
    local code=0 said
    echo "\$ ${*:3}"
    said=$("${@:3}" 2>&1) || code=$?
    echo "$said"
    [ "$code" -eq "$1" ] || fail "the exit code is $code, not $1"
    grep -qE -- "$2" <<<"$said" || fail "no line matches \`$2\`"
}

# readme COMMAND: runs the README's example of that command, with a shorter night.
readme() { bash -xc "$(grep -m1 "^detsim $1 " README.md | sed 's/--budget 1h/--budget 5s/')"; }

# Runs the README's three jobs, in a directory that has README.md and an etcd.service.
three_jobs() {
    gives 0 'violation, as expected' detsim
    mkdir ci
    printf '%s\n' 'cluster n1' 'start all' 'put a 1' 'check all' >ci/a.scenario
    gives 0 '^Night 1: green' readme nightly
    gives 1 'found linearizability/lost-write' readme replay
    gives 0 '^  The load holds' readme bench
}
