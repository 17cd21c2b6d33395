#!/usr/bin/env bash
# kvtools/etcdv3 1.0.3 for Go: who is cancelled while waiting for a lock gets no error, as if the
# lock were taken.
#
# Expected: `Lock` returns without an error only to the holder. A wait that is cancelled fails, as
# one does whose time runs out.
# Instead: it returns no error, and nil for the channel that tells when the lock is lost. Such a
# channel never tells anything.
# Why it matters: contexts are cancelled when a program shuts down or a caller goes away. All who
# wait and check only the error then go on beside the holder.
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
	"github.com/kvtools/valkeyrie/store"
)

func main() {
	ctx := context.Background()
	kv := must(etcdv3.New(ctx, os.Args[1:], nil))
	lock := func(who string, wait context.Context) {
		options := &store.LockOptions{Value: []byte(who)}
		lost, err := must(kv.NewLock(ctx, "jobs", options)).Lock(wait)
		fmt.Printf("%s: error: %t, channel: %t, holder: %s\n",
			who, err != nil, lost != nil, must(kv.Get(ctx, "jobs", nil)).Value)
	}

	lock("first", ctx)
	limited, end := context.WithTimeout(ctx, time.Second)
	defer end()
	lock("out of time", limited)
	cancelled, cancel := context.WithCancel(ctx)
	time.AfterFunc(time.Second, cancel)
	lock("cancelled", cancelled)
}
END

start_etcd 3.7.4
shows "$program" "$endpoint" <<'END'
first: error: false, channel: true, holder: first
out of time: error: true, channel: false, holder: first
cancelled: error: false, channel: false, holder: first
END
