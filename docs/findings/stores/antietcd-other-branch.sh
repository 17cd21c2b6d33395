#!/usr/bin/env bash
# antietcd 1.3.1: a key does not equal its own value, and a deleted key does not compare as absent.
#
# Expected: the comparisons that it lists as supported decide as etcd's do for the same requests.
# Instead: a stored value is compared with the base64 text of the request, and a deleted key has the
# revision of its deletion instead of 0.
# Why it matters: compare-and-swap by value fails without a rival, and a lock that is taken with
# "modified at revision 0" cannot be taken again after its release.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

node_packages antietcd@1.3.1
cat >"$work/compare.js" <<'END'
const AntiEtcd = require('antietcd');

async function ask(name, address) {
  const call = (method, request) => fetch(`http://${address}/v3/kv/${method}`, {
    method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(request),
  }).then(answer => answer.json());
  const [key, value] = ['/lock', 'mine'].map(text => btoa(text));
  const holds = async test => !!(await call('txn', { compare: [{ key, ...test }] })).succeeded;
  const absent = { target: 'MOD', mod_revision: 0 };
  console.log(name, 'absent at first:', await holds(absent));
  await call('put', { key, value });
  console.log(name, 'equal to what was put:', await holds({ target: 'VALUE', value }));
  await call('deleterange', { key });
  console.log(name, 'absent once deleted:', await holds(absent));
}

async function main() {
  const [etcd, port] = process.argv.slice(2);
  await new AntiEtcd({ ip: '127.0.0.1', port }).start();
  await ask('etcd,', etcd);
  await ask('antietcd,', `127.0.0.1:${port}`);
  process.exit();
}

main();
END

start_etcd 3.7.4
free_port
shows node "$work/compare.js" "$endpoint" "$port" <<'END'
etcd, absent at first: true
etcd, equal to what was put: true
etcd, absent once deleted: true
antietcd, absent at first: true
antietcd, equal to what was put: false
antietcd, absent once deleted: false
END
