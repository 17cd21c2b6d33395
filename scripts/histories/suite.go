// Command suite records reports with etcd's robustness suite: its traffic, recording clients, report
// writer and validation, against a real etcd on loopback. It is built together with the adapter of
// one minor version, suite-3.x.go.
//
//	suite [-traffic etcd|kubernetes] [-fault kill|rollback] [-members 3] [-qps 40] [-for 1s] ETCD OUT
//
// OUT/recorded is the report of the run. With the fault kill, its siblings are copies with one
// falsified answer each. Every report gets a file VERDICT with the result of the suite's validation.
package main

import (
	"context"
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.uber.org/zap"
	"golang.org/x/time/rate"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
)

var (
	trafficName = flag.String("traffic", "etcd", "etcd or kubernetes")
	fault       = flag.String("fault", "kill", "kill a member, or roll back all data directories")
	size        = flag.Int("members", 3, "the size of the cluster")
	qps         = flag.Float64("qps", 40, "requests per second")
	phase       = flag.Duration("for", time.Second, "how long traffic runs before and after each fault")
	copies      = flag.Int("copies", 1, "how often each kind of answer is falsified")
	quiet       = zap.NewNop()
)

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

type member struct {
	name, data, client, peer string
	process                  *exec.Cmd
}

func freeURL() string {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	defer listener.Close()
	return "http://" + listener.Addr().String()
}

func (m *member) start(all []*member) {
	var cluster []string
	for _, other := range all {
		cluster = append(cluster, other.name+"="+other.peer)
	}
	m.process = exec.Command(flag.Arg(0), "--name", m.name, "--data-dir", m.data,
		"--listen-client-urls", m.client, "--advertise-client-urls", m.client,
		"--listen-peer-urls", m.peer, "--initial-advertise-peer-urls", m.peer,
		"--initial-cluster", strings.Join(cluster, ","))
	m.process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	check(m.process.Start())
}

func (m *member) kill() {
	m.process.Process.Kill()
	m.process.Wait()
}

// awaitService returns once the member answers a read, which is not recorded.
func (m *member) awaitService() {
	c := must(clientv3.New(clientv3.Config{Endpoints: []string{m.client}, Logger: quiet}))
	defer c.Close()
	for attempt := 0; ; attempt++ {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		_, err := c.Get(ctx, "ready")
		cancel()
		if err == nil {
			return
		}
		if attempt == 120 {
			panic(err)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// restart kills the members, calls meanwhile for each, and starts them again.
func restart(some, all []*member, meanwhile func(*member)) {
	for _, m := range some {
		m.kill()
	}
	for _, m := range some {
		meanwhile(m)
		m.start(all)
	}
	for _, m := range some {
		m.awaitService()
	}
	time.Sleep(*phase)
}

// load is what the traffic loops of one run share.
type load struct {
	traffic traffic.Traffic
	limiter *rate.Limiter
	ids     identity.Provider
	finish  chan struct{}
	// spawn runs a loop with a new client of one member.
	spawn func(func(*client.RecordingClient))
}

// watchAll watches every key from a revision on, and asks for progress now and then.
func (l load) watchAll(c *client.RecordingClient, revision int64) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	responses := c.Watch(ctx, "", revision, true, true, true)
	progress := time.Tick(*phase / 3)
	for {
		select {
		case <-l.finish:
			return
		case <-progress:
			c.RequestProgress(ctx)
		case _, isOpen := <-responses:
			if !isOpen {
				return
			}
		}
	}
}

func record(members []*member) []report.ClientReport {
	ids, base := identity.NewIDProvider(), time.Now()
	var clients []*client.RecordingClient
	connect := func() *client.RecordingClient {
		endpoint := members[len(clients)%len(members)].client
		clients = append(clients, must(client.NewRecordingClient([]string{endpoint}, ids, base)))
		return clients[len(clients)-1]
	}
	var loops sync.WaitGroup
	l := load{traffic.EtcdPutDeleteLease, rate.NewLimiter(rate.Limit(*qps), 4), ids, make(chan struct{}), nil}
	if *trafficName == "kubernetes" {
		l.traffic = traffic.Kubernetes
	}
	l.spawn = func(loop func(*client.RecordingClient)) {
		c := connect()
		loops.Add(1)
		go func() {
			defer loops.Done()
			loop(c)
		}()
	}
	// Validation requires that the first and the last requests succeed.
	first := connect()
	must(first.Get(context.Background(), "start"))
	must(first.Put(context.Background(), "start", "a value that is long enough to be hashed"))
	l.spawn(func(c *client.RecordingClient) { l.watchAll(c, 2) })
	l.spawn(func(c *client.RecordingClient) { l.watchAll(c, 0) })
	startTraffic(l)
	if *fault == "kill" {
		l.spawn(func(c *client.RecordingClient) { compact(l, c) })
	}
	time.Sleep(*phase)
	if *fault == "rollback" {
		restart(members, members, func(m *member) { check(os.CopyFS(m.data+".old", os.DirFS(m.data))) })
		restart(members, members, func(m *member) {
			check(os.RemoveAll(m.data))
			check(os.Rename(m.data+".old", m.data))
		})
	} else {
		restart(members[:1], members, func(*member) {})
	}
	close(l.finish)
	loops.Wait()
	must(connect().Put(context.Background(), "end", "true"))
	var reports []report.ClientReport
	for _, c := range clients {
		c.Close()
		reports = append(reports, c.Report())
	}
	return reports
}

func run(t *testing.T) {
	scratch := must(os.MkdirTemp("", "suite"))
	defer os.RemoveAll(scratch)
	var members []*member
	var directories []string
	for i := range *size {
		name := fmt.Sprint("m", i)
		directories = append(directories, filepath.Join(scratch, name))
		members = append(members, &member{name: name, data: directories[i], client: freeURL(), peer: freeURL()})
	}
	reports := func() []report.ClientReport {
		for _, m := range members {
			m.start(members)
			defer m.kill()
		}
		for _, m := range members {
			m.awaitService()
		}
		return record(members)
	}()
	persisted := persistedRequests(directories)
	keep := func(name string, reports []report.ClientReport) string {
		path := filepath.Join(flag.Arg(1), name)
		save(t, path, reports)
		verdict := validated(t, must(report.LoadClientReports(path)), persisted)
		check(os.WriteFile(filepath.Join(path, "VERDICT"), []byte(verdict+"\n"), 0o644))
		return path
	}
	recorded := keep("recorded", reports)
	if *fault != "kill" {
		return
	}
	for name, falsify := range falsifications {
		for i := range *copies {
			if reports := must(report.LoadClientReports(recorded)); falsify(reports) {
				keep(fmt.Sprint(name, "-", i+1), reports)
			}
		}
	}
}

// The suite's functions want a *testing.T, whose failure is a verdict here and not an error.
func main() {
	testing.Main(func(_, _ string) (bool, error) { return true, nil }, []testing.InternalTest{{
		Name: "suite",
		F: func(t *testing.T) {
			run(t)
			os.Exit(0)
		},
	}}, nil, nil)
}
