package main

import (
	"context"
	"testing"
	"time"

	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
)

func startTraffic(l load) {
	ctx, keys, storage := context.Background(), traffic.NewKeyStore(10, "key"), traffic.NewKubernetesStorage()
	requests := traffic.RunTrafficLoopParam{
		QPSLimiter: l.limiter, IDs: l.ids, LeaseIDStorage: identity.NewLeaseIDStorage(),
		NonUniqueRequestConcurrencyLimiter: traffic.NewConcurrencyLimiter(3),
		KeyStore:                           keys, Storage: storage, Finish: l.finish,
	}
	watches := traffic.RunWatchLoopParam{
		Config:     traffic.Watch{RevisionOffsetRange: traffic.Range{Min: -10, Max: 10}},
		QPSLimiter: l.limiter, KeyStore: keys, Storage: storage, Finish: l.finish, Logger: quiet,
	}
	for range 5 {
		l.spawn(func(c *client.RecordingClient) { l.traffic.RunKeyValueLoop(ctx, c, requests) })
	}
	for range 2 {
		l.spawn(func(c *client.RecordingClient) { l.traffic.RunWatchLoop(ctx, c, watches) })
	}
}

func compact(l load, c *client.RecordingClient) {
	l.traffic.RunCompactLoop(context.Background(), c, traffic.RunCompactLoopParam{Period: 300 * time.Millisecond, Finish: l.finish})
}

func persistedRequests(directories []string) []model.EtcdRequest {
	return must(report.PersistedRequests(quiet, directories))
}

func save(_ *testing.T, path string, reports []report.ClientReport) {
	written := must(report.NewTestReport(quiet, path, nil, &report.TrafficDetail{}))
	written.SetClientReports(reports)
	check(written.SaveEtcdData())
}

func validated(_ *testing.T, reports []report.ClientReport, persisted []model.EtcdRequest) string {
	result := validate.ValidateAndReturnVisualize(quiet, validate.Config{}, reports, persisted, 0)
	check(result.Assumptions.Error())
	if err := result.Error(); err != nil {
		return "violation " + err.Error()
	}
	return "passed"
}
