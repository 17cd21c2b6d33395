#!/usr/bin/env bash
# etcd 3.7.4, `RangeStream`: a streamed range has some keys more than once, and lacks others.
#
# Expected: `GetStream` gives the keys that `Get` gives with the same options, in pieces. Options
# that it cannot serve, such as another order than that of keys, it refuses.
# Instead: a sort target without an order passes. Each piece is read with its keys sorted by that
# target, and the next begins behind the last of them, which need not be the greatest key.
# Why it matters: the method is new and made for large ranges. Whoever moves a listing from one to
# the other with its options gets a wrong one, without an error.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

client_program 3.7.4 <<'END'
package main

import (
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func count(how string, response *clientv3.GetResponse) {
	distinct := map[string]bool{}
	for _, kv := range response.Kvs {
		distinct[string(kv.Key)] = true
	}
	fmt.Printf("%s: %d keys, %d of them different\n", how, len(response.Kvs), len(distinct))
}

func main() {
	for number := range 100 {
		// The values are in no order.
		key, value := fmt.Sprintf("k%02d", number), fmt.Sprintf("%02d", number*37%100)
		must(etcd.Put(ctx, key, value))
	}
	targets := []clientv3.SortTarget{clientv3.SortByKey, clientv3.SortByValue}
	for number, name := range []string{"key", "value"} {
		sort := clientv3.WithSort(targets[number], clientv3.SortNone)
		count("Get, "+name, must(etcd.Get(ctx, "k", clientv3.WithPrefix(), sort)))
		stream := must(etcd.GetStream(ctx, "k", clientv3.WithPrefix(), sort))
		count("GetStream, "+name, must(clientv3.GetStreamToGetResponse(stream)))
	}
}
END

start_etcd 3.7.4
shows "$program" "$endpoint" <<'END'
Get, key: 100 keys, 100 of them different
GetStream, key: 100 keys, 100 of them different
Get, value: 100 keys, 100 of them different
GetStream, value: 115 keys, 98 of them different
END
