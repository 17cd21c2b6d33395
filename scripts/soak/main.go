// soak keeps three members under the load of a Kubernetes API server, over mutual TLS and through
// etcd's own client. Every minute it kills one, compacts, and compares hashes; every five it
// defragments one. It fails if an acknowledged write is lost, a watcher misses or alters an event,
// or hashes differ. A run of 20 minutes or more also fails if, in its second half, any member's
// descriptors or the first member's memory grow. It runs only on Linux.
//
//	soak -server target/release/detcd -dir /tmp/soak [-minutes 60]
//
// The first member is never killed, because a restart would hide a leak.
package main

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	crand "crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"flag"
	"fmt"
	"math/big"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	etcd "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

var (
	server  = flag.String("server", "", "the server's binary")
	dir     = flag.String("dir", "", "a new directory for data and logs")
	minutes = flag.Int("minutes", 60, "how long the load lasts")
	objects = flag.Int("objects", 60000, "how many objects of 2 to 8 KB there are")
	rate    = flag.Int("rate", 300, "updates per second")
	port    = flag.Int("port", 23700, "the first of six ports on loopback")
)

const (
	prefix  = "/registry/"
	writers = 32
	// Memory and files have reached their full size by this minute.
	warmMinutes = 10
	// How much the samples of the run's second half may exceed those of its first half.
	growthMax = 1.1
)

var noise = make([]byte, 1<<20)

func fail(format string, arguments ...any) {
	fmt.Printf("FAILED: "+format+"\n", arguments...)
	os.Exit(1)
}

func must[T any](value T, err error) T {
	if err != nil {
		fail("%v", err)
	}
	return value
}

// insist repeats a call until it succeeds.
func insist[T any](what string, call func(context.Context) (T, error)) T {
	for began := time.Now(); ; time.Sleep(200 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		value, err := call(ctx)
		cancel()
		if err == nil {
			return value
		}
		if time.Since(began) > 5*time.Minute {
			fail("%s: %v", what, err)
		}
	}
}

func key(number int) string { return fmt.Sprintf("%spods/ns-%03d/%d", prefix, number%100, number) }

// value is that of an object's nth version.
func value(key string, version int64) []byte {
	seed := int(version)
	for _, letter := range []byte(key) {
		seed = (seed*31 + int(letter)) % 1000003
	}
	return noise[seed*7919%(len(noise)-8192):][:2048+seed*104729%6144]
}

// certificate writes one that is its own authority, for servers, peers and clients.
func certificate() (string, *tls.Config) {
	private := must(ecdsa.GenerateKey(elliptic.P256(), crand.Reader))
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotAfter: time.Now().AddDate(1, 0, 0),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, IsCA: true, BasicConstraintsValid: true,
	}
	template.Subject.Organization = []string{"soak"}
	signed := must(x509.CreateCertificate(crand.Reader, template, template, &private.PublicKey, private))
	public := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: signed})
	secret := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(private))})
	path := filepath.Join(*dir, "tls")
	must(0, os.WriteFile(path+".crt", public, 0o600))
	must(0, os.WriteFile(path+".key", secret, 0o600))
	config := &tls.Config{Certificates: []tls.Certificate{must(tls.X509KeyPair(public, secret))}, RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(public)
	return path, config
}

type member struct {
	url       string
	arguments []string
	log       *os.File
	process   *exec.Cmd
	client    *etcd.Client
	// One sample a minute.
	anonymousMB, descriptors []int
}

func startCluster() []*member {
	files, config := certificate()
	url := func(offset int) string { return fmt.Sprintf("https://127.0.0.1:%d", *port+offset) }
	members := make([]*member, 3)
	for index := range members {
		name := fmt.Sprint("n", index+1)
		m := &member{url: url(index), log: must(os.Create(filepath.Join(*dir, name+".log")))}
		m.arguments = []string{
			"--name=" + name, "--data-dir=" + filepath.Join(*dir, name), "--quota-backend-bytes=8000000000",
			"--listen-client-urls=" + m.url, "--advertise-client-urls=" + m.url,
			"--listen-peer-urls=" + url(3+index), "--initial-advertise-peer-urls=" + url(3+index),
			fmt.Sprintf("--initial-cluster=n1=%s,n2=%s,n3=%s", url(3), url(4), url(5)),
		}
		for _, side := range []string{"--", "--peer-"} {
			m.arguments = append(m.arguments, side+"client-cert-auth", side+"cert-file="+files+".crt",
				side+"key-file="+files+".key", side+"trusted-ca-file="+files+".crt")
		}
		m.start()
		members[index] = m
	}
	for _, m := range members {
		m.client = insist("connect", func(context.Context) (*etcd.Client, error) {
			return etcd.New(etcd.Config{Endpoints: []string{m.url}, TLS: config, Logger: zap.NewNop()})
		})
	}
	return members
}

