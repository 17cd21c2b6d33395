#!/usr/bin/env bash
# Follows a secret from creation to restore, as in docs/applications/kubernetes-secret.md:
# a member started with the unit file's flags, a real kube-apiserver that encrypts secrets, a
# snapshot that is saved, moved and restored, and common mistakes along the way. Prints each step,
# and stops at the first failure.
#
#   scripts/kubernetes.sh [DIRECTORY-WITH-DETCD]      a release build by default
#   scripts/kubernetes.sh --etcd MINOR             a real etcd and etcdutl in their place
#
# Needs curl, hexdump, openssl, python3, etcd's tools (scripts/peers.sh --tools 3.7, or MINOR) and
# kube-apiserver: from $KUBE_APISERVER, the cache, or built from Kubernetes' published modules,
# which takes a quarter of an hour and 5 GB.
set -euo pipefail
cd "$(dirname "$0")/.."

# real PROGRAM MINOR: the path of one of etcd's binaries.
real() { scripts/peers.sh --tools --no-build "$2" | sed -n "s/^$1-$2=//p"; }

if [ $# -eq 0 ]; then
    cargo build --quiet --release -p detcd-shell
    set -- "${CARGO_TARGET_DIR:-target}/release"
fi
if [ "$1" = --etcd ]; then
    server=$(real etcd "${2:?which version of etcd}")
    utl=$(real etcdutl "$2")
    etcdctl=$(real etcdctl "$2")
else
    server=$1/detcd utl=$1/detcdutl
    etcdctl=$(real etcdctl 3.7)
fi
kind=$(basename "$server")
version=1.37.3
cache=${XDG_CACHE_HOME:-$HOME/.cache}/detcd-peers/kubernetes
apiserver=${KUBE_APISERVER:-$cache/kube-apiserver}
work=$(mktemp -d)

say() { echo "== $*"; }

fail() {
    echo "$*" >&2
    tail -n 5 "$work"/*.log >&2
    exit 1
}

# Use SIGKILL: without its store, an API server can take minutes to shut down gracefully.
finish() {
    for pid in $(jobs -p); do kill -KILL "$pid" 2>/dev/null || true; done
    wait 2>/dev/null
    rm -rf "$work"
}
trap finish EXIT

# build: builds kube-apiserver into the cache. Its staging modules are versioned separately, so a
# temporary module must require them explicitly.
build() {
    local module=$work/module published flags package
    mkdir -p "$module" "$cache"
    cd "$module"
    published=$(go mod download -json "k8s.io/kubernetes@v$version" |
        sed -n 's/.*"GoMod": "\(.*\)".*/\1/p')
    {
        echo "module throwaway"
        grep -E '^(go|godebug) ' "$published"
        echo "require k8s.io/kubernetes v$version"
        sed -nE "s,^\s*(k8s\.io/[a-z-]+) v0\.0\.0\$,require \1 v0.${version#1.},p" "$published"
    } >go.mod
    package=k8s.io/kubernetes/cmd/kube-apiserver
    printf '//go:build tools\n\npackage throwaway\n\nimport _ "%s"\n' "$package" >tools.go
    go mod tidy -e
    flags="-s -w"
    for package in k8s.io/component-base k8s.io/client-go/pkg; do
        flags+=" -X $package/version.gitVersion=v$version"
        flags+=" -X $package/version.gitMajor=1 -X $package/version.gitMinor=37"
    done
    package=k8s.io/kubernetes/cmd/kube-apiserver
    CGO_ENABLED=0 go build -ldflags "$flags" -o "$work/kube-apiserver" "$package"
    mv "$work/kube-apiserver" "$cache/kube-apiserver"
}

if [ ! -x "$apiserver" ]; then
    say "building kube-apiserver $version"
    (build)
fi

# port: prints an unused port.
port() {
    python3 -c 'import socket
s = socket.socket()
s.bind(("127.0.0.1", 0))
print(s.getsockname()[1])'
}
client=$(port) peer=$(port) api=$(port)
endpoint=http://127.0.0.1:$client

# within SECONDS COMMAND...: retries the command until it succeeds.
within() {
    local limit=$((SECONDS + $1))
    shift
    until "$@" >/dev/null 2>&1; do
        [ "$SECONDS" -lt "$limit" ] || fail "not in time: $*"
        sleep 0.2
    done
}

# The unit file's flags, with free ports. If a flag is repeated, the last value wins.
read -ra unit <<<"$(sed -n '/^ExecStart=/,/[^\\]$/p' server/shell/detcd.service | tr -d '\\\n' |
    sed "s/^[^ ]*//; s/:2379 /:$client /g; s/:2380 /:$peer /g")"

# start_member DIRECTORY [FLAG...]: starts a member and, like systemd, waits for READY=1.
start_member() {
    rm -f "$work/notify"
    python3 -c 'import socket, sys
s = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
s.bind(sys.argv[1])
s.settimeout(60)
sys.exit(b"READY=1" not in s.recv(4096))' "$work/notify" &
    local listener=$!
    within 30 test -S "$work/notify"
    NOTIFY_SOCKET=$work/notify "$server" "${unit[@]}" --data-dir "$work/$1" "${@:2}" \
        2>"$work/$1.log" &
    member=$!
    wait "$listener" || fail "$kind does not say that it is ready"
}

ctl() { "$etcdctl" --endpoints "$endpoint" --dial-timeout 30s --command-timeout 30s "$@"; }

