package main

// This file measures what depends on the size of the store: lists, history and maintenance.

import (
	"io"
	"os"
	"path/filepath"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// stored is the prefix of all keys of these suites.
const stored = "/stored/"

// A shape describes a store of the usual size. batch is the number of puts in a transaction.
type shape struct{ keys, valueBytes, batch int }

func (s shape) measure(t trial) {
	c := t.plainCluster(1)
	defer c.stop()
	keys := s.keys * t.scale
	c.calls("transaction of puts", keys/s.batch, 3, func(n int) {
		c.txn(always, s.batch, func(at int) *pb.RequestOp {
			// The order of the keys differs from that of their revisions.
			number := (n*s.batch + at) * 6_007 % keys
			return putOp(key(stored, number), value(number, s.valueBytes), 0)
		})
	})
	c.lists(keys)
	c.calls("get", 1_500, 24, func(n int) { c.get(always, key(stored, n*3_571%keys)) })
	c.once("watch of all history", func() { c.watch(always, 1, same(watching(stored, 1))).finish(keys) })
	c.once("150 watches of one key's history", func() {
		c.watch(always, 150, func(n int) *pb.WatchCreateRequest { return watching(string(key(stored, n)), 1) }).finish(150)
	})
	c.maintenance()
	c.join()
	c.once("deletion of half the keys", func() {
		must(c.DeleteRange(always, &pb.DeleteRangeRequest{Key: []byte(stored), RangeEnd: key(stored, keys/2)}))
	})
	c.once("deletion of the rest, watched with prev_kv", func() {
		create := watching(stored, 0)
		create.PrevKv = true
		w := c.watch(always, 1, same(create))
		must(c.DeleteRange(always, &pb.DeleteRangeRequest{Key: create.Key, RangeEnd: create.RangeEnd}))
		w.finish(keys / 2)
	})
	c.compaction("compaction", c.revision())
}

func (c *cluster) compaction(name string, revision int64) {
	c.once(name, func() { must(c.Compact(always, &pb.CompactionRequest{Revision: revision, Physical: true})) })
}

func (c *cluster) lists(keys int) {
	now, repeats := c.revision(), max(1, 4/c.scale)
	list := func(name string, request *pb.RangeRequest) {
		request.Key, request.RangeEnd = below(stored).Key, below(stored).RangeEnd
		c.calls(name, repeats, 1, func(int) { must(c.Range(always, request)) })
	}
	const down, up = pb.RangeRequest_DESCEND, pb.RangeRequest_ASCEND
	list("list", &pb.RangeRequest{})
	list("list of keys", &pb.RangeRequest{KeysOnly: true})
	list("list by mod revision", &pb.RangeRequest{SortTarget: pb.RangeRequest_MOD, SortOrder: up})
	list("list of recent changes", &pb.RangeRequest{MinModRevision: now - 2})
	list("count", &pb.RangeRequest{CountOnly: true})
	list("count in the past", &pb.RangeRequest{CountOnly: true, Revision: now / 3})
	list("first 20", &pb.RangeRequest{Limit: 20})
	list("last 20", &pb.RangeRequest{Limit: 20, SortOrder: down})
	list("newest 20", &pb.RangeRequest{Limit: 20, SortTarget: pb.RangeRequest_CREATE, SortOrder: down})
	list("last 20 by value", &pb.RangeRequest{Limit: 20, SortTarget: pb.RangeRequest_VALUE, SortOrder: down})
	c.calls("list in pages of 400", repeats, 1, func(int) {
		page, seen := below(stored), 0
		page.Limit, page.Revision = 400, now
		for more := true; more; {
			response := must(c.Range(always, page))
			page.Key = append(response.Kvs[len(response.Kvs)-1].Key, 0)
			seen, more = seen+len(response.Kvs), response.More
		}
		expect("listed keys", seen, keys)
	})
	c.calls("RangeStream", repeats, 1, func(int) { readAll(must(c.RangeStream(always, below(stored))).Recv, nil) })
	c.calls("comparison of all keys", repeats, 1, func(int) {
		all := below(stored)
		exist := &pb.Compare{Key: all.Key, RangeEnd: all.RangeEnd, Result: pb.Compare_GREATER, TargetUnion: &pb.Compare_Version{}}
		expect("success", must(c.Txn(always, &pb.TxnRequest{Compare: []*pb.Compare{exist}})).Succeeded, true)
	})
	c.once("JSON list of a tenth", func() {
		check(consume(c.gateway("kv/range", map[string]any{"key": []byte(stored), "range_end": key(stored, keys/10)})))
	})
}

// readAll passes the messages of a stream to take, unless that is nil.
func readAll[T any](receive func() (T, error), take func(T)) {
	for message, err := receive(); err != io.EOF; message, err = receive() {
		if check(err); take != nil {
			take(message)
		}
	}
}

func (c *cluster) maintenance() {
	c.once("HashKV", func() { must(c.HashKV(always, &pb.HashKVRequest{})) })
	c.once("Hash", func() { must(c.Hash(always, &pb.HashRequest{})) })
	c.once("snapshot", func() {
		file := must(os.Create(filepath.Join(c.work, "snapshot")))
		readAll(must(c.Snapshot(always, &pb.SnapshotRequest{})).Recv, func(it *pb.SnapshotResponse) { must(file.Write(it.Blob)) })
		check(file.Close())
	})
	for _, arguments := range []string{
		"snapshot status snapshot", "snapshot restore snapshot --data-dir restored",
		"hashkv restored/member/snap/db", "defrag --data-dir restored",
	} {
		c.row("utl "+arguments, 0, c.program("utl"), strings.Fields(arguments)...)
	}
	c.once("defragmentation", func() { must(c.Defragment(always, &pb.DefragmentRequest{})) })
	c.members[0].kill()
	c.record("restart", c.startup(c.members[0]))
}

// startup is what a member costs until it is ready.
func (c *cluster) startup(m *member, flags ...string) cost {
	c.start(m, flags...)
	memory := peakDuring([]int{m.pid()}, m.awaitReadiness)
	return cost{cpu: cpuTime(m.pid()), memory: memory}
}

func (c *cluster) join() {
	learner := c.addMember()
	var added *pb.MemberAddResponse
	await(func() (err error) {
		added, err = c.MemberAdd(always, &pb.MemberAddRequest{PeerURLs: []string{learner.peerURL}, IsLearner: true})
		return err
	})
	c.record("new member: sender", costOf(c.members[:1], func() {
		c.record("new member: receiver", c.startup(learner, "--initial-cluster-state=existing"))
	}))
	must(c.MemberRemove(always, &pb.MemberRemoveRequest{ID: added.Member.ID}))
	learner.kill()
	c.members = c.members[:1]
}

// versions measures a store in which each key has 80 versions.
func versions(t trial) {
	c := t.plainCluster(1)
	defer c.stop()
	const batch, each = 40, 80
	keys := 120 * t.scale
	batches := keys / batch
	c.calls("transaction of puts", each*batches, 1, func(n int) {
		c.txn(always, batch, func(at int) *pb.RequestOp { return putOp(key(stored, at*batches+n%batches), value(n+at, 400), 0) })
	})
	past := func(n int) int64 { return int64(1 + batches*(1+n*13%each)) }
	c.calls("list in the past", 40, 1, func(n int) {
		request := below(stored)
		request.Revision = past(n)
		expect("keys", len(must(c.Range(always, request)).Kvs), keys)
	})
	c.calls("get in the past", 1_500, 24, func(n int) { must(c.Range(always, &pb.RangeRequest{Key: key(stored, n%keys), Revision: past(n)})) })
	c.calls("transaction of gets", 300, 3, func(n int) {
		c.txn(always, batch, func(at int) *pb.RequestOp { return rangeOp(&pb.RangeRequest{Key: key(stored, (n+at)%keys)}) })
	})
	c.calls("transaction of a put and a list", 40, 1, func(int) {
		c.txn(always, 2, func(at int) *pb.RequestOp {
			return []*pb.RequestOp{putOp([]byte("a"), nil, 0), rangeOp(below(stored))}[at]
		})
	})
	c.once("watch of all history with prev_kv", func() {
		create := watching(stored, 1)
		create.PrevKv = true
		c.watch(always, 1, same(create)).finish(keys * each)
	})
	c.once("watch of each key's history", func() {
		c.watch(always, keys, func(n int) *pb.WatchCreateRequest { return watching(string(key(stored, n)), 1) }).finish(keys * each)
	})
	c.compaction("compaction of a tenth", c.revision()/10)
	c.compaction("compaction of the rest", c.revision())
}
