#!/usr/bin/env bash
# @keyv/etcd 2.1.1 for Node: a store with a `ttl` loses all entries that long after it was opened,
# and takes no more.
#
# Expected: each entry lives for `ttl` from when it is set.
# Instead: all entries share one lease, which is granted at the start and never renewed or replaced.
# Why it matters: a cache works for its first period, which is longer than most tests, and stays
# empty from then on.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

node_packages @keyv/etcd@2.1.1 etcd3@1.1.2
cat >"$work/cache.mjs" <<'END'
import { setTimeout as sleep } from 'timers/promises';
import KeyvEtcd from '@keyv/etcd';

const store = new KeyvEtcd({ url: process.argv[2], ttl: 10000 });
await store.set('early', 'value');
await sleep(7000);
await store.set('late', 'value');
console.log('just set:', await store.get('late'));
await sleep(5000);
console.log('after 5 of its 10 seconds:', await store.get('late'));
await store.set('next', 'value').catch(error => console.log('set:', error.constructor.name));
await store.disconnect();
END

start_etcd 3.7.4
shows node "$work/cache.mjs" "$endpoint" <<'END'
just set: value
after 5 of its 10 seconds: null
set: EtcdLeaseInvalidError
END