identity() { ctl endpoint status -w fields | grep -E '^"(Cluster|Member)ID"'; }

# restore DIRECTORY TOKEN
restore() {
    "$utl" snapshot restore "$work/backups/snapshot.db" --data-dir "$work/$1" --name controller \
        --initial-cluster "controller=http://127.0.0.1:$peer" --initial-cluster-token "$2" \
        --initial-advertise-peer-urls "http://127.0.0.1:$peer" \
        --bump-revision 1000000 --mark-compacted >"$work/restore.log" 2>&1 || fail "not restored"
}

openssl genrsa -out "$work/sa.key" 2048 2>/dev/null
echo secret-token,admin,1,system:masters >"$work/tokens.csv"
cat >"$work/encryption.yaml" <<YAML
kind: EncryptionConfiguration
apiVersion: apiserver.config.k8s.io/v1
resources:
  - resources: [secrets]
    providers:
      - aescbc: {keys: [{name: key1, secret: $(openssl rand -base64 32)}]}
      - identity: {}
YAML

start_apiserver() {
    "$apiserver" --etcd-servers "$endpoint" --bind-address 127.0.0.1 --secure-port "$api" \
        --cert-dir "$work/certs" --advertise-address 127.0.0.1 --endpoint-reconciler-type none \
        --service-account-issuer "https://127.0.0.1:$api" \
        --service-account-key-file "$work/sa.key" \
        --service-account-signing-key-file "$work/sa.key" \
        --token-auth-file "$work/tokens.csv" \
        --encryption-provider-config "$work/encryption.yaml" \
        >"$work/apiserver.log" 2>&1 &
    kube=$!
    within 120 ask /readyz
}

# ask PATH [CURL'S OPTIONS]
ask() {
    curl --fail --silent --cacert "$work/certs/apiserver.crt" \
        --header "Authorization: Bearer secret-token" "${@:2}" "https://127.0.0.1:$api$1"
}

# stop PID
stop() {
    kill "$1"
    wait "$1" || true
}

secrets=/api/v1/namespaces/default/secrets
name=kubernetes-the-hard-way
stored=/registry/secrets/default/$name
warning="two clusters with one token"

# make_secret NAME
make_secret() {
    ask "$secrets" --header 'Content-Type: application/json' --output /dev/null --data \
        "{\"metadata\":{\"name\":\"$1\"},\"stringData\":{\"mykey\":\"mydata\"}}" ||
        fail "the secret $1 is refused"
}

say "$kind as the unit starts it, and an API server on top of it"
start_member first
identity | tee "$work/first.id"
start_apiserver
within 30 ask /api/v1/namespaces/default

say "a secret is made; what $kind keeps of it is encrypted"
make_secret "$name"
ctl get "$stored" >"$work/value"
hexdump -C "$work/value" | tee "$work/first.hex"
grep -aq '^k8s:enc:aescbc:v1:key1:' "$work/value" || fail "it is not"
if grep -aq mydata "$work/value"; then fail "it can be read"; fi

say "a snapshot is saved, looked at and moved; another secret comes too late for it"
ctl snapshot save "$work/snapshot.db" 2>"$work/save.log" || fail "not saved"
"$utl" snapshot status "$work/snapshot.db" -w table
mkdir "$work/backups"
mv "$work/snapshot.db" "$work/backups"
make_secret too-late

say "everything stops, and the data directory is lost"
stop "$kube"
stop "$member"
rm -r "$work/first"

say "the wrong state: without data, 'existing' finds nobody to join"
code=0
timeout 60 "$server" "${unit[@]}" --data-dir "$work/existing" --initial-cluster-state existing \
    2>"$work/existing.log" || code=$?
[ "$code" -eq 1 ] || fail "it ends with $code"
tail -n 1 "$work/existing.log" | grep 'cannot fetch cluster info from peer urls' ||
    fail "it ends for another reason"

say "and 'new' begins an empty cluster that passes for the old one"
start_member empty
identity | diff "$work/first.id" - || fail "it is another"
ctl get /registry --prefix -w fields | grep -x '"Count" : 0' || fail "it has keys"
stop "$member"

say "a reused token: the restored cluster passes for the old one too"
restore reused etcd-cluster-0
if [ "$kind" = detcd ]; then grep "$warning" "$work/restore.log" || fail "nobody warns"; fi
start_member reused
identity | diff "$work/first.id" - || fail "it is another"
stop "$member"

say "with a token of its own it is another, whatever token and state it is started with"
restore restored etcd-cluster-1
if grep "$warning" "$work/restore.log"; then fail "a warning for nothing"; fi
start_member restored --initial-cluster-state existing
stop "$member"
start_member restored
identity | tee "$work/restored.id"
if grep -qxFf "$work/first.id" "$work/restored.id"; then fail "it is the same"; fi

say "the secret is read back, byte for byte and through the API server; the later one is gone"
ctl get "$stored" | hexdump -C | diff "$work/first.hex" - || fail "it has changed"
start_apiserver
ask "$secrets/$name" | grep '"mykey": "bXlkYXRh"' || fail "it is gone"
code=$(ask "$secrets/too-late" --output /dev/null --write-out '%{http_code}' || true)
[ "$code" = 404 ] || fail "the later one is answered with $code"
make_secret afterwards
stop "$kube"
stop "$member"

say "done"
