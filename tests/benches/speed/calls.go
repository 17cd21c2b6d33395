package main

// This file measures small requests, watches, leases and locks. The scale multiplies the keys,
// watchers, leases and waiters that exist meanwhile.

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

func singleMember(t trial) {
	c := t.plainCluster(1)
	defer c.stop()
	c.once("two idle seconds", func() { time.Sleep(2 * time.Second) })
	c.keyValues(always)
	c.overHTTP()
	c.watchers(always)
	c.leases()
	c.locks()
	c.calls("Status", 300, 3, func(int) { must(c.Status(always, &pb.StatusRequest{})) })
	c.calls("MemberList", 300, 3, func(int) { must(c.MemberList(always, &pb.MemberListRequest{})) })
	c.calls("Alarm", 300, 3, func(int) { must(c.Alarm(always, &pb.AlarmRequest{})) })
	c.connections()
	c.expiry()
}

func threeMembers(t trial) {
	c := t.plainCluster(3, "--election-timeout=5000")
	defer c.stop()
	c.once("two idle seconds", func() { time.Sleep(2 * time.Second) })
	c.keyValues(always)
	c.watchers(always)
	c.leases()
	c.locks()
}

func (c *cluster) keyValues(ctx context.Context) {
	keys := 1_200 * c.scale
	for _, callers := range []int{24, 1} {
		calls, label := min(keys, 500*callers), fmt.Sprintf(" of 200 B, %d at a time", callers)
		c.calls("put"+label, calls, callers, func(n int) { c.put(ctx, key("/small/", n), value(n, 200)) })
		c.calls("get"+label, calls, callers, func(n int) { c.get(ctx, key("/small/", n)) })
	}
	c.calls("compare and put", keys, 24, func(n int) {
		exists := &pb.Compare{Key: key("/small/", n), Result: pb.Compare_GREATER, TargetUnion: &pb.Compare_Version{}}
		request := &pb.TxnRequest{Compare: []*pb.Compare{exists}, Success: []*pb.RequestOp{putOp(exists.Key, value(n, 200), 0)}}
		expect("success", must(c.Txn(ctx, request)).Succeeded, true)
	})
	c.calls("delete", keys/2, 24, func(n int) {
		must(c.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: key("/small/", keys-1-n)}))
	})
	for _, kilobytes := range []int{80, 900} {
		keys, prefix := 4_000*c.scale/kilobytes, fmt.Sprintf("/%d/", kilobytes)
		c.calls(fmt.Sprintf("put of %d kB", kilobytes), keys, 3, func(n int) { c.put(ctx, key(prefix, n), value(n, kilobytes*1000)) })
		c.calls(fmt.Sprintf("get of %d kB", kilobytes), 3*keys, 3, func(n int) { c.get(ctx, key(prefix, n%keys)) })
	}
}

func (c *cluster) connections() {
	c.calls("new connection and get", 30*c.scale, 3, func(int) {
		fresh := c.dial(c.members[0])
		fresh.revision()
		check(fresh.Close())
	})
}

func (c *cluster) overHTTP() {
	from := c.revision() + 1
	for _, each := range [][2]int{{200, 400}, {80_000, 20}} {
		size, calls := each[0], each[1]*c.scale
		prefix := fmt.Sprintf("/json/%d/", size)
		c.calls(fmt.Sprintf("JSON put of %d B", size), calls, 12, func(n int) {
			check(consume(c.gateway("kv/put", map[string]any{"key": key(prefix, n), "value": value(n, size)})))
		})
		c.calls(fmt.Sprintf("JSON get of %d B", size), calls, 12, func(n int) {
			check(consume(c.gateway("kv/range", map[string]any{"key": key(prefix, n)})))
		})
	}
	c.once("JSON watch from the past", func() {
		all := watching("/json/", from)
		create := map[string]any{"key": all.Key, "range_end": all.RangeEnd, "start_revision": from}
		body := must(c.gateway("watch", map[string]any{"create_request": create})).Body
		defer body.Close()
		for missing, decoder := 420*c.scale, json.NewDecoder(body); missing > 0; {
			var message struct{ Result struct{ Events []struct{} } }
			check(decoder.Decode(&message))
			missing -= len(message.Result.Events)
		}
	})
	for _, path := range []string{"/metrics", "/health"} {
		c.calls(path, 60, 1, func(int) { check(consume(web.Get(c.members[0].monitoringURL + path))) })
	}
}

