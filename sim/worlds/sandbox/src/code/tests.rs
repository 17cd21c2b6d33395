//! Compares two builds of a small Go program, and runs one with functions of the other.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::changes::Changes;
use super::graft::{Graft, Reverted};
use super::relocate::Program;

/// `Sum` has a jump table, a type switch, a method table, a closure, a shared variable and a map. It grows its stack
/// and collects garbage, for which the runtime must know its frames.
const LIBRARY: &str = r#"package lib

import (
	"fmt"
	"os"
	"runtime"
)

var Calls int

type box struct{ next *box; value int }

func (b *box) String() string { return fmt.Sprint("box", b.value) }

//go:noinline
func same(one, other fmt.Stringer) bool { return one == other }

func limit(n int) int { return n * 100 }

//go:noinline
func Name() string { return fmt.Sprint("limit ", limit(len(os.Args))) }

//go:noinline
func Sum(depth int, item any) string {
	Calls++
	own, seen := &box{value: depth}, map[int]*box{}
	switch depth % 9 {
	case 0: seen[1] = own
	case 1: seen[2] = own
	case 2: own.value += 3
	case 3: own.value *= 5
	case 4: own.next = own
	case 5: own.value ^= 7
	case 6: own.value -= 2
	case 7: own.value <<= 2
	}
	if depth > 0 {
		defer func() { Calls += len(seen) }()
		return Sum(depth-1, own)
	}
	runtime.GC()
	if named, ok := item.(fmt.Stringer); ok && same(named, item.(*box)) {
		return "old " + named.String()
	}
	return "nameless"
}
"#;
const MAIN: &str = r#"package main
import ("fmt"; "go.etcd.io/toy/lib")
func main() { sum := lib.Sum(500, nil); fmt.Print(sum, ", ", lib.Name(), ", ", lib.Calls) }
"#;

fn build(directory: &Path, name: &str, library: &str) -> PathBuf {
    std::fs::create_dir_all(directory.join("lib")).unwrap();
    for (file, text) in
        [("go.mod", "module go.etcd.io/toy\ngo 1.27\n"), ("main.go", MAIN), ("lib/lib.go", library)]
    {
        std::fs::write(directory.join(file), text).unwrap();
    }
    let mut go = Command::new("go");
    go.args(["build", "-trimpath", "-o", name]).current_dir(directory).env("CGO_ENABLED", "0");
    assert!(go.status().unwrap().success());
    directory.join(name)
}

/// What a program prints as a real process. Its file gets the jumps that a guest gets in memory.
fn output(reverted: &Reverted, copy: &Path) -> String {
    let origin = Program::read(&std::fs::read(&reverted.program).unwrap()).unwrap().addresses.start;
    let mut bytes = std::fs::read(&*reverted.file).unwrap();
    for (address, value) in &reverted.stores {
        bytes[(address - origin) as usize..][..8].copy_from_slice(&value.to_le_bytes());
    }
    std::fs::write(copy, bytes).unwrap();
    std::fs::set_permissions(copy, std::fs::Permissions::from_mode(0o755)).unwrap();
    let done = Command::new(copy).output().unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    String::from_utf8(done.stdout).unwrap()
}

#[test]
#[ignore = "needs Go: .ci/full etcd-tests"]
fn a_changed_function_is_found_and_can_be_reverted_alone() {
    let directory = tempfile::tempdir().unwrap();
    let base = build(directory.path(), "base", LIBRARY);
    let changed = LIBRARY.replace("var Calls", "\n\nvar Calls").replace("n * 100", "n * 7");
    let changed = changed.replace("\"old \" + named.String()", "fmt.Sprint(\"new \", named)");
    let patched = build(directory.path(), "patched", &changed);

    let changes = Changes::between(&patched, &base, None).unwrap();
    let index = |name: &str| changes.functions.iter().position(|it| it.name == name).unwrap();
    let line = changed.lines().position(|line| line.contains("\"new \"")).unwrap() as u32 + 1;
    assert!(changes.functions[index("lib.Sum")].patched.changed.contains(&line));

    let graft = Graft::new(&patched, &base, &changes).unwrap();
    let without = |names: &[&str]| {
        let reverted = graft.without(&Vec::from_iter(names.iter().map(|name| index(name))));
        output(&reverted, &directory.path().join("copy"))
    };
    assert_eq!(without(&[]), "new box1, limit 7, 612");
    assert_eq!(without(&["lib.Sum"]), "old box1, limit 7, 612");
    // This function is inlined.
    assert_eq!(without(&["lib.limit"]), "new box1, limit 100, 612");
    assert!(Changes::between(&base, &base, None).unwrap().functions.is_empty());
}

#[test]
fn a_closure_belongs_to_the_function_in_which_it_is_written() {
    for name in ["a/b.(*T).f", "a/b.(*T).f.func1.2", "a/b.(*T).f.deferwrap1", "a/b.(*T).f-fm"] {
        assert_eq!(crate::source_name(name), "b.(*T).f");
    }
    assert_eq!(crate::source_name("a/b.toV3"), "b.toV3");
}
