#!/usr/bin/env bash
# etcd's Go client 3.7.4, package kubernetes: a write fails with a conflict that there was not.
#
# Expected: `OptimisticPut` and `OptimisticDelete` are given a revision, and refuse only if somebody
# has changed the key after it. So is their documentation. `Get` returns such a revision, the
# store's at that time.
# Instead: only the revision of the key's last change will do, and 0 for a key that is missing.
# Why it matters: read, change, write, and again after a conflict: such a loop works as long as
# nobody writes other keys, as in a test. In production it never ends.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

client_program 3.7.4 <<'END'
package main

import (
	"fmt"
	"os"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
)

func main() {
	client := must(kubernetes.New(clientv3.Config{Endpoints: os.Args[1:]})).Kubernetes
	write := func(key string) {
		read := must(client.Get(ctx, key, kubernetes.GetOptions{}))
		written := must(client.OptimisticPut(ctx, key, nil, read.Revision, kubernetes.PutOptions{}))
		fmt.Printf("%s is read and written: %v\n", key, written.Succeeded)
	}
	must(etcd.Put(ctx, "pod", ""))
	write("pod")
	must(etcd.Put(ctx, "node", ""))
	fmt.Println("another key is written")
	write("pod")
	write("missing")
}
END

start_etcd 3.6.17
shows "$program" "$endpoint" <<'END'
pod is read and written: true
another key is written
pod is read and written: false
missing is read and written: false
END
