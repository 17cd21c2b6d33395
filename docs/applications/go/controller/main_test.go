package main

import "testing"

// An increment that returns an error may have happened all the same. This test forgets that.
func TestTenIncrements(t *testing.T) {
	etcd := connect()
	for done := 0; done < 10; {
		if increment(t.Context(), etcd) == nil {
			done++
		}
	}
	read, err := etcd.Get(t.Context(), "/counter")
	if err != nil {
		t.Skip(err)
	}
	if count := string(read.Kvs[0].Value); count != "10" {
		t.Errorf("the counter is %s, want 10", count)
	}
}
