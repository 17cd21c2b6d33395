#!/usr/bin/env bash
# go-zero 1.10.3: service discovery drops an instance whose address changed while the connection was
# down.
#
# Expected: a subscriber that cannot resume its watch reads all keys again, and then has what etcd
# has.
# Instead: for a changed key it adds the new value and then removes the old one. But it removes by
# key, which takes the new value away.
# Why it matters: an instance with a fixed id that moves during an outage gets no more calls from
# this client, though it is registered.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

go_program github.com/zeromicro/go-zero@v1.10.3 go.etcd.io/etcd/client/v3@v3.7.4 <<'END'
package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/zeromicro/go-zero/core/discov"
	"github.com/zeromicro/go-zero/core/logx"
	clientv3 "go.etcd.io/etcd/client/v3"
)

var (
	outage      sync.Mutex
	connections = make(chan net.Conn, 100)
)

func relay(listener net.Listener) {
	for {
		near := must(listener.Accept())
		outage.Lock()
		far := must(net.Dial("tcp", os.Args[1]))
		connections <- near
		outage.Unlock()
		go io.Copy(near, far)
		go io.Copy(far, near)
	}
}

func main() {
	logx.Disable()
	ctx := context.Background()
	etcd := must(clientv3.New(clientv3.Config{Endpoints: os.Args[1:]}))
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	go relay(listener)
	must(etcd.Put(ctx, "service/1", "first-address"))
	subscriber := must(discov.NewSubscriber([]string{listener.Addr().String()}, "service"))
	show := func(when string) {
		time.Sleep(4 * time.Second)
		fmt.Println(when, slices.Sorted(slices.Values(subscriber.Values())))
	}
	must(etcd.Put(ctx, "service/1", "second-address"))
	show("moved while connected:")

	outage.Lock()
	for len(connections) > 0 {
		(<-connections).Close()
	}
	must(etcd.Put(ctx, "service/1", "third-address"))
	must(etcd.Compact(ctx, must(etcd.Put(ctx, "service/2", "newcomer")).Header.Revision))
	outage.Unlock()
	show("moved during an outage:")
	fmt.Println("registered:", must(etcd.Get(ctx, "service/", clientv3.WithPrefix())).Count)
}
END

start_etcd 3.7.4
shows "$program" "$endpoint" <<'END'
moved while connected: [second-address]
moved during an outage: [newcomer]
registered: 2
END
