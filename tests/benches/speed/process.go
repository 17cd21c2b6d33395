package main

// This file starts processes and measures them.

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// command prepares a process that ends with this one.
func (t trial) command(program string, arguments ...string) *exec.Cmd {
	command := exec.Command(program, arguments...)
	command.Dir = t.work
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return command
}

// cpuTime is the CPU time of all threads of a running process.
func cpuTime(pid int) time.Duration {
	// This is how clock_getcpuclockid makes the clock's ID.
	const scheduledTime = 2
	var now unix.Timespec
	check(unix.ClockGettime(int32(^pid<<3|scheduledTime), &now))
	return time.Duration(now.Nano())
}

// anonymousBytes is the resident memory that no file backs, or 0 if the process has ended.
func anonymousBytes(pid int) int64 {
	var size, resident, shared int64
	statm, _ := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid))
	_, _ = fmt.Sscan(string(statm), &size, &resident, &shared)
	return (resident - shared) * int64(os.Getpagesize())
}

// peakDuring is the most anonymous memory that one of the processes has while action runs.
func peakDuring(pids []int, action func()) (peak int64) {
	done := make(chan struct{})
	go func() {
		action()
		close(done)
	}()
	for pause := time.Millisecond; ; pause = min(2*pause, 16*time.Millisecond) {
		for _, pid := range pids {
			peak = max(peak, anonymousBytes(pid))
		}
		select {
		case <-done:
			return peak
		case <-time.After(pause):
		}
	}
}

// finish runs a command, which must exit with this code unless it is stopped at the limit. Its CPU
// time includes that of its children.
func finish(command *exec.Cmd, code int, limit time.Duration) (measured cost, printed string) {
	var output bytes.Buffer
	command.Stdout, command.Stderr = &output, &output
	check(command.Start())
	timer := time.AfterFunc(limit, func() { _ = command.Process.Signal(syscall.SIGTERM) })
	measured.memory = peakDuring([]int{command.Process.Pid}, func() {
		err := command.Wait()
		if _, hasExited := errors.AsType[*exec.ExitError](err); !hasExited {
			check(err)
		}
	})
	measured.isCut = !timer.Stop()
	state := command.ProcessState
	if !measured.isCut {
		expect(fmt.Sprintf("%v\n%s\nexit code", command.Args, &output), state.ExitCode(), code)
	}
	measured.cpu = state.UserTime() + state.SystemTime()
	// A process that ends before the first sample has had at least a page.
	measured.memory = max(measured.memory, int64(os.Getpagesize()))
	return measured, output.String()
}

// row measures a command that must exit with this code.
func (t trial) row(name string, code int, program string, arguments ...string) {
	measured, _ := finish(t.command(program, arguments...), code, 20*time.Minute)
	t.record(name, measured)
}
