#!/usr/bin/env bash
# gofail 0.2.0: a failpoint that sleeps lets one goroutine at a time through.
#
# Expected: `sleep(300)` at a point of the code makes whoever comes there 300 ms late, like a slow
# disk or network. Who switches the failpoint off is rid of it, but for those that sleep already.
# Instead: whoever comes there waits until all before have slept, one after the other, and then
# sleeps too. This goes on after the failpoint was switched off, until the queue is empty.
# Why it matters: etcd's own robustness tests inject delays like this. Where many requests pass, a
# short one is an outage that grows with the load: the test finds timeouts that no such delay
# causes, and misses the races of requests that are late together.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

go_program go.etcd.io/gofail@v0.2.0 <<'END'
package main

import (
	"fmt"
	"sync"
	"time"

	gofail "go.etcd.io/gofail/runtime"
)

const delay = 300 * time.Millisecond

// What `gofail enable` makes of a comment in the code.
var beforeWrite = gofail.NewFailpoint("beforeWrite")

func write(requests int, during func()) time.Duration {
	check(gofail.Enable("beforeWrite", "sleep(300)"))
	begin := time.Now()
	var all sync.WaitGroup
	for range requests {
		all.Go(func() { _, _ = beforeWrite.Acquire() })
	}
	time.Sleep(delay / 2)
	during()
	all.Wait()
	return time.Since(begin) / delay
}

func main() {
	off := func() { check(gofail.Disable("beforeWrite")) }
	fmt.Printf("1 request: late by %d delay\n", write(1, func() {}))
	fmt.Printf("6 requests at once: late by up to %d delays\n", write(6, func() {}))
	fmt.Printf("6 and switched off after half a delay: up to %d delays\n", write(6, off))
}
END

shows "$program" <<'END'
1 request: late by 1 delay
6 requests at once: late by up to 6 delays
6 and switched off after half a delay: up to 6 delays
END