func (m *member) start() {
	m.process = exec.Command(*server, m.arguments...)
	m.process.Stderr = m.log
	m.process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	must(0, m.process.Start())
}

func (m *member) kill() {
	m.process.Process.Kill()
	if m.process.Wait(); m.process.ProcessState.Exited() {
		fail("%s has exited by itself: see %s", m.url, m.log.Name())
	}
}

func (m *member) status() *etcd.StatusResponse {
	return insist("status", func(ctx context.Context) (*etcd.StatusResponse, error) { return m.client.Status(ctx, m.url) })
}

func (m *member) sample() string {
	proc := fmt.Sprintf("/proc/%d/", m.process.Process.Pid)
	_, rest, _ := strings.Cut(string(must(os.ReadFile(proc+"status"))), "RssAnon:")
	var kilobytes int
	must(fmt.Sscan(rest, &kilobytes))
	descriptors := len(must(os.ReadDir(proc + "fd")))
	m.anonymousMB, m.descriptors = append(m.anonymousMB, kilobytes/1000), append(m.descriptors, descriptors)
	return fmt.Sprintf("%4d MB %3d fds db %4d MB", kilobytes/1000, descriptors, m.status().DbSize/1e6)
}

// object is what the writer of a key knows of it.
type object struct{ version, revision int64 }

var acknowledged, events atomic.Int64

// update writes an object's next version. If the outcome is unknown, the same transaction is repeated
// elsewhere: its comparison then tells whether the first took effect.
func (o *object) update(members []*member, key string) {
	next, attempts := value(key, o.version+1), 0
	answer := insist("update", func(ctx context.Context) (*etcd.TxnResponse, error) {
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		attempts++
		return members[rand.N(len(members))].client.Txn(ctx).If(etcd.Compare(etcd.ModRevision(key), "=", o.revision)).
			Then(etcd.OpPut(key, string(next))).Else(etcd.OpGet(key)).Commit()
	})
	revision := answer.Header.Revision
	if !answer.Succeeded {
		found := answer.Responses[0].GetResponseRange().Kvs
		if attempts == 1 || len(found) != 1 || found[0].Version != o.version+1 || !bytes.Equal(found[0].Value, next) {
			fail("%s has lost version %d of revision %d", key, o.version, o.revision)
		}
		revision = found[0].ModRevision
	}
	*o = object{o.version + 1, revision}
	acknowledged.Add(1)
}

// watch checks that each revision from `next` on has one event, with the right values.
func watch(m *member, next int64) {
	for answer := range m.client.Watch(context.Background(), prefix, etcd.WithPrefix(), etcd.WithPrevKV(), etcd.WithRev(next)) {
		must(0, answer.Err())
		for _, event := range answer.Events {
			name, version := string(event.Kv.Key), event.Kv.Version
			isRight := bytes.Equal(event.Kv.Value, value(name, version)) &&
				event.PrevKv != nil && bytes.Equal(event.PrevKv.Value, value(name, version-1))
			if !isRight || event.Kv.ModRevision != next {
				fail("%s sent a wrong event for revision %d", m.url, next)
			}
			next++
			events.Add(1)
		}
	}
	fail("the watch of %s has ended", m.url)
}

// list reads all objects in pages, checks their values, and returns their versions and the revision.
func list(m *member) (map[string]object, int64) {
	found, from, revision := map[string]object{}, prefix, int64(0)
	for more := true; more; {
		page := insist("list", func(ctx context.Context) (*etcd.GetResponse, error) {
			return m.client.Get(ctx, from, etcd.WithRange(etcd.GetPrefixRangeEnd(prefix)), etcd.WithLimit(500), etcd.WithRev(revision))
		})
		for _, kv := range page.Kvs {
			if !bytes.Equal(kv.Value, value(string(kv.Key), kv.Version)) {
				fail("%s has a wrong value for %s", m.url, kv.Key)
			}
			found[string(kv.Key)], from = object{kv.Version, kv.ModRevision}, string(kv.Key)+"\x00"
		}
		if more = page.More; revision == 0 {
			revision = page.Header.Revision
		}
	}
	if len(found) != *objects {
		fail("%s has %d objects", m.url, len(found))
	}
	return found, revision
}

