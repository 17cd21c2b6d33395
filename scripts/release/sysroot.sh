#!/usr/bin/env bash
# Installs conda-forge's C compiler with this version of glibc, and prints their directory. Programs
# that it links run with that version, whatever the system that builds them has.
#
#   scripts/release/sysroot.sh VERSION
set -euo pipefail
prefix=${XDG_CACHE_HOME:-$HOME/.cache}/detcd-tools/glibc-$1
if [ ! -e "$prefix/complete" ]; then
    micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge gcc_impl_linux-64=16 \
        "sysroot_linux-64=$1" >&2
    # These settings would make programs look for libraries in this directory, on every machine.
    rm "$prefix"/lib/gcc/*/*/specs
    touch "$prefix/complete"
fi
echo "$prefix"
