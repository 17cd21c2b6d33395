#!/usr/bin/env bash
# etcd 3.7.5: one revision has two hashes, if it deletes the last key and is then compacted.
#
# Expected: answers of HashKV with the same revision and compact revision have the same hash. Both
# corruption checks rest on that.
# Instead: the hash that a compaction stores differs from the one that was computed before it. With
# another key in the store, they agree.
# Why it matters: a member that was down during that compaction takes its peers' hash for a sign of
# corruption, and with the initial corruption check it refuses to start.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

client_program 3.7.5 <<'END'
package main

import (
	"fmt"
	"os"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func main() {
	compare := func(what string) {
		physical := clientv3.WithCompactPhysical()
		must(etcd.Put(ctx, "job", "queued"))
		must(etcd.Compact(ctx, must(etcd.Put(ctx, "job", "done")).Header.Revision, physical))
		revision := must(etcd.Delete(ctx, "job")).Header.Revision
		before := must(etcd.HashKV(ctx, os.Args[1], revision))
		must(etcd.Compact(ctx, revision, physical))
		after := must(etcd.HashKV(ctx, os.Args[1], revision))
		fmt.Printf("%s: same compact revision %t, same hash %t\n", what,
			before.CompactRevision == after.CompactRevision, before.Hash == after.Hash)
	}
	compare("no key is left")
	must(etcd.Put(ctx, "other", "stays"))
	compare("one is left")
}
END

start_etcd 3.7.5
shows "$program" "$endpoint" <<'END'
no key is left: same compact revision true, same hash false
one is left: same compact revision true, same hash true
END
