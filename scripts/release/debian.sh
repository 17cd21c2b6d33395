#!/usr/bin/env bash
# Makes the image localhost/detsim-base from Debian's packages, unless podman has it already. The
# job `release` builds on it, and so needs no registry of images.
set -euo pipefail
! podman image exists localhost/detsim-base || exit 0
# Ubuntu lacks Debian's keys.
[ -e /usr/share/keyrings/debian-archive-keyring.gpg ] ||
    "$(dirname "$0")/../../.ci/need.sh" debian debian-archive-keyring
root=$(mktemp)
trap 'rm "$root"' EXIT
mmdebstrap --variant=minbase trixie >"$root"
podman import --quiet --change "ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin" "$root" \
    localhost/detsim-base
