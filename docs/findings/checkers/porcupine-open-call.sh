#!/usr/bin/env bash
# Porcupine 1.3.1: a correct history is not linearizable when one operation has no answer.
#
# Expected: a call whose client died or gave up may have taken effect or not. Linearizability is
# defined so that such calls are completed or left out, and the library asks for complete histories
# nowhere in its documentation.
# Instead: `CheckEvents` says false for each history in which a call has no return, whatever the
# call could have done, without an error.
# Why it matters: in a run with faults there are always operations without an answer. Who hands over
# what was recorded gets violations from a correct store. Each open call needs a return at the end
# of the history, with an output that the model accepts in any state.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

go_program github.com/anishathalye/porcupine@v1.3.1 <<'END'
package main

import (
	"fmt"

	"github.com/anishathalye/porcupine"
)

// A register that begins with 0. An input is the value to write, or nil for a read.
var register = porcupine.Model{
	Init: func() any { return 0 },
	Step: func(state, input, output any) (bool, any) {
		if input == nil {
			return output == state, state
		}
		return true, input
	},
}

func call(id int, input any) porcupine.Event {
	return porcupine.Event{Kind: porcupine.CallEvent, Id: id, Value: input}
}

func answer(id int, output any) porcupine.Event {
	return porcupine.Event{Kind: porcupine.ReturnEvent, Id: id, Value: output}
}

func main() {
	check := func(history string, events ...porcupine.Event) {
		fmt.Printf("%s: %t\n", history, porcupine.CheckEvents(register, events))
	}
	read, write := call(0, nil), call(1, 5)
	check("read 0", read, answer(0, 0))
	check("read 0, then a write without an answer", read, answer(0, 0), write)
	check("write without an answer, then read 0", write, read, answer(0, 0))
	check("write without an answer, then read 5", write, read, answer(0, 5))
	check("write answered at the end, read 0 before", write, read, answer(0, 0), answer(1, nil))
	check("write answered at the end, read 5 before", write, read, answer(0, 5), answer(1, nil))
}
END

shows "$program" <<'END'
read 0: true
read 0, then a write without an answer: false
write without an answer, then read 0: false
write without an answer, then read 5: false
write answered at the end, read 0 before: true
write answered at the end, read 5 before: true
END
