#!/usr/bin/env python3
"""Compares the sandbox with one real member that has a core of its own. Prints Markdown tables.

    tests/benches/accuracy/saturation.py DETSIM ETCD BENCHMARK DIRECTORY [CONFIGURATION...]

BENCHMARK is etcd's own tool, and `fio` must be on the PATH. The member uses the disk of DIRECTORY,
where all figures stay. What is there is not measured again. Use a machine with two cores that does
nothing else. The member gets one core and the client the other, and no relay stands between them.
"""

import csv
import json
import os
import re
import shutil
import statistics
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

if len(sys.argv) < 5:
    sys.exit(__doc__)
DETSIM, ETCD, BENCHMARK, DIRECTORY = (Path(path).resolve() for path in sys.argv[1:5])
RUNS = 3
CLIENT, PEER = "http://127.0.0.1:23791", "http://127.0.0.1:23801"
QUOTA = "quota-backend-bytes=8000000000"
# The bytes of a value and of a key, the number of keys, enough clients to keep the member busy, the
# puts of a real run, and the rates between which detsim looks for the saturation point.
CONFIGURATIONS = {
    "256-bytes": (256, 16, 1000, 1000, 80000, "4000/s..50000/s"),
    "4-KB": (4096, 16, 1000, 500, 40000, "2000/s..25000/s"),
    "100-KB": (102400, 16, 1000, 50, 4000, "200/s..2500/s"),
    # These were chosen after the model was frozen: do not tune on them.
    "1-KB-many-keys": (1024, 256, 1000000, 1000, 60000, "4000/s..40000/s"),
    "16-KB": (16384, 16, 1000, 200, 20000, "1000/s..12000/s"),
    "40-KB-one-key": (40960, 64, 1, 100, 10000, "400/s..6000/s"),
}
# A closed loop of many clients with large keys, each of which makes the database grow.
GROWING = (1024, 1024, 1000000, 1000, 25000)
# The run to which the speed of the processor is fitted.
FITTED = (2048, 16, 1000, 200, 50000)


def output(*command, **options):
    return subprocess.run(command, capture_output=True, text=True, check=False, **options).stdout