func compareHashes(members []*member, revision int64) {
	hashes := map[[2]int64]bool{}
	for _, m := range members {
		hash := insist("hashkv", func(ctx context.Context) (*etcd.HashKVResponse, error) { return m.client.HashKV(ctx, m.url, revision) })
		hashes[[2]int64{hash.CompactRevision, int64(hash.Hash)}] = true
	}
	if len(hashes) != 1 {
		fail("the hashes at revision %d differ: %v", revision, hashes)
	}
}

// disturb takes a minute's faults. Every other victim leads, and every seventh is down for long
// enough to need a snapshot. `revisions` has one for each earlier minute.
func disturb(members []*member, revisions []int64) int64 {
	minute, ctx := len(revisions), context.Background()
	victim, down := members[1+minute/2%2], 3*time.Second
	if minute%2 == 1 {
		id := victim.status().Header.MemberId
		for _, m := range members {
			m.client.MoveLeader(ctx, id)
		}
	}
	if minute%7 == 6 {
		down = 40 * time.Second
	}
	victim.kill()
	time.Sleep(down)
	victim.start()
	_, revision := list(members[minute%3])
	compareHashes(members, revision)
	if minute >= 2 {
		insist("compact", func(ctx context.Context) (any, error) {
			if _, err := members[0].client.Compact(ctx, revisions[minute-2]); err != nil && !strings.Contains(err.Error(), "compacted") {
				return nil, err
			}
			return nil, nil
		})
	}
	if m := members[minute/5%3]; minute%5 == 4 {
		insist("defragment", func(ctx context.Context) (any, error) { return m.client.Defragment(ctx, m.url) })
	}
	return revision
}

// requireFlat compares the two halves of the run. Memory rises and falls by a third over several
// minutes, so single samples say little. A leak raises both the highest and the lowest sample.
func requireFlat(what string, samples []int) {
	half := len(samples) / 2
	if half < warmMinutes {
		return
	}
	early, late := samples[:half], samples[half:]
	fmt.Printf("%s: %d to %d, then %d to %d\n",
		what, slices.Min(early), slices.Max(early), slices.Min(late), slices.Max(late))
	grows := func(extreme func([]int) int) bool {
		return float64(extreme(late)) > float64(extreme(early))*growthMax
	}
	if grows(slices.Min) && grows(slices.Max) {
		fail("%s grows", what)
	}
}

func main() {
	if flag.Parse(); *server == "" || *dir == "" {
		flag.Usage()
		os.Exit(2)
	}
	must(0, os.Mkdir(*dir, 0o700))
	rand.NewChaCha8([32]byte{}).Read(noise)
	members, known := startCluster(), make([]object, *objects)
	var running sync.WaitGroup
	for writer := range writers {
		running.Go(func() {
			for number := writer; number < *objects; number += writers {
				known[number].update(members, key(number))
			}
		})
	}
	running.Wait()
	for _, m := range members {
		go watch(m, int64(*objects)+2)
	}
	var isOver atomic.Bool
	for writer := range writers {
		running.Go(func() {
			for pace := time.Tick(writers * time.Second / time.Duration(*rate)); !isOver.Load(); <-pace {
				number := writer + writers*rand.N((*objects-writer+writers-1)/writers)
				known[number].update(members, key(number))
			}
		})
	}
	var revisions []int64
	for began := time.Now(); len(revisions) < *minutes; {
		revisions = append(revisions, disturb(members, revisions))
		time.Sleep(time.Until(began.Add(time.Duration(len(revisions)) * time.Minute)))
		fmt.Printf("minute %2d: %7d writes", len(revisions), acknowledged.Load())
		for _, m := range members {
			fmt.Print(" | ", m.sample())
		}
		fmt.Println()
	}
	isOver.Store(true)
	running.Wait()
	for index, m := range members {
		found, revision := list(m)
		for number, expected := range known {
			if found[key(number)] != expected {
				fail("%s has %v of %s, not %v", m.url, found[key(number)], key(number), expected)
			}
		}
		compareHashes(members, revision)
		requireFlat(fmt.Sprintf("n%d: descriptors", index+1), m.descriptors)
	}
	// The other members restart every few minutes, so their samples come from different processes.
	requireFlat("n1: anonymous MB", members[0].anonymousMB)
	if updates := acknowledged.Load() - int64(*objects); events.Load() != 3*updates {
		fail("three watchers have seen %d events of %d updates", events.Load(), updates)
	}
	fmt.Printf("passed: %d writes, %d events\n", acknowledged.Load(), events.Load())
}
