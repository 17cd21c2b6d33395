#!/usr/bin/env bash
# etcd's Go client 3.7.4, package concurrency: two lockers of one session have the lock at once.
#
# Expected: `NewLocker` makes a `sync.Locker` backed by an etcd mutex. Two of them with one name
# exclude each other, wherever they are.
# Instead: the key of a lock is the session's. The second locker finds it there, takes it for its
# own, and has the lock at once. When either unlocks, the key is gone for both, and another program
# gets the lock while the second worker still works under it.
# Why it matters: a session is a lease that is kept alive, so programs share one among their
# workers. Tests with a process for each client never see it.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

client_program 3.7.4 <<'END'
package main

import (
	"fmt"
	"sync"
	"time"

	"go.etcd.io/etcd/client/v3/concurrency"
)

type worker struct {
	name   string
	locker sync.Locker
	has    chan bool
}

func begin(name string, session *concurrency.Session) worker {
	begun := worker{name, concurrency.NewLocker(session, "job"), make(chan bool)}
	go func() {
		begun.locker.Lock()
		close(begun.has)
	}()
	begun.tell()
	return begun
}

func (worker worker) tell() {
	select {
	case <-worker.has:
		fmt.Println(worker.name, "has the lock")
	case <-time.After(2 * time.Second):
		fmt.Println(worker.name, "waits")
	}
}

func main() {
	shared, other := must(concurrency.NewSession(etcd)), must(concurrency.NewSession(etcd))
	first := begin("the first worker", shared)
	begin("the second worker", shared)
	program := begin("another program", other)
	first.locker.Unlock()
	fmt.Println("the first worker unlocks")
	program.tell()
}
END

start_etcd 3.6.17
shows "$program" "$endpoint" <<'END'
the first worker has the lock
the second worker has the lock
another program waits
the first worker unlocks
another program has the lock
END
