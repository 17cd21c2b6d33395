// Candidates take turns at being the leader, with etcd's concurrency package. A leader works for a
// second, far less than its lease lasts, and resigns.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

var (
	endpoints = flag.String("endpoints", "", "the members, separated by commas")
	name      = flag.String("name", "", "this candidate")
	fixed     = flag.Bool("fixed", false, "renew the lease after winning, and before working")
)

func main() {
	flag.Parse()
	etcd, err := clientv3.NewFromURLs(strings.Split(*endpoints, ","))
	if err != nil {
		log.Fatal(err)
	}
	for {
		if err := takeTurn(etcd); err != nil {
			log.Print(err)
			time.Sleep(time.Second)
		}
	}
}

func takeTurn(etcd *clientv3.Client) error {
	session, err := concurrency.NewSession(etcd, concurrency.WithTTL(5))
	if err != nil {
		return err
	}
	// Closing revokes the lease, and so resigns.
	defer session.Close()
	election := concurrency.NewElection(session, "/election")
	if err := election.Campaign(context.Background(), *name); err != nil {
		return err
	}
	if *fixed {
		// Campaign also succeeds if the lease has expired while it waited.
		soon, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		if _, err := etcd.KeepAliveOnce(soon, session.Lease()); err != nil {
			return err
		}
	}
	fmt.Println(`{"detsim_acquire": {"name": "leadership"}}`)
	time.Sleep(time.Second)
	fmt.Println(`{"detsim_release": {"name": "leadership"}}`)
	return nil
}
