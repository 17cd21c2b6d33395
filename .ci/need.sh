#!/usr/bin/env bash
# Builds or installs one entry of a job's `needs`, unless it is there already. `.ci/full` calls it.
# Programs land in $BUILT or $TOOLS, which are on the PATH of every job.
#
#   programs               detsim, detcd and the examples
#   tests                  the test programs
#   planted                detsim-planted: optimized, with the deliberate bugs and more assertions
#   build COMMAND...       any other build
#   etcd RELEASE...        these releases, with etcdctl and etcdutl
#   go NAME...             our Go programs in these directories of scripts/
#   conda PACKAGE PROGRAM...       programs of a package from conda-forge
#   rust VERSION TARGET    a toolchain from conda-forge for cross-compiling, as $TOOLS/rust-TARGET
#   debian PROGRAM[=PACKAGE]...    programs from the system's packages, with sudo if necessary
#   python                 Python, with its module venv
#   given PROGRAM...       go or micromamba, with which a step installs what it needs
#   prometheus             Prometheus and promtool, from the same packages
#   internet URL           a Git repository that is outside the package registries
#
# Exit code 75 (EX_TEMPFAIL) means that the job cannot run here. Any other failure fails the job.
set -euo pipefail
cd "$(dirname "$0")/.."
mkdir -p "$TOOLS"

unavailable() { echo "need: $*" >&2 && exit 75; }
require() { command -v "$1" >/dev/null || unavailable "$2 needs $1, which is not installed"; }

# Installs the packages $2... of conda-forge in a directory named $1, and sets `prefix` to its path.
conda_install() {
    prefix=${XDG_CACHE_HOME:-$HOME/.cache}/detcd-tools/$1
    [ ! -e "$prefix/complete" ] || return 0
    require micromamba "$2"
    micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge "${@:2}"
    touch "$prefix/complete"
}

# Jobs that run side by side must not install the same thing at once.
exec 9>"$TOOLS/.$1.lock"
flock 9

case $1 in
    programs) cargo build --locked --workspace --bins --examples ;;
    tests) cargo build --locked --workspace --bins --examples --tests ;;
    planted)
        RUSTC_WORKSPACE_WRAPPER='' cargo build --locked --release --bin detsim --features planted
        ln -sf "$BUILT/../release/detsim" "$TOOLS/detsim-planted"
        ;;
    build) "${@:2}" ;;
    etcd) scripts/peers.sh --tools "${@:2}" >/dev/null ;;
    go)
        require go "$2"
        for name in "${@:2}"; do
            program=$("scripts/$name/build.sh")
            ln -sf "$program" "$TOOLS/$name"
        done
        ;;
    conda)
        conda_install "${2/=/-}" "$2"
        for name in "${@:3}"; do ln -sf "$(realpath -e "$prefix/bin/$name")" "$TOOLS/$name"; done
        ;;
    rust)
        conda_install "rust-$2-$3" "rust=$2" "rust-std-$3=$2"
        ln -sfn "$prefix" "$TOOLS/rust-$3"
        ;;
    debian)
        missing=()
        for name in "${@:2}"; do
            PATH=$PATH:/usr/sbin command -v "${name%=*}" >/dev/null || missing+=("${name#*=}")
        done
        [ ${#missing[@]} -gt 0 ] || exit 0
        require apt-get "${missing[*]}"
        apt=(env DEBIAN_FRONTEND=noninteractive apt-get -qq)
        if [ "$(id -u)" -ne 0 ]; then
            sudo -n true || unavailable "run \`sudo apt-get install ${missing[*]}\` first"
            apt=(sudo "${apt[@]}")
        fi
        "${apt[@]}" update || echo "need: trying with the package lists that there are" >&2
        "${apt[@]}" install --no-install-recommends "${missing[@]}" >/dev/null
        ;;
    python) python3 -c 'import ensurepip' 2>/dev/null || .ci/need.sh debian python3-venv ;;
    given) for name in "${@:2}"; do require "$name" "this job"; done ;;
    prometheus)
        # Only unpacked, because installing it would start a service.
        [ ! -x "$TOOLS/promtool" ] || exit 0
        require apt-get Prometheus
        work=$(mktemp -d)
        trap 'rm -rf "$work"' EXIT
        cd "$work"
        apt-get -qq download prometheus || unavailable "run \`sudo apt-get update\` first"
        dpkg-deb --extract prometheus_*.deb .
        # Newer systems have it in a package of its own.
        if [ ! -e usr/bin/promtool ]; then
            apt-get -qq download promtool
            dpkg-deb --extract promtool_*.deb .
        fi
        mv usr/bin/{prometheus,promtool} "$TOOLS"
        ;;
    internet)
        [ -z "${DETCD_OFFLINE:-}" ] || unavailable "DETCD_OFFLINE is set"
        timeout 30 git ls-remote "$2" HEAD >/dev/null || unavailable "cannot reach $2"
        ;;
    *) echo "need: \`$1\` is no kind of need; the head of $0 lists them" >&2 && exit 2 ;;
esac
