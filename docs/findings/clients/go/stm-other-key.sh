#!/usr/bin/env bash
# etcd's Go client 3.7.4: a software transaction that reads two keys at once gets the wrong one's
# value and misses a conflict.
#
# Expected: `Get("a", "b")` returns the value of a and guards both keys, whatever was read before.
# Instead: if b was read before, it returns the value of b, and a is neither fetched nor guarded.
# `WithPrefetch("b")`, which is meant to save a round trip, is enough for that.
# Why it matters: at the strictest isolation a transaction computes with another key's value, and
# commits though the key that it asked for has changed.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

client_program 3.7.4 <<'END'
package main

import (
	"fmt"

	"go.etcd.io/etcd/client/v3/concurrency"
)

func transact(how string, options ...concurrency.STMOption) {
	must(etcd.Put(ctx, "a", "old a"))
	must(etcd.Put(ctx, "b", "old b"))
	attempts := 0
	must(concurrency.NewSTM(etcd, func(stm concurrency.STM) error {
		stm.Put("copy", stm.Get("a", "b"))
		if attempts++; attempts == 1 {
			must(etcd.Put(ctx, "a", "new a"))
		}
		return nil
	}, options...))
	copied := must(etcd.Get(ctx, "copy")).Kvs[0].Value
	fmt.Printf("%s: attempt %d commits %q\n", how, attempts, copied)
}

func main() {
	transact("plain")
	transact("b prefetched", concurrency.WithPrefetch("b"))
}
END

start_etcd 3.7.4
shows "$program" "$endpoint" <<'END'
plain: attempt 2 commits "new a"
b prefetched: attempt 1 commits "old b"
END
