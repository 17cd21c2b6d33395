#!/usr/bin/env python3
"""Runs etcd and detcd on an unfriendly host, and fails if detcd does worse.

    tests/host/run.py ETCD DETCD [CASE...]

Each server's offline tool, etcdutl or detcdutl, must be beside it. Each case runs for each server
in user, network, mount and process namespaces of its own, so it needs no root, no packet leaves,
and no process outlives it. A case answers questions. detcd must answer yes, or, where the answer is
an amount of disk space, need no more than etcd.
"""
import json
import os
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor

sys.dont_write_bytecode = True
from cases import CASES  # noqa: E402

UNSHARE = "unshare --map-root-user --net --mount --pid --fork --kill-child --mount-proc".split()


def answers(case, server):
    """Runs a case in new namespaces."""
    with tempfile.TemporaryDirectory() as directory:
        command = [*UNSHARE, sys.executable, os.path.abspath(__file__), "--inside", case, server]
        done = subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=600)
        if done.returncode != 0:
            logs = subprocess.getoutput(f"tail -n 5 {directory}/*.log")
            print(f"{case} with {server}:\n{done.stderr}{logs}", file=sys.stderr)
            return {}
        return json.loads(done.stdout)


def compare(servers, cases):
    """Prints both servers' answers, and returns whether detcd's are all good."""
    is_good = True
    print(f"{'':72}{'etcd':>8}{'detcd':>8}")
    # The cases mostly wait for timeouts.
    with ThreadPoolExecutor(6) as pool:
        runs = [[pool.submit(answers, case, server) for server in servers] for case in cases]
        for case, pair in zip(cases, runs):
            theirs, ours = (run.result() for run in pair)
            if not ours or theirs.keys() != ours.keys():
                print(f"{case}: FAILED, because the case did not finish")
                is_good = False
                continue
            for question, answer in ours.items():
                holds = answer if isinstance(answer, bool) else answer <= theirs[question]
                row = f"{case + ': ' + question:72}{theirs[question]!s:>8}{answer!s:>8}"
                print(row + ("" if holds else "  FAILED"), flush=True)
                is_good &= holds
    return is_good


if sys.argv[1:2] == ["--inside"]:
    os.environ["PATH"] += ":/usr/sbin"
    subprocess.run("ip link set lo up".split(), check=True)
    print(json.dumps(CASES[sys.argv[2]](sys.argv[3])))
elif len(sys.argv) < 3:
    sys.exit(__doc__)
else:
    sys.exit(not compare([os.path.abspath(path) for path in sys.argv[1:3]], sys.argv[3:] or [*CASES]))
