// Command porcheck checks histories with Porcupine: Jepsen register logs, and EDN histories of put,
// get and append on strings. For each file it prints the path, whether it is linearizable, and the
// duration of the check alone in microseconds.
//
//	porcheck FILE...
//	porcheck -logs      prints the directory with the histories that Porcupine itself is tested with
package main

import (
	"bufio"
	"fmt"
	"hash/maphash"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"
)

var seed = maphash.MakeSeed()

const module = "github.com/anishathalye/porcupine"

type request struct{ function, key, old, value string }

type reply struct {
	value string
	isOk  bool
	// The outcome is unknown.
	isOpen bool
}

// model is the per-key model of a register (initially "nil") or a string (initially empty).
func model(initial string) porcupine.Model {
	return porcupine.Model{
		PartitionEvent: byKey,
		Init:           func() interface{} { return initial },
		Hash:           func(state interface{}) uint64 { return maphash.String(seed, state.(string)) },
		Step: func(state, input, output interface{}) (bool, interface{}) {
			held, asked, told := state.(string), input.(request), output.(reply)
			switch asked.function {
			case ":read", ":get":
				return told.isOpen || told.value == held, held
			case ":write", ":put":
				return true, asked.value
			case ":append":
				return true, held + asked.value
			}
			if asked.old != held {
				return told.isOpen || !told.isOk, held
			}
			return told.isOpen || told.isOk, asked.value
		},
	}
}

func byKey(events []porcupine.Event) [][]porcupine.Event {
	keys, of := map[string][]porcupine.Event{}, map[int]string{}
	for _, event := range events {
		if event.Kind == porcupine.CallEvent {
			of[event.Id] = event.Value.(request).key
		}
		keys[of[event.Id]] = append(keys[of[event.Id]], event)
	}
	var parts [][]porcupine.Event
	for _, part := range keys {
		parts = append(parts, part)
	}
	return parts
}

// parse returns a line's process, event type (invocation or outcome) and request.
func parse(line string) (process, kind string, asked request, ok bool) {
	if rest, isEdn := strings.CutPrefix(line, "{:process "); isEdn {
		fields := strings.SplitN(strings.TrimSuffix(rest, "}"), ", ", 5)
		if len(fields) < 5 {
			return
		}
		value := func(at int) string { return strings.Trim(strings.SplitN(fields[at], " ", 2)[1], `"`) }
		return fields[0], value(1), request{function: value(2), key: value(3), value: value(4)}, true
	}
	fields := strings.Fields(line)
	if len(fields) < 7 {
		return
	}
	asked = request{function: fields[5], value: strings.Trim(fields[6], "[]")}
	if len(fields) > 7 {
		asked.old, asked.value = asked.value, strings.Trim(fields[7], "[]")
	}
	return fields[3], fields[4], asked, true
}

func read(path string) (events []porcupine.Event, initial string, err error) {
	file, err := os.Open(path)
	if err != nil {
		return
	}
	defer file.Close()
	lines := bufio.NewScanner(file)
	lines.Buffer(nil, 1<<24)
	open, next := map[string]int{}, 0
	initial = "nil"
	for lines.Scan() {
		process, kind, asked, ok := parse(lines.Text())
		if !ok {
			continue
		}
		if asked.key != "" {
			initial = ""
		}
		if kind == ":invoke" {
			events = append(events, porcupine.Event{Kind: porcupine.CallEvent, Value: asked, Id: next})
			open[process] = next
			next++
			continue
		}
		if kind == ":info" {
			continue
		}
		told := reply{value: asked.value, isOk: kind == ":ok", isOpen: asked.value == ":timed-out"}
		events = append(events, porcupine.Event{Kind: porcupine.ReturnEvent, Value: told, Id: open[process]})
		delete(open, process)
	}
	for _, id := range open {
		events = append(events, porcupine.Event{Kind: porcupine.ReturnEvent, Value: reply{isOpen: true}, Id: id})
	}
	return events, initial, lines.Err()
}

// logs returns the test data directory of the Porcupine version that this program was built with.
func logs() (string, error) {
	cache, err := exec.Command("go", "env", "GOMODCACHE").Output()
	if err != nil {
		return "", err
	}
	info, _ := debug.ReadBuildInfo()
	for _, dependency := range info.Deps {
		if dependency.Path == module {
			directory := filepath.Join(strings.TrimSpace(string(cache)), module+"@"+dependency.Version, "test_data")
			_, err := os.Stat(directory)
			return directory, err
		}
	}
	return "", fmt.Errorf("built without %s", module)
}

func main() {
	if len(os.Args) == 2 && os.Args[1] == "-logs" {
		directory, err := logs()
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		fmt.Println(directory)
		return
	}
	for _, path := range os.Args[1:] {
		events, initial, err := read(path)
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		start := time.Now()
		isLinearizable := porcupine.CheckEvents(model(initial), events)
		fmt.Println(path, isLinearizable, time.Since(start).Microseconds())
	}
}
