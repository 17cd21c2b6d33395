#!/usr/bin/env bash
# Go kit 0.13.0: registering a second service lets the first one expire.
#
# Expected: each service that is registered through a client of `sd/etcdv3` stays until it is
# deregistered.
# Instead: `Register` ends the renewal of the lease that the call before it got.
# Why it matters: a process that announces two ports is found under both at first. One of them
# vanishes a time to live later, without an error.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

go_program github.com/go-kit/kit@v0.13.0 go.etcd.io/etcd/client/v3@v3.7.4 <<'END'
package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/go-kit/kit/sd/etcdv3"
)

func main() {
	client := must(etcdv3.NewClient(context.Background(), os.Args[1:], etcdv3.ClientOptions{}))
	ttl := etcdv3.NewTTLOption(time.Second, 4*time.Second)
	for _, name := range []string{"grpc", "http"} {
		check(client.Register(etcdv3.Service{Key: "services/" + name, Value: name, TTL: ttl}))
		fmt.Print("registered: ", must(client.GetEntries("services/")))
		time.Sleep(7 * time.Second)
		fmt.Println(", 7 s later:", must(client.GetEntries("services/")))
	}
}
END

start_etcd 3.7.4
shows "$program" "$endpoint" <<'END'
registered: [grpc], 7 s later: [grpc]
registered: [grpc http], 7 s later: [http]
END
