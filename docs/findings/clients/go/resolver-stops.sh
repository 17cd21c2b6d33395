#!/usr/bin/env bash
# etcd's Go client 3.7.4, package naming: a broken connection can end the discovery of services.
#
# Expected: a gRPC connection to "etcd:///service" follows what is registered in etcd for as long as
# it is open. When etcd is away for a moment, the resolver goes on afterwards.
# Instead: it asks for the changes since the service last changed. Where etcd has compacted them, it
# gives up, with a line in the log, and never looks again. The connection keeps its old addresses.
# Why it matters: clusters compact every few minutes, and each restart of etcd breaks connections.
# Whatever has run for long misses the next deployment, while what is started anew finds it, as does
# each short test.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

client_program 3.7.4 <<'END'
package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/naming/endpoints"
	"go.etcd.io/etcd/client/v3/naming/resolver"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
)

// The connections of clients to etcd.
var network = make(chan net.Conn, 100)

func dial(ctx context.Context, address string) (net.Conn, error) {
	connection, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err == nil {
		network <- connection
	}
	return connection, err
}

func connect() *grpc.ClientConn {
	options := []grpc.DialOption{grpc.WithContextDialer(dial)}
	client := must(clientv3.New(clientv3.Config{Endpoints: os.Args[1:], DialOptions: options}))
	return must(grpc.NewClient("etcd:///service",
		grpc.WithResolvers(must(resolver.NewBuilder(client))),
		grpc.WithTransportCredentials(insecure.NewCredentials())))
}

func deploy() *grpc.Server {
	server, listener := grpc.NewServer(), must(net.Listen("tcp", "127.0.0.1:0"))
	grpc_health_v1.RegisterHealthServer(server, health.NewServer())
	go func() { _ = server.Serve(listener) }()
	services := must(endpoints.NewManager(etcd, "service"))
	endpoint := endpoints.Endpoint{Addr: listener.Addr().String()}
	check(services.AddEndpoint(ctx, "service/one", endpoint))
	return server
}

func call(who string, service *grpc.ClientConn) {
	patience, end := context.WithTimeout(ctx, 10*time.Second)
	defer end()
	for patience.Err() == nil {
		_, err := grpc_health_v1.NewHealthClient(service).Check(patience,
			new(grpc_health_v1.HealthCheckRequest), grpc.WaitForReady(true))
		if err == nil {
			fmt.Println(who, "reaches the service")
			return
		}
	}
	fmt.Println(who, "does not reach the service")
}

func main() {
	service, client := deploy(), connect()
	call("a client", client)
	service.Stop()
	service = deploy()
	call("after a deployment it", client)

	must(etcd.Put(ctx, "other", "1"))
	must(etcd.Compact(ctx, must(etcd.Put(ctx, "other", "2")).Header.Revision))
	for len(network) > 0 {
		(<-network).Close()
	}
	fmt.Println("etcd has compacted, and its connections break")
	service.Stop()
	deploy()
	call("after a deployment it", client)
	call("a new client", connect())
}
END

start_etcd 3.6.17
shows "$program" "$endpoint" <<'END'
a client reaches the service
after a deployment it reaches the service
etcd has compacted, and its connections break
after a deployment it does not reach the service
a new client reaches the service
END
