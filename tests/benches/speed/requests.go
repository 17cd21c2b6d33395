package main

// This file has the requests that several suites make.

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func putOp(key, value []byte, lease int64) *pb.RequestOp {
	put := &pb.PutRequest{Key: key, Value: value, Lease: lease}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}}
}

func rangeOp(request *pb.RangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: request}}
}

// txn sends one transaction of so many operations, and returns its revision.
func (c client) txn(ctx context.Context, count int, operation func(int) *pb.RequestOp) int64 {
	var request pb.TxnRequest
	for number := range count {
		request.Success = append(request.Success, operation(number))
	}
	return must(c.Txn(ctx, &request)).Header.Revision
}

func (c client) put(ctx context.Context, key, value []byte) {
	must(c.Put(ctx, &pb.PutRequest{Key: key, Value: value}))
}

func (c client) get(ctx context.Context, key []byte) {
	expect("keys", len(must(c.Range(ctx, &pb.RangeRequest{Key: key})).Kvs), 1)
}

func (c client) revision() int64 {
	return must(c.Range(always, &pb.RangeRequest{Key: []byte{0}})).Header.Revision
}

func (c client) grant(ctx context.Context, seconds int64) int64 {
	return must(c.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: seconds})).ID
}

// below requests all keys with a prefix.
func below(prefix string) *pb.RangeRequest {
	return &pb.RangeRequest{Key: []byte(prefix), RangeEnd: after([]byte(prefix))}
}

// watching requests the changes of a prefix from a revision on, or from now on for 0.
func watching(prefix string, from int64) *pb.WatchCreateRequest {
	return &pb.WatchCreateRequest{Key: []byte(prefix), RangeEnd: after([]byte(prefix)), StartRevision: from}
}

// watches is one stream of watches.
type watches struct {
	stream pb.Watch_WatchClient
	close  context.CancelFunc
	// events counts those that were received.
	events int
}

// watch creates so many watches on one stream.
func (c client) watch(ctx context.Context, count int, create func(int) *pb.WatchCreateRequest) *watches {
	ctx, cancel := context.WithCancel(ctx)
	w := &watches{stream: must(c.Watch(ctx)), close: cancel}
	for number := range count {
		union := &pb.WatchRequest_CreateRequest{CreateRequest: create(number)}
		check(w.stream.Send(&pb.WatchRequest{RequestUnion: union}))
		for !w.receive().Created {
		}
	}
	return w
}

func (w *watches) receive() *pb.WatchResponse {
	response := must(w.stream.Recv())
	expect("canceled: "+response.CancelReason, response.Canceled, false)
	w.events += len(response.Events)
	return response
}

// finish waits for so many events in all, and closes the stream.
func (w *watches) finish(events int) {
	for w.events < events {
		w.receive()
	}
	expect("events", w.events, events)
	w.close()
}

func same[T any](request T) func(int) T {
	return func(int) T { return request }
}

// gateway sends a request to the JSON gateway. Bytes are encoded as base64, as it expects.
func (c *cluster) gateway(path string, request map[string]any) (*http.Response, error) {
	body := bytes.NewReader(must(json.Marshal(request)))
	return web.Post(c.url(c.members[0])+"/v3/"+path, "application/json", body)
}
