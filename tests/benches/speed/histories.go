package main

// This file compares `detsim check` with Porcupine, on generated Jepsen histories of one register.

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"time"
)

// patience is how long a checker may search. Porcupine would need all memory for some histories.
const patience = 15 * time.Second

func histories(t trial) {
	for _, clients := range []int{5, 20, 50} {
		for code, kind := range []string{"valid", "invalid"} {
			name := fmt.Sprintf("%s, %d clients", kind, clients)
			path := t.write("history.log", registerHistory(1_500*t.scale, clients, code == 0))
			measured, _ := finish(t.command(filepath.Join(*built, "detsim"), "check", path), code, patience)
			t.record(name, measured)
			measured, printed := finish(t.command(*porcheck, path), 0, patience)
			expect("Porcupine's verdict", measured.isCut || strings.Contains(printed, fmt.Sprint(code == 0)), true)
			trial{t.suite, peer, t.scale, t.work}.record(name, measured)
		}
	}
}

// An operation is open until its client has taken two more turns: one for its effect, and one for
// its response.
type operation struct {
	function, argument, result string
	process, old, next         int
}

// registerHistory is a log in which one write in 200 has an unknown outcome. In an invalid one, a
// late read returns a value that was written only at the beginning.
func registerHistory(operations, clients int, isValid bool) string {
	const values = 6
	var log strings.Builder
	event := func(process int, kind, function, value string) {
		fmt.Fprintf(&log, "INFO  jepsen.util - %d\t%s\t%s\t%s\n", process, kind, function, value)
	}
	held := values
	event(0, ":invoke", ":write", fmt.Sprint(held))
	event(0, ":ok", ":write", fmt.Sprint(held))
	random := rand.New(rand.NewPCG(uint64(operations), uint64(clients)))
	all := make([]operation, clients)
	for client := range all {
		all[client].process = client
	}
	for begun, ended := 0, 0; ended < operations; {
		switch op := &all[random.IntN(clients)]; {
		case op.function == "" && begun < operations:
			op.old, op.next = random.IntN(values), random.IntN(values)
			kind := random.IntN(3)
			op.function = []string{":read", ":write", ":cas"}[kind]
			op.argument = []string{"nil", fmt.Sprint(op.next), fmt.Sprintf("[%d %d]", op.old, op.next)}[kind]
			event(op.process, ":invoke", op.function, op.argument)
			begun++
		case op.function == "":
		case op.result != "":
			event(op.process, op.result, op.function, op.argument)
			if op.result == ":info" {
				op.process += clients
			}
			*op = operation{process: op.process}
			ended++
		case op.function == ":read":
			op.result, op.argument = ":ok", fmt.Sprint(held)
			if !isValid && begun > operations*4/5 {
				op.argument, isValid = fmt.Sprint(values), true
			}
		case op.function == ":cas" && op.old != held:
			op.result = ":fail"
		default:
			op.result, held = ":ok", op.next
			if random.IntN(200) == 0 {
				op.result, op.argument = ":info", ":timed-out"
			}
		}
	}
	return log.String()
}
