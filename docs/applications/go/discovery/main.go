// A service moves to a new port now and then, and registers it in etcd. Its client follows it with
// the gRPC resolver of etcd's naming package.
package main

import (
	"context"
	"flag"
	"log"
	"net"
	"strings"
	"time"

	"github.com/antithesishq/antithesis-sdk-go/assert"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/naming/endpoints"
	naming "go.etcd.io/etcd/client/v3/naming/resolver"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
)

var (
	members = flag.String("endpoints", "", "the members, separated by commas")
	fixed   = flag.Bool("fixed", false, "resolve with a watch that begins anew when it ends")
	ctx     = context.Background()
)

func main() {
	flag.Parse()
	etcd := must(clientv3.NewFromURLs(strings.Split(*members, ",")))
	registry := must(endpoints.NewManager(etcd, "service"))
	builder := must(naming.NewBuilder(etcd))
	if *fixed {
		builder = persistent(registry)
	}
	plain := grpc.WithTransportCredentials(insecure.NewCredentials())
	service := must(grpc.NewClient("etcd:///service", grpc.WithResolvers(builder), plain))
	client := grpc_health_v1.NewHealthClient(service)
	for {
		server, listener := grpc.NewServer(), must(net.Listen("tcp", "127.0.0.1:0"))
		grpc_health_v1.RegisterHealthServer(server, health.NewServer())
		go server.Serve(listener)
		address := endpoints.Endpoint{Addr: listener.Addr().String()}
		for registry.AddEndpoint(ctx, "service/one", address) != nil {
			time.Sleep(time.Second)
		}
		// Longer than any fault of the scenario lasts.
		patience, cancel := context.WithTimeout(ctx, 30*time.Second)
		_, err := client.Check(patience, nil, grpc.WaitForReady(true))
		for err != nil && patience.Err() == nil {
			_, err = client.Check(patience, nil, grpc.WaitForReady(true))
		}
		cancel()
		details := map[string]any{"address": address.Addr}
		assert.Always(err == nil, "the client finds the service", details)
		time.Sleep(10 * time.Second)
		server.Stop()
	}
}

// persistent is a resolver that lists the endpoints again whenever its watch has ended.
func persistent(registry endpoints.Manager) resolver.Builder {
	builder := manual.NewBuilderWithScheme("etcd")
	go func() {
		for ; ; time.Sleep(time.Second) {
			changes, err := registry.NewWatchChannel(ctx)
			if err != nil {
				continue
			}
			for updates := range changes {
				last := updates[len(updates)-1].Endpoint
				builder.UpdateState(resolver.State{Addresses: []resolver.Address{{Addr: last.Addr}}})
			}
		}
	}()
	return builder
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