def counters(member):
    """The CPU seconds of a member, the bytes that its disk has written, and its syncs."""
    ticks = Path(f"/proc/{member.pid}/stat").read_text().split()[13:15]
    # Unlike the counter of the process, that of the device includes the file system's metadata.
    device = DIRECTORY.stat().st_dev
    sectors = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()
    with urllib.request.urlopen(f"{CLIENT}/metrics") as response:
        metrics = response.read().decode()
    wal, commits = (
        float(re.search(rf"^etcd_disk_{name}_duration_seconds_count (\S+)", metrics, re.M)[1])
        for name in ["wal_fsync", "backend_commit"]
    )
    # A commit syncs its pages, and then its meta page.
    return [sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK"), 512 * int(sectors[6]), wal + 2 * commits]


def real(config, clients, puts):
    size, key_size, keys = config[:3]
    flags = [f"data-dir={DIRECTORY / 'member'}", QUOTA, f"initial-cluster=default={PEER}"]
    flags += [f"{name}-client-urls={CLIENT}" for name in ["listen", "advertise"]]
    flags += [f"{name}-peer-urls={PEER}" for name in ["listen", "initial-advertise"]]
    command = ["taskset", "-c", "0", ETCD, *(f"--{flag}" for flag in flags)]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as member:
        try:
            time.sleep(2)
            os.sync()
            load = f"--endpoints={CLIENT} --clients={clients} put --total={puts} --val-size={size}"
            load += f" --key-size={key_size} --key-space-size={keys}"
            before = counters(member)
            printed = output("taskset", "-c", "1", BENCHMARK, *load.split())
            cpu_s, written, syncs = (new - old for old, new in zip(before, counters(member)))
        finally:
            member.kill()
    shutil.rmtree(DIRECTORY / "member")
    rate = float(re.search(r"Requests/sec:\s+(\S+)", printed)[1])
    busy = 100 * cpu_s * rate / puts
    per_put = {"bytes": written / puts, "syncs": syncs / puts}
    latency = {f"p{n}": 1e3 * float(re.search(rf"\b{n}% in (\S+)", printed)[1]) for n in [50, 99]}
    return {"rate": rate, "busy": busy, "printed": printed, **per_put, **latency}


def simulated(config, load, cpu="100%"):
    """detsim is told what fio has measured, and the round trip of loopback."""
    size, key_size, keys = config[:3]
    options = f"--zones a=1 --cores 1 --rtt local=100us --flag {QUOTA} --disk disk.json --csv csv"
    options += f" --load {load},reads=0%,size={size},key-size={key_size},keys={keys}"
    options += f" --seeds 1..1 --load warm-up=500ms --time 2s --cores {cpu}"
    printed = output(DETSIM, "bench", "--server", f"etcd={ETCD}", *options.split(), cwd=DIRECTORY)
    rows = csv.DictReader((DIRECTORY / "csv").read_text().splitlines())
    figures = {row["figure"]: float(row["value"]) for row in rows}
    rate = figures["put.achieved_per_s"]
    per_put = {name: figures[f"disk.{name}_per_s"] / rate for name in ["bytes", "syncs"]}
    latency = {f"p{n}": figures[f"put.p{n}_ns"] / 1e6 for n in [50, 99]}
    rate = rate if "clients=" in load else figures.get("saturation_per_s", float("nan"))
    return {"rate": rate, "printed": printed, **per_put, **latency}


def kept(name, measure, *arguments):
    path = DIRECTORY / f"{name}.json"
    if not path.exists():
        path.write_text(json.dumps(measure(*arguments)))
    return json.loads(path.read_text())


def cells(runs, predictions, key, digits=0):
    """The real median with its range, and each prediction with its ratio to that."""
    values = sorted(run[key] for run in runs)
    median = statistics.median(values)
    text = f"{median:.{digits}f} ({values[0]:.{digits}f} to {values[-1]:.{digits}f})"
    for prediction in predictions:
        text += f" | {prediction[key]:.{digits}f} | {prediction[key] / median:.2f}"
    return text


def main():
    DIRECTORY.mkdir(parents=True, exist_ok=True)
    if not (DIRECTORY / "disk.json").exists():
        output("bash", "-c", output(DETSIM, "bench", "disk"), cwd=DIRECTORY)
    chosen = {name: CONFIGURATIONS[name] for name in sys.argv[5:] or CONFIGURATIONS}
    (DIRECTORY / "fit.txt").write_text(kept("fit-real", real, FITTED, *FITTED[3:])["printed"])
    fit = kept("fit-simulated", simulated, FITTED, f"clients={FITTED[3]}", "fit.txt")["printed"]
    speed = re.search(r"--cores (\d+%)", fit)[1]
    print(f"| puts of | core | real rate (range) | default | ratio | fitted to {speed} | ratio |")
    print("|---|--:|--:|--:|--:|--:|--:|")
    for name, config in chosen.items():
        runs = [kept(f"{name}-real-{run}", real, config, *config[3:5]) for run in range(RUNS)]
        ramps = [kept(f"{name}-{cpu}", simulated, config, config[5], cpu) for cpu in ["100%", speed]]
        busy = statistics.median(run["busy"] for run in runs)
        print(f"| {name} | {busy:.0f}% busy | {cells(runs, ramps, 'rate')} |", flush=True)
    runs = [kept(f"growing-real-{run}", real, GROWING, *GROWING[3:]) for run in range(RUNS)]
    load = f"clients={GROWING[3]}"
    loops = [kept(f"growing-{cpu}", simulated, GROWING, load, cpu) for cpu in ["100%", speed]]
    print(f"\n| figure | real (range) | default | ratio | fitted to {speed} | ratio |")
    print("|---|--:|--:|--:|--:|--:|")
    for key in ["rate", "p50", "p99", "bytes"]:
        print(f"| {key} | {cells(runs, loops, key)} |")
    print("\n| puts of | clients | for each put | real (range) | sandbox | ratio |")
    print("|---|--:|---|--:|--:|--:|")
    for name, config in list(chosen.items())[:3]:
        for clients, puts in [(1, config[4] // 8), (50, config[4] // 2)]:
            stem = f"{name}-{clients}"
            runs = [kept(f"{stem}-real-{run}", real, config, clients, puts) for run in range(RUNS)]
            loop = kept(f"{stem}-simulated", simulated, config, f"clients={clients}")
            for key, digits in [("bytes", 0), ("syncs", 3)]:
                print(f"| {name} | {clients} | {key} | {cells(runs, [loop], key, digits)} |")


if __name__ == "__main__":
    main()
