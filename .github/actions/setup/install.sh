#!/usr/bin/env bash
# Downloads the release that has the version of these files, and puts it on the PATH of later steps.
set -euo pipefail
fail() { echo "::error::$*" && exit 1; }

[ "$(uname -sm)" = "Linux x86_64" ] || fail "detsim needs a runner with Linux on x86-64"
version=$(sed -n 's/^version = "\(.*\)"/\1/p' "$(dirname "$0")/../../../Cargo.toml")
from=${DOWNLOADS:-$GITHUB_SERVER_URL/$REPOSITORY/releases/download/v$version}
name=detsim-$version-x86_64-linux

mkdir -p "$RUNNER_TEMP/detsim"
cd "$RUNNER_TEMP/detsim"
for file in SHA256SUMS "$name.tar.gz"; do
    curl -fsSL --retry 3 -O "$from/$file" || fail "cannot download $from/$file: is it released?"
done
sha256sum --check --ignore-missing SHA256SUMS
tar -xf "$name.tar.gz"
"$name/bin/detsim" --version
echo "$PWD/$name/bin" >>"$GITHUB_PATH"
