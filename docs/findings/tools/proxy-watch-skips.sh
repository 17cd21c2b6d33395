#!/usr/bin/env bash
# etcd grpc-proxy 3.6.17: a watch from an old revision tells 1000 old changes, then only new ones.
#
# Expected: a watch from a revision that etcd still has tells every change since then, in order. So
# it does without the proxy.
# Instead: where somebody watches the same keys already, the proxy lets the second watch join the
# first after one batch of old changes, as if it had caught up. The rest never comes, later changes
# do, and there is no error.
# Why it matters: reading a state and then watching from its revision is how caches and controllers
# follow etcd. One that returns after a longer absence goes on with a state that never existed.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

client_program 3.6.17 <<'END'
package main

import (
	"fmt"
	"strconv"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func put(n int) int64 {
	return must(etcd.Put(ctx, "counter", strconv.Itoa(n))).Header.Revision
}

// follow prints what a watch tells until it comes to the last number.
func follow(who string, changes clientv3.WatchChan, last int) {
	fmt.Printf("  %s watch: from 1", who)
	before := 0
	for answer := range changes {
		check(answer.Err())
		for _, event := range answer.Events {
			n := must(strconv.Atoi(string(event.Kv.Value)))
			if n != before+1 {
				fmt.Printf(" to %d, from %d", before, n)
			}
			before = n
		}
		if before == last {
			fmt.Printf(" to %d\n", last)
			return
		}
	}
}

func main() {
	begin := put(1)
	for n := 2; n <= 1500; n++ {
		put(n)
	}
	watch := func() clientv3.WatchChan {
		client := must(clientv3.New(clientv3.Config{Endpoints: etcd.Endpoints()}))
		return client.Watch(ctx, "counter", clientv3.WithRev(begin))
	}
	follow("first", watch(), 1500)
	second := watch()
	// Time enough to tell all that is there.
	time.Sleep(2 * time.Second)
	put(1501)
	follow("second", second, 1501)
}
END

start_etcd 3.6.17 --unsafe-no-fsync
free_port
proxy=127.0.0.1:$port
"$tool" grpc-proxy start --endpoints "$endpoint" --listen-addr "$proxy" \
    --advertise-client-url "$proxy" >"$work/proxy.log" 2>&1 &
started+=($!)

both() {
    echo "without the proxy:"
    "$program" "$endpoint"
    echo "through the proxy:"
    "$program" "$proxy"
}

shows both <<'END'
without the proxy:
  first watch: from 1 to 1500
  second watch: from 1 to 1501
through the proxy:
  first watch: from 1 to 1500
  second watch: from 1 to 1000, from 1501 to 1501
END
