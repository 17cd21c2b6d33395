#!/usr/bin/env bash
# etcd's Go client 3.7.4, package leasing: keys whose lease has ended are still there, and a put
# that keeps the value empties it.
#
# Expected: reads are linearizable, as the package documentation says. A key goes away with its
# lease, and a put with `WithIgnoreValue` leaves the value alone.
# Instead: after a put the client writes the request's value into its cache and forgets the
# request's options. It goes on reading a key that etcd deleted with its lease, for as long as its
# own session lives, and reads an empty value where etcd kept the old one.
# Why it matters: services announce themselves under leases. Who registers through this client goes
# on seeing a service that is gone; every other client sees the truth.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

client_program 3.7.4 <<'END'
package main

import (
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/leasing"
)

func read(kv clientv3.KV, key string) string {
	found := must(kv.Get(ctx, key)).Kvs
	if len(found) == 0 {
		return "no key"
	}
	return fmt.Sprintf("%q", found[0].Value)
}

func main() {
	cached, end, err := leasing.NewKV(etcd, "leasing/")
	check(err)
	defer end()
	compare := func(when, key string) {
		fmt.Printf("%s: etcd %s, leasing %s\n", when, read(etcd, key), read(cached, key))
	}

	compare("before", "service")
	lease := must(etcd.Grant(ctx, 60))
	must(cached.Put(ctx, "service", "up", clientv3.WithLease(lease.ID)))
	compare("registered", "service")
	must(etcd.Revoke(ctx, lease.ID))
	compare("lease ended", "service")
	time.Sleep(3 * time.Second)
	compare("3 s later", "service")

	must(etcd.Put(ctx, "setting", "on"))
	compare("set", "setting")
	must(cached.Put(ctx, "setting", "", clientv3.WithIgnoreValue()))
	compare("put again, value kept", "setting")
}
END

start_etcd 3.6.17
shows "$program" "$endpoint" <<'END'
before: etcd no key, leasing no key
registered: etcd "up", leasing "up"
lease ended: etcd no key, leasing "up"
3 s later: etcd no key, leasing "up"
set: etcd "on", leasing "on"
put again, value kept: etcd "on", leasing ""
END
