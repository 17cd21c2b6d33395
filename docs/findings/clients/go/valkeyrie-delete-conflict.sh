#!/usr/bin/env bash
# kvtools/etcdv3 1.0.3 for Go: a conditional delete of a key that has changed says that the key does
# not exist.
#
# Expected: `AtomicDelete` with an outdated pair fails with `ErrKeyModified`, as `AtomicPut` does.
# Instead: it fails with `ErrKeyNotFound`, for it takes a transaction without responses for a
# missing key, and one whose condition fails never has any here.
# Why it matters: to who deletes, "not found" means done and "modified" means try again. The key
# stays, and is held to be gone.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

go_program github.com/kvtools/etcdv3@v1.0.3 go.etcd.io/etcd/client/v3@v3.7.4 <<'END'
package main

import (
	"context"
	"fmt"
	"os"

	"github.com/kvtools/etcdv3"
)

func main() {
	ctx := context.Background()
	kv := must(etcdv3.New(ctx, os.Args[1:], nil))
	check(kv.Put(ctx, "job", []byte("first"), nil))
	outdated := must(kv.Get(ctx, "job", nil))
	check(kv.Put(ctx, "job", []byte("second"), nil))

	_, _, err := kv.AtomicPut(ctx, "job", []byte("third"), outdated, nil)
	fmt.Println("AtomicPut:", err)
	_, err = kv.AtomicDelete(ctx, "job", outdated)
	fmt.Println("AtomicDelete:", err)
	fmt.Println("the key exists:", must(kv.Exists(ctx, "job", nil)))
}
END

start_etcd 3.7.4
shows "$program" "$endpoint" <<'END'
AtomicPut: unable to complete atomic operation, key modified
AtomicDelete: key not found in store
the key exists: true
END
