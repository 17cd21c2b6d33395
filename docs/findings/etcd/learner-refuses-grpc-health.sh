#!/usr/bin/env bash
# etcd 3.7.5: a healthy learner refuses gRPC's standard health check.
#
# Expected: it answers SERVING or NOT_SERVING, as it answers `Status` and serializable reads.
# Instead: the call fails with "rpc not supported for learner", like a request that needs a voter.
# Why it matters: the kubelet's `grpc` probes make this call, and count any error as a failure. So a
# member cannot pass such a liveness probe before it is promoted.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

cluster_program 3.7.5 <<'END'
package main

import (
	"context"
	"fmt"

	"go.etcd.io/etcd/server/v3/embed"
	health "google.golang.org/grpc/health/grpc_health_v1"
)

func main() {
	ctx := context.Background()
	found(func(it *embed.Config) { it.StrictReconfigCheck = false })

	learner, peerURLs := third()
	must(client(0).MemberAddAsLearner(ctx, peerURLs))
	<-must(embed.StartEtcd(learner)).Server.ReadyNotify()

	for _, member := range []int{0, 2} {
		own := client(member)
		status := must(own.Status(ctx, own.Endpoints()[0]))
		checker := health.NewHealthClient(own.ActiveConnection())
		answer, err := checker.Check(ctx, &health.HealthCheckRequest{})
		fmt.Printf("learner %t: %v\n%v\n", status.IsLearner, answer.GetStatus(), err)
	}
}
END

shows "$program" "$work/data" <<'END'
learner false: SERVING
<nil>
learner true: UNKNOWN
rpc error: code = FailedPrecondition desc = etcdserver: rpc not supported for learner
END
