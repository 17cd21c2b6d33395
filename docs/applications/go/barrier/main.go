// A worker waits until a migration is over, at a barrier of etcd's recipes.
package main

import (
	"context"
	"flag"
	"log"
	"strings"
	"time"

	"github.com/antithesishq/antithesis-sdk-go/assert"
	clientv3 "go.etcd.io/etcd/client/v3"
	recipe "go.etcd.io/etcd/client/v3/experimental/recipes"
)

const key = "barrier"

var (
	endpoints = flag.String("endpoints", "", "the members, separated by commas")
	fixed     = flag.Bool("fixed", false, "wait again if the barrier is still there")
)

func main() {
	flag.Parse()
	etcd, err := clientv3.NewFromURLs(strings.Split(*endpoints, ","))
	if err != nil {
		log.Fatal(err)
	}
	for {
		err := recipe.NewBarrier(etcd, key).Wait()
		assert.Sometimes(err == nil, "the wait ends", nil)
		if err == nil && !(*fixed && isHeld(etcd)) {
			break
		}
		time.Sleep(100 * time.Millisecond)
	}
	assert.Always(!isHeld(etcd), "work begins after the migration", nil)
}

func isHeld(etcd *clientv3.Client) bool {
	for {
		if got, err := etcd.Get(context.Background(), key); err == nil {
			return got.Count > 0
		}
		time.Sleep(100 * time.Millisecond)
	}
}
