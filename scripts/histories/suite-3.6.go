package main

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"go.etcd.io/etcd/tests/v3/framework/e2e"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
)

func startTraffic(l load) {
	ctx, leases, writes := context.Background(), identity.NewLeaseIDStorage(), traffic.NewConcurrencyLimiter(3)
	for range 5 {
		l.spawn(func(c *client.RecordingClient) {
			l.traffic.RunTrafficLoop(ctx, c, l.limiter, l.ids, leases, writes, l.finish)
		})
	}
}

func compact(l load, c *client.RecordingClient) {
	l.traffic.RunCompactLoop(context.Background(), c, 300*time.Millisecond, l.finish)
}

func persistedRequests(directories []string) []model.EtcdRequest {
	return must(report.PersistedRequestsDirs(quiet, directories))
}

// save moves the report out of the directory that this version names after the test and the time.
func save(t *testing.T, path string, reports []report.ClientReport) {
	results := path + ".results"
	defer os.RemoveAll(results)
	check(os.Setenv("RESULTS_DIR", results))
	written := report.TestReport{Logger: quiet, Cluster: &e2e.EtcdProcessCluster{}, Client: reports}
	written.Report(t, true)
	check(os.Rename(must(filepath.Glob(filepath.Join(results, "*", "*")))[0], path))
}

func validated(t *testing.T, reports []report.ClientReport, persisted []model.EtcdRequest) string {
	isValid := t.Run("validation", func(t *testing.T) {
		validate.ValidateAndReturnVisualize(t, quiet, validate.Config{}, reports, persisted, 0)
	})
	if isValid {
		return "passed"
	}
	return "violation"
}
