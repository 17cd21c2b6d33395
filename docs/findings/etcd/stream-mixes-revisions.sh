#!/usr/bin/env bash
# etcd 3.7.5: `RangeStream` at a negative revision returns keys of different revisions.
#
# Expected: the API takes any revision up to 0 for the newest, and a stream shows one revision.
# Instead: only zero is replaced by the revision of the first chunk. With -1, each chunk is read at
# the newest revision, so a stream has keys that are newer than its header.
# Why it matters: the reader sees half of a transaction.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

cluster_program 3.7.5 <<'END'
package main

import (
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
)

func main() {
	ctx := context.Background()
	found(func(*embed.Config) {})
	etcd := client(0)
	var puts []clientv3.Op
	for key := range 100 {
		puts = append(puts, clientv3.OpPut(fmt.Sprint("k", key), "v"))
	}
	go func() {
		for {
			etcd.Txn(ctx).Then(puts...).Commit()
		}
	}()
	for _, revision := range []int64{0, -1} {
		mixed := false
		for try := 0; try < 3000 && !mixed; try++ {
			request := &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")}
			request.Revision, request.Serializable = revision, true
			stream := must(pb.NewKVClient(etcd.ActiveConnection()).RangeStream(ctx, request))
			seen := map[int64]bool{}
			for chunk, err := stream.Recv(); err == nil; chunk, err = stream.Recv() {
				for _, kv := range chunk.RangeResponse.Kvs {
					seen[kv.ModRevision] = true
				}
			}
			mixed = len(seen) > 1
		}
		fmt.Printf("revision %d: half of a transaction %t\n", revision, mixed)
	}
}
END

shows "$program" "$work/data" <<'END'
revision 0: half of a transaction false
revision -1: half of a transaction true
END
