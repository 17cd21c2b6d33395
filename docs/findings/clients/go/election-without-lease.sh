#!/usr/bin/env bash
# etcd's Go client 3.7.4: a candidate whose lease ended while it waited is told that it has won,
# beside the real leader.
#
# Expected: `Campaign` succeeds only for the leader. `Mutex.Lock`, which waits in the same way,
# fails where the waiter's lease has ended meanwhile.
# Instead: it waits for the older candidates to go, and does not look whether its own key is still
# there. The next candidate wins at the same moment. The recipes' `RWMutex` does the same.
# Why it matters: a standby waits for days, and one pause longer than its lease is enough. It then
# begins to act as a leader that it has never been.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

client_program 3.7.4 <<'END'
package main

import (
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	recipe "go.etcd.io/etcd/client/v3/experimental/recipes"
)

// Three line up. The lease of the second ends, then that of the first.
func lineUp(name string, take func(*concurrency.Session, string) error) {
	var sessions [3]*concurrency.Session
	var answers [3]chan error
	for i := range sessions {
		sessions[i], answers[i] = must(concurrency.NewSession(etcd)), make(chan error, 1)
		go func() { answers[i] <- take(sessions[i], name) }()
		for len(must(etcd.Get(ctx, name, clientv3.WithPrefix())).Kvs) <= i {
			time.Sleep(10 * time.Millisecond)
		}
	}
	check(<-answers[0])
	must(etcd.Revoke(ctx, sessions[1].Lease()))
	must(etcd.Revoke(ctx, sessions[0].Lease()))
	fmt.Printf("%s: the second wins: %t, the third wins: %t\n",
		name, <-answers[1] == nil, <-answers[2] == nil)
}

func main() {
	lineUp("Mutex", func(session *concurrency.Session, name string) error {
		return concurrency.NewMutex(session, name).Lock(ctx)
	})
	lineUp("Election", func(session *concurrency.Session, name string) error {
		return concurrency.NewElection(session, name).Campaign(ctx, "")
	})
	lineUp("RWMutex", func(session *concurrency.Session, name string) error {
		return recipe.NewRWMutex(session, name).Lock()
	})
}
END

start_etcd 3.7.4
shows "$program" "$endpoint" <<'END'
Mutex: the second wins: false, the third wins: true
Election: the second wins: true, the third wins: true
RWMutex: the second wins: true, the third wins: true
END
