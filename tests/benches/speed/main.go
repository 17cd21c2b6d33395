// Command speed measures the CPU time and the peak memory of every feature of detcd and detsim, at
// a usual size and at ten times that size. README.md explains the method, and run.sh starts it.
package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
)

// A side is our product, or the peer that it is compared with.
type side int

const (
	ours side = iota
	peer
)

// A trial is one run of a suite.
type trial struct {
	suite string
	side  side
	// scale is 1 for the usual size, and 10 for the large one.
	scale int
	// work is an empty directory.
	work string
}

// A suite is a series of rows that share their input.
type suite struct {
	name string
	// isServer says that the suite is run once with detcd and once with etcd.
	isServer bool
	run      func(trial)
}

var suites = []suite{
	{"calls", true, singleMember},
	{"three members", true, threeMembers},
	{"TLS", true, overTLS},
	{"users", true, withUsers},
	{"small values", true, shape{keys: 12_000, valueBytes: 80, batch: 120}.measure},
	{"large values", true, shape{keys: 240, valueBytes: 48_000, batch: 12}.measure},
	{"objects", true, shape{keys: 12_000, valueBytes: 6_000, batch: 60}.measure},
	{"versions", true, versions},
	{"runs", false, runs},
	{"commands", false, commands},
	{"histories", false, histories},
	{"library", false, library},
}

var (
	built     = flag.String("built", "", "the directory with detsim, detcd and detcdutl")
	etcd      = flag.String("etcd", "", "the directory with etcd and etcdutl")
	porcheck  = flag.String("porcheck", "", "the program that runs Porcupine")
	criterion = flag.String("criterion", "", "the built benchmark of the Rust library")
	only      = flag.String("only", "", "run only the suites that match this regular expression")
	scales    = flag.String("scales", "1,10", "the sizes, as multiples of the usual one")
	rounds    = flag.Int("rounds", 1, "how often each row is measured; the table has the medians")
)

func main() {
	flag.Parse()
	isChosen := must(regexp.Compile(*only))
	root := must(os.MkdirTemp("", "speed-"))
	for range *rounds {
		for _, suite := range suites {
			if isChosen.MatchString(suite.name) {
				suite.runInTurn(filepath.Join(root, "work"))
			}
		}
	}
	check(os.RemoveAll(root))
	printComparison()
	printGrowth()
}

func (s suite) runInTurn(work string) {
	sides := []side{ours}
	if s.isServer {
		sides = append(sides, peer)
	}
	for scale := range strings.SplitSeq(*scales, ",") {
		for _, side := range sides {
			check(os.Mkdir(work, 0o700))
			s.run(trial{s.name, side, must(strconv.Atoi(scale)), work})
			check(os.RemoveAll(work))
		}
	}
}

// write creates a file in the trial's directory, and returns its path.
func (t trial) write(name, content string) string {
	path := filepath.Join(t.work, name)
	check(os.WriteFile(path, []byte(content), 0o600))
	return path
}

// check ends the benchmark after an error, because a failed call has no cost worth printing.
func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func expect[T comparable](what string, found, wanted T) {
	if found != wanted {
		panic(fmt.Sprintf("%s: expected %v, found %v", what, wanted, found))
	}
}

// spread makes calls numbered from 0, with so many of them open at a time.
func spread(calls, callers int, call func(int)) {
	var taken atomic.Int64
	var group sync.WaitGroup
	for range callers {
		group.Go(func() {
			for {
				number := int(taken.Add(1))
				if number > calls {
					return
				}
				call(number - 1)
			}
		})
	}
	group.Wait()
}
