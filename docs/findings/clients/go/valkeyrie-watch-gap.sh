#!/usr/bin/env bash
# kvtools/etcdv3 1.0.3 for Go: a watch leaves out what is written before its first value has been
# received.
#
# Expected: once `Watch` has returned, its channel tells the current value and every change.
# `WatchTree` of the same store does.
# Instead: it begins to watch only after the first value was taken from the channel, and from that
# moment, not from the value's revision.
# Why it matters: a program that opens its watches while it starts and reads them later keeps an
# outdated setting until somebody writes the key again. No connection has to break for that.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

go_program github.com/kvtools/etcdv3@v1.0.3 go.etcd.io/etcd/client/v3@v3.7.4 <<'END'
package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/kvtools/etcdv3"
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	kv := must(etcdv3.New(ctx, os.Args[1:], nil))
	put := func(value string) { check(kv.Put(ctx, "app/mode", []byte(value), nil)) }

	put("first")
	key, tree := must(kv.Watch(ctx, "app/mode", nil)), must(kv.WatchTree(ctx, "app/", nil))
	put("second")
	fmt.Printf("WatchTree: %s, then %s\n", (<-tree)[0].Value, (<-tree)[0].Value)
	fmt.Printf("Watch: %s, ", (<-key).Value)
	time.Sleep(3 * time.Second)
	put("third")
	fmt.Printf("then %s\n", (<-key).Value)
}
END

start_etcd 3.7.4
shows "$program" "$endpoint" <<'END'
WatchTree: first, then second
Watch: first, then third
END
