#!/usr/bin/env bash
# bbolt 1.5.1: a bucket that is moved loses what the same transaction did to it.
#
# Expected: a transaction is one series of steps. `MoveBucket` takes the bucket to its new place as
# it is at that moment, whichever step came before.
# Instead: it takes the bucket as the last commit left it. What the transaction has put into it is
# gone, what it has deleted is back, and a new bucket arrives empty. All steps and the commit
# succeed.
# Why it matters: to write a last entry and then file the log away is what one transaction is for.
# Tests that fill a bucket in one transaction and move it in the next one do not notice.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

go_program go.etcd.io/bbolt@v1.5.1 <<'END'
package main

import (
	"fmt"
	"os"

	"go.etcd.io/bbolt"
)

func show(when string, log *bbolt.Bucket) {
	fmt.Printf("%s:", when)
	check(log.ForEach(func(key, _ []byte) error {
		fmt.Printf(" %s", key)
		return nil
	}))
	fmt.Println()
}

func main() {
	db := must(bbolt.Open(os.Args[1], 0o600, nil))
	check(db.Update(func(tx *bbolt.Tx) error {
		must(tx.CreateBucket([]byte("archive")))
		active := must(tx.CreateBucket([]byte("active")))
		return must(active.CreateBucket([]byte("old log"))).Put([]byte("begin"), nil)
	}))
	check(db.Update(func(tx *bbolt.Tx) error {
		active, archive := tx.Bucket([]byte("active")), tx.Bucket([]byte("archive"))
		must(active.CreateBucket([]byte("new log")))
		for _, name := range []string{"old log", "new log"} {
			log := active.Bucket([]byte(name))
			check(log.Delete([]byte("begin")))
			check(log.Put([]byte("end"), nil))
			show(name+" before it is moved", log)
			check(active.MoveBucket([]byte(name), archive))
		}
		return nil
	}))
	check(db.View(func(tx *bbolt.Tx) error {
		for _, name := range []string{"old log", "new log"} {
			show(name+" after the commit", tx.Bucket([]byte("archive")).Bucket([]byte(name)))
		}
		return nil
	}))
}
END

shows "$program" "$work/test.db" <<'END'
old log before it is moved: end
new log before it is moved: end
old log after the commit: begin
new log after the commit:
END