func (c *cluster) watchers(ctx context.Context) {
	for _, each := range []struct{ watchers, size, puts int }{{1, 200, 300}, {120, 200, 40}, {6, 80_000, 25}} {
		count := each.watchers * c.scale
		w := c.watch(ctx, count, same(watching("/watched/", 0)))
		c.calls(fmt.Sprintf("put of %d B for %d watchers", each.size, each.watchers), each.puts, 1, func(n int) {
			c.put(ctx, key("/watched/", n), value(n, each.size))
			for w.events < count*(n+1) {
				w.receive()
			}
		})
		w.close()
	}
	var w *watches
	count := 600 * c.scale
	c.once("creation of 600 watches", func() {
		w = c.watch(ctx, count, func(n int) *pb.WatchCreateRequest { return watching(string(key("/quiet/", n)), 0) })
	})
	c.calls("put that 600 watchers miss", 1_000, 24, func(n int) { c.put(ctx, key("/quiet/", count+n), nil) })
	c.once("two idle seconds with 600 watchers", func() { time.Sleep(2 * time.Second) })
	w.close()
}

func (c *cluster) leases() {
	ids := make([]int64, 300*c.scale)
	c.calls("lease grant", len(ids), 24, func(n int) { ids[n] = c.grant(always, 1_000) })
	renewals := must(c.LeaseKeepAlive(always))
	c.calls("lease keep-alive", len(ids), 1, func(n int) {
		check(renewals.Send(&pb.LeaseKeepAliveRequest{ID: ids[n]}))
		expect("TTL", must(renewals.Recv()).TTL, 1_000)
	})
	c.calls("lease time to live", len(ids), 24, func(n int) { must(c.LeaseTimeToLive(always, &pb.LeaseTimeToLiveRequest{ID: ids[n]})) })
	c.calls("lease list", 40, 1, func(int) { must(c.LeaseLeases(always, &pb.LeaseLeasesRequest{})) })
	c.calls("lease revoke", len(ids), 24, func(n int) { must(c.LeaseRevoke(always, &pb.LeaseRevokeRequest{ID: ids[n]})) })
	id := c.grant(always, 1_000)
	c.calls("80 puts on one lease", 25*c.scale, 3, func(n int) {
		c.txn(always, 80, func(at int) *pb.RequestOp { return putOp(key("/leased/", at*1_000+n), nil, id) })
	})
	c.calls("time to live with 2,000 keys", 10, 1, func(int) { must(c.LeaseTimeToLive(always, &pb.LeaseTimeToLiveRequest{ID: id, Keys: true})) })
	c.once("revoke with 2,000 keys", func() { must(c.LeaseRevoke(always, &pb.LeaseRevokeRequest{ID: id})) })
}

func (c *cluster) expiry() {
	count := 150 * c.scale
	spread(count, 24, func(n int) {
		must(c.Put(always, &pb.PutRequest{Key: key("/expiring/", n), Lease: c.grant(always, 4)}))
	})
	c.once("expiry of 150 leases", func() { c.watch(always, 1, same(watching("/expiring/", 0))).finish(count) })
}

// locks calls the lock service. Its messages are not in the module of etcd's API, so the request is
// encoded here: a name in field 1, and a lease in field 2.
func (c *cluster) locks() {
	for _, waiters := range []int{1, 60 * c.scale} {
		free := make(chan int64, waiters)
		spread(waiters, 12, func(int) { free <- c.grant(always, 1_000) })
		c.calls(fmt.Sprint("lock and unlock, contended: ", waiters > 1), 100+waiters, waiters, func(int) {
			lease := <-free
			request := wrapperspb.Bytes([]byte("/mutex"))
			tag := protowire.AppendTag(nil, 2, protowire.VarintType)
			request.ProtoReflect().SetUnknown(protowire.AppendVarint(tag, uint64(lease)))
			check(c.Invoke(always, "/v3lockpb.Lock/Lock", request, &emptypb.Empty{}))
			owned := wrapperspb.Bytes(fmt.Appendf(nil, "/mutex/%x", lease))
			check(c.Invoke(always, "/v3lockpb.Lock/Unlock", owned, &emptypb.Empty{}))
			free <- lease
		})
	}
}
