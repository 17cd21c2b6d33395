#!/usr/bin/env bash
# Vets the controller of this directory, and builds it as $TOOLS/vault-controller.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
cd "$here/../../docs/applications/controller"
export CGO_ENABLED=0
go vet -trimpath "$here/main.go"
go build -trimpath -o "$TOOLS/vault-controller" "$here/main.go"
