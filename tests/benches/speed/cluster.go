package main

// This file runs clusters of detcd or etcd on loopback, and measures the calls to them.

import (
	"context"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
)

var (
	always = context.Background()
	web    = http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 32}}
	// noise is the source of all values, which are incompressible.
	noise = must(io.ReadAll(io.LimitReader(rand.NewChaCha8([32]byte{1}), 3<<20)))
)

func value(number, size int) []byte {
	return noise[number*4099%(len(noise)-size):][:size]
}

func key(prefix string, number int) []byte {
	return fmt.Appendf(nil, "%s%08d", prefix, number)
}

// after is the end of the range of all keys with a prefix.
func after(prefix []byte) []byte {
	end := []byte(string(prefix))
	end[len(end)-1]++
	return end
}

type member struct {
	name, clients, peerURL, monitoringURL string
	process                               *exec.Cmd
}

// A cluster is also a client of one of its members, which is a follower if it has one.
type cluster struct {
	trial
	client
	members []*member
	flags   []string
	// security is how clients connect.
	security credentials.TransportCredentials
}

type client struct {
	*grpc.ClientConn
	pb.KVClient
	pb.WatchClient
	pb.LeaseClient
	pb.MaintenanceClient
	pb.ClusterClient
	pb.AuthClient
}

// program is the path of the server, with an ending such as "utl".
func (t trial) program(ending string) string {
	if t.side == ours {
		return filepath.Join(*built, "detcd"+ending)
	}
	return filepath.Join(*etcd, "etcd"+ending)
}

func (t trial) plainCluster(size int, flags ...string) *cluster {
	return t.cluster(size, insecure.NewCredentials(), flags...)
}

func (t trial) cluster(size int, security credentials.TransportCredentials, flags ...string) *cluster {
	c := &cluster{trial: t, flags: flags, security: security}
	for range size {
		c.addMember()
	}
	for _, m := range c.members {
		c.start(m)
	}
	for _, m := range c.members {
		m.awaitReadiness()
	}
	for _, m := range c.members {
		c.client = c.dial(m)
		if status := must(c.Status(always, &pb.StatusRequest{})); status.Leader != status.Header.MemberId {
			break
		}
	}
	return c
}

func (c *cluster) addMember() *member {
	var addresses []string
	for range 3 {
		listener := must(net.Listen("tcp", "127.0.0.1:0"))
		defer listener.Close()
		addresses = append(addresses, listener.Addr().String())
	}
	m := &member{fmt.Sprint("m", len(c.members)), addresses[0], "http://" + addresses[1], "http://" + addresses[2], nil}
	c.members = append(c.members, m)
	return m
}

func (c *cluster) url(m *member) string {
	if c.security.Info().SecurityProtocol == "tls" {
		return "https://" + m.clients
	}
	return "http://" + m.clients
}

func (c *cluster) start(m *member, flags ...string) {
	var founders []string
	for _, each := range c.members {
		founders = append(founders, each.name+"="+each.peerURL)
	}
	flags = append(flags, "--name="+m.name, "--data-dir="+m.name, "--initial-cluster="+strings.Join(founders, ","),
		"--listen-client-urls="+c.url(m), "--advertise-client-urls="+c.url(m), "--listen-metrics-urls="+m.monitoringURL,
		"--listen-peer-urls="+m.peerURL, "--initial-advertise-peer-urls="+m.peerURL, "--quota-backend-bytes=8589934592")
	log := must(os.Create(filepath.Join(c.work, m.name+".log")))
	defer log.Close()
	m.process = c.command(c.program(""), append(flags, c.flags...)...)
	m.process.Stderr = log
	check(m.process.Start())
}

func (m *member) pid() int { return m.process.Process.Pid }

func (m *member) kill() {
	check(m.process.Process.Kill())
	_ = m.process.Wait()
}

func (c *cluster) stop() {
	check(c.Close())
	for _, m := range c.members {
		m.kill()
	}
}

// await repeats an attempt until it succeeds.
func await(attempt func() error) {
	deadline := time.Now().Add(2 * time.Minute)
	for err := attempt(); err != nil; err = attempt() {
		if time.Now().After(deadline) {
			check(err)
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// consume reads an HTTP response, which must be a success.
func consume(response *http.Response, err error) error {
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if _, err := io.Copy(io.Discard, response.Body); err != nil || response.StatusCode == http.StatusOK {
		return err
	}
	return fmt.Errorf("%s: %s", response.Request.URL, response.Status)
}

func (m *member) awaitReadiness() {
	await(func() error { return consume(web.Get(m.monitoringURL + "/readyz?exclude=non_learner")) })
}

func (c *cluster) dial(m *member) client {
	conn := must(grpc.NewClient("passthrough:///"+m.clients, grpc.WithTransportCredentials(c.security),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32), grpc.WaitForReady(true))))
	return client{conn, pb.NewKVClient(conn), pb.NewWatchClient(conn), pb.NewLeaseClient(conn),
		pb.NewMaintenanceClient(conn), pb.NewClusterClient(conn), pb.NewAuthClient(conn)}
}

// cost is the CPU time of some members while action runs, and the memory of the largest.
func costOf(members []*member, action func()) (measured cost) {
	var pids []int
	for _, m := range members {
		pids = append(pids, m.pid())
		measured.cpu -= cpuTime(m.pid())
	}
	measured.memory = peakDuring(pids, action)
	for _, pid := range pids {
		measured.cpu += cpuTime(pid)
	}
	return measured
}

// calls measures the members' cost for one of many calls. That includes the commit to the database,
// which follows within 100 ms.
func (c *cluster) calls(name string, calls, callers int, call func(int)) {
	measured := costOf(c.members, func() {
		spread(calls, callers, call)
		time.Sleep(150 * time.Millisecond)
	})
	measured.cpu /= time.Duration(calls)
	c.record(name, measured)
}

func (c *cluster) once(name string, action func()) {
	c.calls(name, 1, 1, func(int) { action() })
}
