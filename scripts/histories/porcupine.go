// Command porcupine records histories of a small in-memory store as Porcupine's operations, in the
// three ways that encoding/json writes them. Some runs read from a cache that is never invalidated.
//
//	porcupine OUT
//
// Each directory in OUT gets a history.json, and a file VERDICT with the result of Porcupine's check.
package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"math/rand"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
)

// The inputs have the shapes of the examples in Porcupine's documentation.
type registerInput struct {
	Op    bool // whether it is a read
	Value int
}

type storeInput struct {
	Op         uint8 // get, put, append
	Key, Value string
}

type storeOutput struct{ Value string }

// An object is a sequential specification, which also serves as the implementation.
type object struct {
	initial any
	draw    func(serial int) (key string, input any)
	isRead  func(input any) bool
	step    func(state, input any) (after, output any)
}

var objects = map[string]object{
	"register": {
		initial: 0,
		draw: func(serial int) (string, any) {
			if rand.Intn(2) == 0 {
				return "", registerInput{Op: true}
			}
			return "", registerInput{Value: serial % 5}
		},
		isRead: func(input any) bool { return input.(registerInput).Op },
		step: func(state, input any) (any, any) {
			if in := input.(registerInput); !in.Op {
				return in.Value, 0
			}
			return state, state
		},
	},
	"store": {
		initial: "",
		draw: func(serial int) (string, any) {
			in := storeInput{Op: uint8(rand.Intn(3)), Key: fmt.Sprint("k", rand.Intn(2))}
			if in.Op != 0 {
				in.Value = fmt.Sprint(serial, " ")
			}
			return in.Key, in
		},
		isRead: func(input any) bool { return input.(storeInput).Op == 0 },
		step: func(state, input any) (any, any) {
			switch in := input.(storeInput); in.Op {
			case 1:
				return in.Value, storeOutput{}
			case 2:
				return state.(string) + in.Value, storeOutput{}
			}
			return state, storeOutput{state.(string)}
		},
	},
}

// record runs four clients. A tenth of the writes time out, and half of those take effect.
func (o object) record(isCached bool) (history []porcupine.Operation, byKey map[string][]porcupine.Operation) {
	var lock sync.Mutex
	var clients sync.WaitGroup
	states, base := map[string]any{}, time.Now()
	byKey = map[string][]porcupine.Operation{}
	pause := func() { time.Sleep(time.Duration(rand.Intn(1000)) * time.Microsecond) }
	for client := range 4 {
		clients.Add(1)
		go func() {
			defer clients.Done()
			cache := map[string]any{}
			for serial := range 15 {
				key, input := o.draw(100*client + serial)
				operation := porcupine.Operation{ClientId: client, Input: input, Call: int64(time.Since(base))}
				timesOut := !o.isRead(input) && rand.Intn(10) == 0
				pause()
				lock.Lock()
				if states[key] == nil {
					states[key] = o.initial
				}
				after, output := o.step(states[key], input)
				if !timesOut || rand.Intn(2) == 0 {
					states[key] = after
				}
				lock.Unlock()
				if isCached && o.isRead(input) {
					if cache[key] == nil {
						cache[key] = output
					}
					output = cache[key]
				}
				pause()
				operation.Output, operation.Return = output, int64(time.Since(base))
				if timesOut {
					operation.Return = math.MaxInt64
				}
				lock.Lock()
				history, byKey[key] = append(history, operation), append(byKey[key], operation)
				lock.Unlock()
			}
		}()
	}
	clients.Wait()
	return history, byKey
}

func (o object) verdict(byKey map[string][]porcupine.Operation) string {
	model := porcupine.Model{
		Init: func() any { return o.initial },
		Step: func(state, input, output any) (bool, any) {
			after, expected := o.step(state, input)
			return output == expected, after
		},
	}
	for _, history := range byKey {
		if !porcupine.CheckOperations(model, history) {
			return "violation\n"
		}
	}
	return "passed\n"
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func encode(history []porcupine.Operation, layout string) []byte {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	if layout != "lines" {
		encoder.SetIndent("", "  ")
	}
	if layout == "array" {
		check(encoder.Encode(history))
		return text.Bytes()
	}
	for _, operation := range history {
		check(encoder.Encode(operation))
	}
	return text.Bytes()
}

func main() {
	for name, o := range objects {
		for _, reads := range []string{"direct", "cached"} {
			for _, layout := range []string{"lines", "indented", "array"} {
				history, byKey := o.record(reads == "cached")
				directory := filepath.Join(os.Args[1], name+"-"+reads+"-"+layout)
				check(os.MkdirAll(directory, 0o755))
				check(os.WriteFile(filepath.Join(directory, "history.json"), encode(history, layout), 0o644))
				check(os.WriteFile(filepath.Join(directory, "VERDICT"), []byte(o.verdict(byKey)), 0o644))
			}
		}
	}
}
