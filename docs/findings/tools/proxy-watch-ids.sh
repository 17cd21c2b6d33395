#!/usr/bin/env bash
# `etcd grpc-proxy` 3.7.4: watches do not get the ids that the client chose, and cancelling one ends
# another.
#
# Expected: a watch that is created with a `watch_id` has that id, or is refused. So it is at etcd.
# Instead: the proxy passes over the field and counts from 0.
# Why it matters: ids can be chosen so that a client need not wait for each answer. One that counts
# from 1 takes the events of each watch for those of the one before, and cancels the wrong one.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

client_program 3.7.4 <<'END'
package main

import (
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func main() {
	stream := must(pb.NewWatchClient(etcd.ActiveConnection()).Watch(ctx))
	ask := func(request *pb.WatchRequest) int64 {
		check(stream.Send(request))
		return must(stream.Recv()).WatchId
	}
	for i, key := range []string{"a", "b"} {
		create := &pb.WatchRequest_CreateRequest{
			CreateRequest: &pb.WatchCreateRequest{Key: []byte(key), WatchId: int64(i + 1)},
		}
		id := ask(&pb.WatchRequest{RequestUnion: create})
		fmt.Printf("  %s asks for id %d and gets %d\n", key, i+1, id)
	}
	cancel := &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: 1}}
	ask(&pb.WatchRequest{RequestUnion: cancel})
	must(etcd.Put(ctx, "a", ""))
	must(etcd.Put(ctx, "b", ""))
	fmt.Printf("  1 is cancelled, still watched is %s\n", must(stream.Recv()).Events[0].Kv.Key)
}
END

start_etcd 3.7.4
free_port
proxy=127.0.0.1:$port
"$tool" grpc-proxy start --endpoints "$endpoint" --listen-addr "$proxy" \
    --advertise-client-url "$proxy" >"$work/proxy.log" 2>&1 &
started+=($!)
curl --silent --retry 10 --retry-connrefused --output /dev/null "http://$proxy/health"

both() {
    echo "etcd:"
    "$program" "$endpoint"
    echo "the proxy:"
    "$program" "$proxy"
}

shows both <<'END'
etcd:
  a asks for id 1 and gets 1
  b asks for id 2 and gets 2
  1 is cancelled, still watched is b
the proxy:
  a asks for id 1 and gets 0
  b asks for id 2 and gets 1
  1 is cancelled, still watched is a
END
