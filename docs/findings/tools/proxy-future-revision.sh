#!/usr/bin/env bash
# `etcd grpc-proxy` 3.7.4: a new watch is confirmed with a revision that the store has not reached.
#
# Expected: the header of a response carries the store's current revision.
# Instead: when the proxy adds a watch to one that it already runs, it makes up the confirmation and
# puts the requested start revision in its header.
# Why it matters: a watch usually starts one past the revision of a read. A client that resumes
# after the last header it saw then skips the next write.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

node_packages etcd3@1.1.2
cat >"$work/program.mjs" <<'END'
import { once } from 'events';
import { Etcd3 } from 'etcd3';

const [direct, proxy] = process.argv.slice(2).map(hosts => new Etcd3({ hosts }));
const { header } = await direct.put('key').value('value');
console.log('revision of the store:', header.revision);
const create_request = { key: Buffer.from('key'), start_revision: Number(header.revision) + 1 };
for (const [name, etcd] of Object.entries({ direct, proxy })) {
  for (const watch of ['first', 'second']) {
    const stream = await etcd.watchClient.watch();
    stream.write({ create_request });
    const [created] = await once(stream, 'data');
    console.log(`${name}, ${watch} watch:`, created.header.revision);
  }
}
process.exit();
END

start_etcd 3.7.4
start_proxy 3.7.4
shows node "$work/program.mjs" "$endpoint" "$proxy" <<'END'
revision of the store: 2
direct, first watch: 2
direct, second watch: 2
proxy, first watch: 2
proxy, second watch: 3
END
