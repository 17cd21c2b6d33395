package main

// This file measures detsim's commands and its Rust library.

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"
)

const started = "cluster n1 n2 n3\nstart all\n"

// detsim measures a command line, in which {N} stands for N times the scale.
func (t trial) detsim(name string, code int, line string) {
	t.row(name, code, filepath.Join(*built, "detsim"), strings.Fields(t.scaled(line))...)
}

var scaledNumber = regexp.MustCompile(`\{\d+}`)

func (t trial) scaled(text string) string {
	return scaledNumber.ReplaceAllStringFunc(text, func(number string) string {
		return strconv.Itoa(must(strconv.Atoi(strings.Trim(number, "{}"))) * t.scale)
	})
}

// runs measures `detsim run` as each part of a scenario grows.
func runs(t trial) {
	for _, each := range [][2]string{
		{"length", "workload register\nrun {90}s"},
		{"length with kills", "workload register\nnemesis kill every=4s..8s for=1s..2s\nrun {90}s\nheal\nconverge"},
		{"length with watches", "workload watch\nrun {20}s"},
		{"clients and rate", "workload register clients={8} rate={150}/s\nrun 20s"},
		{"keys", "workload register keys={800} rate=1000/s\nrun 15s"},
		{"size of values", "workload mixed value={8}KB\nrun 10s"},
		{"watchers", "workload watch watchers={60}\nrun 10s"},
		{"lease clients", "workload lease clients={100}\nrun 10s"},
		{"lines", strings.Repeat("put a 1\nget a; expect value=1\n", 400*t.scale)},
		{"restores", "workload register rate=40/s\nrepeat {12}\nput round ${round} via=n2\nsave backup via=n2\nkill all\n" +
			"restore all wipe from=backup token=round-${round} bump-revision=500000 mark-compacted\nstart all\nrun 5s\nend"},
	} {
		t.write("run.scenario", t.scaled(started+each[1]+"\ncheck all\n"))
		t.detsim(each[0], 0, "run run.scenario --seed 1")
	}
}

// commands measures the other commands. Only `completions` and `list` have no input that grows.
func commands(t trial) {
	server := " --server etcd=" + filepath.Join(*etcd, "etcd")
	t.write("sound.scenario", t.scaled(started+"workload register\nrun {30}s\ncheck all\n"))
	t.write("short.scenario", started+"workload register\nnemesis partition every=1s..2s for=1s\nrun 4s\ncheck all\n")
	t.write("long.scenario", started+strings.Repeat("put a 1\n", 2_000*t.scale))
	t.write("loss.scenario", t.scaled(started+"workload register\nrun {4}s\nkill all\nstart n1 n2 wipe state=new\nrun 3s\ncheck all\n"))
	t.write("manifests.yaml", manifests(400*t.scale))

	t.detsim("run with etcd", 0, "run sound.scenario --seed 1"+server)
	t.detsim("sweep", 0, "sweep --seeds 1..{20}")
	t.detsim("nightly", 0, "nightly short.scenario --seeds 1..{30}")
	var shards []string
	for shard := range 2 * t.scale {
		shards = append(shards, fmt.Sprint("shard-", shard))
		line := fmt.Sprintf("sweep short.scenario --seeds 1..{20} --shard %d/{2} --out %s", shard+1, shards[shard])
		finish(t.command(filepath.Join(*built, "detsim"), strings.Fields(t.scaled(line))...), 0, time.Hour)
	}
	t.detsim("merge", 0, "merge "+strings.Join(shards, " "))
	t.detsim("enumerate", 0, "enumerate short.scenario --members n1 --at every="+strconv.Itoa(200/t.scale))
	t.detsim("run that fails", 1, "run loss.scenario --seed 1 --shrink 0s --out failed")
	t.detsim("check of a record", 1, "check "+must(filepath.Glob(t.work + "/failed/loss*.json"))[0])
	t.detsim("replay", 0, "replay sound.scenario --seed 1")
	t.detsim("replay --explain", 0, "replay loss.scenario --seed 1 --explain")
	t.detsim("shrink", 0, "shrink loss.scenario --seed 1 --out small.scenario")
	t.detsim("bisect", 0, "bisect sound.scenario --failure-rate 99% "+filepath.Join(*etcd, "etcd"))
	t.detsim("bench", 0, "bench --load {3000}/s --time 5s --seeds 1..1")
	t.detsim("rehearse --dry-run", 0, "rehearse manifests.yaml --dry-run")
	t.detsim("rehearse", 0, "rehearse manifests.yaml --only full-restart"+server)
	// This command serves until it is stopped.
	serve := t.command(filepath.Join(*built, "detsim"), "serve", "short.scenario", "--server", "detcd="+filepath.Join(*built, "detcd"))
	served, _ := finish(serve, 0, time.Duration(3*t.scale)*time.Second)
	t.record("serve", cost{cpu: served.cpu, memory: served.memory})
	t.detsim("show", 0, "show long.scenario")
	t.detsim("fmt", 0, "fmt long.scenario")
	t.detsim("list", 0, "list")
	t.detsim("completions", 0, "completions bash")
}

// manifests is the pod of a single member, after so many other objects.
func manifests(others int) string {
	var text strings.Builder
	for number := range others {
		fmt.Fprintf(&text, "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: map-%d}\ndata: {a: b, c: d}\n---\n", number)
	}
	return text.String() + `apiVersion: v1
kind: Pod
metadata: {name: etcd}
spec:
  hostNetwork: true
  volumes: [{name: data, hostPath: {path: /data}}]
  containers:
  - name: etcd
    image: etcd:3.7.0
    command: [etcd, --data-dir=/data]
    volumeMounts: [{name: data, mountPath: /data}]
`
}

// library runs each of criterion's benchmarks in a process of its own, for its peak memory. They
// have one thread, so their time is CPU time.
func library(t trial) {
	_, names := finish(t.command(*criterion, "--bench", "--list"), 0, time.Minute)
	for _, found := range regexp.MustCompile(fmt.Sprintf(`(?m)^(.*)/x%d:`, t.scale)).FindAllStringSubmatch(names, -1) {
		exact := strings.TrimSuffix(found[0], ":")
		measured, printed := finish(t.command(*criterion, "--bench", "--quick", "--output-format=bencher", "--exact", exact), 0, time.Hour)
		nanoseconds := regexp.MustCompile(`([\d,]+) ns/iter`).FindStringSubmatch(printed)[1]
		measured.cpu = time.Duration(must(strconv.Atoi(strings.ReplaceAll(nanoseconds, ",", ""))))
		t.record(found[1], measured)
	}
}
