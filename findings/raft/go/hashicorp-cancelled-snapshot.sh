#!/usr/bin/env bash
# hashicorp/raft 1.8.0: in the store for tests, a cancelled snapshot replaces the last complete one.
#
# Expected: a snapshot counts once its sink is closed, and not if it is cancelled. So it is in the
# store for files.
# Instead: `InmemSnapshotStore` lists it from its creation on, and `Cancel` does nothing.
# Why it matters: a test that makes a snapshot fail restores half a state afterwards, which
# production would not.
# shellcheck source=findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

go_program github.com/hashicorp/raft@v1.8.0 <<'END'
package main

import (
	"fmt"
	"io"
	"os"

	"github.com/hashicorp/raft"
)

func try(name string, store raft.SnapshotStore) {
	write := func(index uint64, state string) raft.SnapshotSink {
		sink := must(store.Create(1, index, 1, raft.Configuration{}, 1, nil))
		must(io.WriteString(sink, state))
		return sink
	}
	check(write(10, "complete").Close())
	check(write(20, "half").Cancel())
	meta, reader, err := store.Open(must(store.List())[0].ID)
	check(err)
	fmt.Printf("%s: index %d, %s\n", name, meta.Index, must(io.ReadAll(reader)))
}

func main() {
	try("files", must(raft.NewFileSnapshotStore(os.Args[1], 1, io.Discard)))
	try("memory", raft.NewInmemSnapshotStore())
}
END

shows "$program" "$work" <<'END'
files: index 10, complete
memory: index 20, half
END
