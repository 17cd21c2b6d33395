// A controller registers itself, follows a counter with a watch, and increments that counter while
// it holds a lock. It is sound, unless --bug gives it one of the mistakes that clients often have.
package main

import (
	"context"
	"flag"
	"log"
	"strconv"
	"strings"
	"time"

	"github.com/antithesishq/antithesis-sdk-go/assert"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

var (
	endpoints = flag.String("endpoints", "", "the members, separated by commas")
	name      = flag.String("name", "", "this controller")
	user      = flag.String("user", "", "NAME:PASSWORD, if it logs in")
	bug       = flag.String("bug", "", "register-once, watch-once, no-list, off-by-one or retry")
)

func main() {
	flag.Parse()
	etcd := connect()
	go repeat(func() error { return follow(etcd) })
	repeat(func() error { return work(etcd) })
}

func connect() *clientv3.Client {
	config := clientv3.Config{Endpoints: strings.Split(*endpoints, ",")}
	config.Username, config.Password, _ = strings.Cut(*user, ":")
	// Only a ping shows that the connection of an idle watch is dead.
	config.DialKeepAliveTime, config.DialKeepAliveTimeout = 10*time.Second, 3*time.Second
	for ; ; time.Sleep(time.Second) {
		if etcd, err := clientv3.New(config); err == nil {
			return etcd
		}
	}
}

func repeat(task func() error) {
	for ; ; time.Sleep(time.Second) {
		log.Print(task())
	}
}

var isRegistered bool

// work lasts as long as one lease.
func work(etcd *clientv3.Client) error {
	session, err := concurrency.NewSession(etcd, concurrency.WithTTL(5))
	if err != nil {
		return err
	}
	defer session.Close()
	ctx := session.Ctx()
	if !isRegistered {
		if _, err := etcd.Put(ctx, "/controllers/"+*name, "", clientv3.WithLease(session.Lease())); err != nil {
			return err
		}
		isRegistered = *bug == "register-once"
	}
	lock := concurrency.NewMutex(session, "/lock")
	for err = lock.Lock(ctx); err == nil; time.Sleep(time.Second) {
		err = increment(ctx, etcd, lock.IsOwner())
	}
	return err
}

// increment writes only while its fences hold, so a holder that has lost its lock does no harm.
func increment(ctx context.Context, etcd *clientv3.Client, fences ...clientv3.Cmp) error {
	read, err := etcd.Get(ctx, "/counter")
	if err != nil {
		return err
	}
	var count int64
	for _, it := range read.Kvs {
		count, _ = strconv.ParseInt(string(it.Value), 10, 64)
		assert.Always(count == it.Version, "each increment is written once", nil)
	}
	write := etcd.Txn(ctx).If(fences...).Then(clientv3.OpPut("/counter", strconv.FormatInt(count+1, 10)))
	if _, err = write.Commit(); err != nil && *bug == "retry" {
		_, err = write.Commit()
	}
	return err
}

// next is the revision at which the watch goes on.
var next int64

// follow lasts as long as one watch.
func follow(etcd *clientv3.Client) error {
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(context.Background()))
	defer cancel()
	if next == 0 && *bug != "no-list" {
		list, err := etcd.Get(ctx, "/counter")
		if err != nil {
			return err
		}
		next = list.Header.Revision + 1
	}
	var response clientv3.WatchResponse
	for response = range etcd.Watch(ctx, "/counter", clientv3.WithRev(next)) {
		for _, event := range response.Events {
			next = event.Kv.ModRevision + 1
		}
	}
	switch {
	case *bug == "watch-once":
		select {}
	case response.CompactRevision > 0:
		next = 0
	case *bug == "off-by-one":
		next++
	}
	return response.Err()
}
