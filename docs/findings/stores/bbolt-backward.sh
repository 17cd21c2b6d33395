#!/usr/bin/env bash
# bbolt 1.5.1: a cursor that goes backward stops early, without an error.
#
# Expected: `Last` and then `Prev` until there is no key visit the keys that `First` and `Next`
# visit, in the opposite order. `Prev` says that it returns no key at the beginning of the bucket.
# Instead: after a transaction has deleted all keys of one page, its new cursors end at that hole
# when they go backward. Half of this bucket is not seen. Forward, and after the commit, all is
# there.
# Why it matters: bbolt holds etcd's data and the logs of several Raft libraries. Code that trims
# a bucket and then looks for the newest entries before a point, in one transaction, misses them.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

go_program go.etcd.io/bbolt@v1.5.1 <<'END'
package main

import (
	"fmt"
	"os"

	"go.etcd.io/bbolt"
)

func count(when string, bucket *bbolt.Bucket) {
	forward, backward := 0, 0
	cursor := bucket.Cursor()
	for key, _ := cursor.First(); key != nil; key, _ = cursor.Next() {
		forward++
	}
	cursor = bucket.Cursor()
	for key, _ := cursor.Last(); key != nil; key, _ = cursor.Prev() {
		backward++
	}
	fmt.Printf("%s: %d keys forward, %d backward\n", when, forward, backward)
}

func main() {
	db := must(bbolt.Open(os.Args[1], 0o600, nil))
	key := func(n int) []byte { return fmt.Appendf(nil, "%04d", n) }
	fill := func(tx *bbolt.Tx) error {
		bucket, err := tx.CreateBucket([]byte("log"))
		for n := 0; n < 1000 && err == nil; n++ {
			err = bucket.Put(key(n), make([]byte, 50))
		}
		return err
	}
	trim := func(tx *bbolt.Tx) error {
		bucket := tx.Bucket([]byte("log"))
		for n := 400; n < 600; n++ {
			if err := bucket.Delete(key(n)); err != nil {
				return err
			}
		}
		count("in the transaction that deleted 0400 to 0599", bucket)
		return nil
	}
	for _, change := range []func(*bbolt.Tx) error{fill, trim} {
		check(db.Update(change))
	}
	_ = db.View(func(tx *bbolt.Tx) error {
		count("after its commit", tx.Bucket([]byte("log")))
		return nil
	})
}
END

shows "$program" "$work/test.db" <<'END'
in the transaction that deleted 0400 to 0599: 800 keys forward, 400 backward
after its commit: 800 keys forward, 800 backward
END
