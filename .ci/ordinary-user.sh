#!/usr/bin/env bash
# Runs a command without root, in a new home directory that has the caller's etcd binaries.
#
#   .ci/ordinary-user.sh COMMAND...
#
# Root becomes `nobody`, who must be able to read the repository. Other users stay who they are.
set -euo pipefail

home=$(mktemp -d)
trap 'rm -rf "$home"' EXIT
mkdir "$home/.cache"
peers=${XDG_CACHE_HOME:-$HOME/.cache}/detcd-peers
[ ! -d "$peers" ] || cp -al "$peers" "$home/.cache" 2>/dev/null || cp -a "$peers" "$home/.cache"

become=()
if [ "$(id -u)" -eq 0 ]; then
    chown 65534:65534 "$home" "$home/.cache"
    become=(setpriv --reuid=65534 --regid=65534 --clear-groups)
fi
"${become[@]}" env --chdir="$home" --unset=XDG_CACHE_HOME HOME="$home" "$@"
