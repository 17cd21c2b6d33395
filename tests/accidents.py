#!/usr/bin/env python3
"""Breaks clusters of real etcd processes, and recovers them with `detsim rehearse --data`.

    tests/accidents.py DETSIM OLD_ETCD NEW_ETCD [CASE...]

Each case checks the diagnosis, carries out the printed steps word by word, and counts the keys that
the cluster has afterwards. It runs in network and mount namespaces, as `advice.py` does.
"""

import hashlib
import json
import os
import re
import shutil
import sys
import time
from base64 import b64decode
from pathlib import Path

from advice import (
    DETSIM,
    NEW_ETCD,
    OLD_ETCD,
    WORK,
    Cluster,
    authority,
    call,
    encoded,
    main,
    run,
    units,
    until,
)

SECRET = "a value that no report may show"
TOOLS = Path(OLD_ETCD).parent


def write(cluster, name, prefix, count):
    for number in range(count):
        body = {"key": encoded(f"{prefix}{number}"), "value": encoded(SECRET)}
        until("a write succeeds", lambda body=body: call(cluster.url(name), "kv/put", body))
    # The other members apply the last write, and commit their databases.
    time.sleep(0.5)


def data(cluster, name):
    return Path(cluster.flag(name, "data-dir"))


def etcdctl(cluster, name, *words):
    return run(TOOLS / "etcdctl", "--endpoints", cluster.url(name), *words, check=True).stdout


def contents(paths):
    files = (file for path in paths for file in [path, *path.rglob("*")] if file.is_file())
    return {file: hashlib.sha256(file.read_bytes()).digest() for file in files}


def diagnose(cluster, inputs, *options):
    """Returns the exit code and the report. The inputs must stay unchanged and private."""
    before = contents(inputs.values())
    named = ",".join(f"{name}={path}" for name, path in inputs.items())
    words = [DETSIM, "rehearse", *cluster.files.values(), "--server", f"etcd={OLD_ETCD}"]
    done = run(*words, "--root", "/", "--data", named, "--json", *options)
    assert done.stdout, done.stderr
    assert contents(inputs.values()) == before, "detsim has changed its input"
    written = [file.read_bytes() for file in Path("detsim-out").rglob("*") if file.is_file()]
    for output in [done.stdout.encode(), done.stderr.encode(), *written]:
        assert SECRET.encode() not in output and encoded(SECRET).encode() not in output
    return done.returncode, json.loads(done.stdout)["data"]


def follow(cluster, step, backup):
    """Carries out one step as an operator would. The test stands in for systemd."""
    if step["text"].startswith("Copy "):
        source, member, target = re.match(r"Copy `(.*?)`(?: from (\w+))? to `(.*?)`", step["text"]).groups()
        assert member or source == str(backup)
        shutil.copy(source, target)
        return
    if step["text"].startswith("Check this first"):
        return
    hosts, what = re.fullmatch(r"On (\w+(?:(?:, | and )\w+)*?), (?!e\d)(.*)\.", step["text"]).groups()
    environment = os.environ | {"PATH": f"{TOOLS}:{os.environ['PATH']}"}
    for name in re.split(", | and ", hosts):
        if what.startswith("set "):
            settings = re.findall(r"`--([\w-]+)=(.*?)`", what)
            cluster.overrides.setdefault(name, {}).update(settings)
        elif what.startswith("remove force-new-cluster from"):
            del cluster.overrides[name]["force-new-cluster"]
        else:
            assert step["commands"], f"not understood: {what}"
        for command in step["commands"]:
            runs = name in cluster.processes and cluster.processes[name].poll() is None
            if command == "systemctl stop etcd.service":
                if runs:
                    cluster.stop(name)
            elif command == "systemctl start --no-block etcd.service":
                if not runs:
                    cluster.start(name)
            elif command != "systemctl daemon-reload":
                done = run("sh", "-c", command, env=environment, timeout=90)
                assert done.returncode == 0, f"{command}: {done.stderr}"


def bring_back(cluster, report, backup=None):
    """Carries out the optional steps, each in one shell. Returns the keys and values afterwards."""
    if backup:
        shutil.copy(backup, "/var/tmp/etcd-recovery.db")
    environment = os.environ | {"PATH": f"{TOOLS}:{os.environ['PATH']}"}
    for step in report["salvage"]:
        run("sh", "-c", "\n".join(step["commands"]), env=environment, timeout=90, check=True)
    found = call(cluster.url("e1"), "kv/range", {"key": encoded("/"), "range_end": encoded("0")})
    return {b64decode(it["key"]).decode(): b64decode(it.get("value", "")) for it in found.get("kvs", [])}


def recover(cluster, expected, inputs=None, backup=None, says=()):
    """Checks the report, follows its procedure, and compares the result with what it promised."""
    cluster.kill(*cluster.processes)
    if inputs is None:
        inputs = {name: data(cluster, name) for name in cluster.files if data(cluster, name).exists()}
    code, report = diagnose(cluster, inputs, *(["--backup", backup] if backup else []))
    best = report["recoveries"][0]
    seen = {
        "code": code,
        "sides": sorted(side["members"] for side in report["sides"]),
        "best": best["title"],
        "lost": dict(best["lost"]["prefixes"]),
        "kept": best["kept"],
    }
    assert seen.items() >= expected.items() and best["trial"] == "works", json.dumps(report, indent=1)
    said = " ".join(report["contradictions"])
    assert all(part in said for part in says), said
    run("mount", "-t", "tmpfs", "none", "/var/tmp", check=True)
    for step in report["procedure"]:
        follow(cluster, step, backup)
    clusters = set()
    for name in cluster.files:
        cluster.restart(name)
        found = call(cluster.url(name), "kv/range", {"key": encoded("/"), "range_end": encoded("0")})
        assert len(found["kvs"]) == best["kept"], f"{name} has {len(found['kvs'])} keys"
        clusters.add(found["header"]["cluster_id"])
        until("a write succeeds", lambda name=name: cluster.put(name))
    members = call(cluster.url("e1"), "cluster/member/list", {})["members"]
    assert len(clusters) == 1
    assert sorted((it["name"], it.get("isLearner")) for it in members) == [(it, None) for it in cluster.files]
    return report


def in_cluster(case):
    """Runs a case on three members that have 20 keys."""

    def wrapped():
        with Cluster(units("old", state="new")) as cluster:
            write(cluster, "e1", "/shared/", 20)
            case(cluster)

    return wrapped


def restore(cluster, name, snapshot, token):
    cluster.wipe(name)
    flags = ["name", "data-dir", "initial-cluster", "initial-advertise-peer-urls"]
    options = [f"--{flag}={cluster.flag(name, flag)}" for flag in flags]
    run(TOOLS / "etcdutl", "snapshot", "restore", snapshot, f"--initial-cluster-token={token}", *options, check=True)


def sound(cluster):
    cluster.kill(*cluster.processes)
    code, report = diagnose(cluster, {name: data(cluster, name) for name in cluster.files})
    assert (code, report["condition"], report["procedure"]) == (0, "sound", []), report
    for name, member in zip(cluster.files, report["members"], strict=True):
        cluster.start(name)
        assert (member["revision"], member["keys"]) == (21, 20), member
    cluster.await_health("e1")
    real = call(cluster.url("e1"), "maintenance/hashkv", {})
    stored = report["members"][0]
    assert (stored["hash"], int(stored["cluster_id"], 16)) == (real["hash"], int(real["header"]["cluster_id"]))


def lost_disk(cluster):
    cluster.kill("e2")
    cluster.wipe("e2")
    recover(cluster, {"code": 7, "best": "Keep e1 and e3, and replace e2", "lost": {}, "kept": 20})


def lost_quorum(cluster):
    cluster.kill("e1")
    write(cluster, "e2", "/late/", 5)
    cluster.kill("e2", "e3")
    cluster.wipe("e3")
    cluster.wipe("e1")
    run("tar", "-czf", "e2.tar.gz", "-C", data(cluster, "e2").parent, "e2", check=True)
    expected = {"code": 7, "best": "Force a new cluster from e2", "lost": {}, "kept": 25}
    recover(cluster, expected, {"e2": WORK / "e2.tar.gz"})


def alone(cluster):
    """e3 loses its disk, and founds a cluster by itself."""
    cluster.kill("e3")
    cluster.wipe("e3")
    cluster.start("e3", **{"initial-cluster": f"e3={cluster.flag('e3', 'listen-peer-urls')}"})
    write(cluster, "e3", "/stray/", 4)
    etcdctl(cluster, "e3", "put", "/shared/0", "of the losing side")
    write(cluster, "e1", "/late/", 3)
    expected = {"code": 1, "sides": [["e1", "e2"], ["e3"]], "lost": {"/stray/": 4, "/shared/": 1}, "kept": 23}
    report = recover(cluster, expected, says=["e3 was bootstrapped without e1 and e2"])
    assert dict(report["sides"][0]["own_keys"]["prefixes"]) == {"/shared/": 20, "/late/": 3}
    assert "with only e3 in its list, and with the token of the files" in report["sides"][1]["history"][0]
    keys = bring_back(cluster, report)
    assert (len(keys), set(keys.values())) == (27, {SECRET.encode()}), keys


def same_token(cluster):
    """Two emptied members found a cluster with the old ID, so the one with the data is outvoted."""
    cluster.kill(*cluster.processes)
    for name in ("e1", "e2"):
        cluster.wipe(name)
        cluster.start(name)
    write(cluster, "e1", "/new/", 6)
    expected = {"code": 1, "sides": [["e1", "e2"], ["e3"]], "lost": {"/new/": 6}, "kept": 20}
    says = ["e1 founded a cluster on an empty directory, and the data of e3 is older", "was used twice"]
    report = recover(cluster, expected | {"best": "Force a new cluster from e3"}, says=says)
    assert not any("e3 founded" in sentence for sentence in report["contradictions"])


def one_restored(cluster):
    """One member is restored with the old token, and the others start empty and accept it."""
    etcdctl(cluster, "e1", "snapshot", "save", "saved.db")
    cluster.kill(*cluster.processes)
    restore(cluster, "e2", "saved.db", "etcd-cluster")
    cluster.wipe("e1")
    cluster.wipe("e3")
    for name in ("e1", "e3", "e2"):
        cluster.start(name)
    write(cluster, "e2", "/late/", 3)
    expected = {"code": 1, "best": "Force a new cluster from e2", "lost": {}, "kept": 23}
    report = recover(cluster, expected, says=["are in one Raft group", "the same value for 3 keys"])
    assert not any("no quorum" in sentence for sentence in report["contradictions"])


def wrong_url():
    with Cluster(units("old", size=1)) as cluster:
        write(cluster, "e1", "/shared/", 20)
        etcdctl(cluster, "e1", "member", "add", "e2", "--peer-urls=http://10.20.0.2:2379")
        cluster.files["e2"] = units("new", size=2)["e2"]
        cluster.start("e2")
        cluster.processes["e2"].wait()
        says = ["`member add` was given http://10.20.0.2:2379", "e2 has no data"]
        recover(cluster, {"code": 7, "best": "Force a new cluster from e1", "kept": 20}, says=says)


def forced(cluster):
    """A member is forced into a cluster of its own, which keeps the cluster ID."""
    cluster.stop("e1")
    write(cluster, "e2", "/late/", 7)
    cluster.kill("e2", "e3")
    cluster.start("e1", **{"force-new-cluster": "true"})
    write(cluster, "e1", "/stray/", 2)
    etcdctl(cluster, "e1", "del", "/shared/3")
    time.sleep(0.5)
    expected = {"code": 1, "sides": [["e1"], ["e2", "e3"]], "lost": {"/stray/": 2}, "kept": 27}
    report = recover(cluster, expected | {"best": "Keep e2 and e3, and replace e1"})
    assert report["recoveries"][0]["revived"]["prefixes"] == [["/shared/", 1]], report
    assert "a start with --force-new-cluster removed e2" in report["sides"][0]["history"][1], report


def partial_restore(cluster):
    etcdctl(cluster, "e1", "snapshot", "save", "saved.db")
    write(cluster, "e1", "/late/", 5)
    cluster.kill("e1")
    restore(cluster, "e1", "saved.db", "other")
    recover(cluster, {"sides": [["e1"], ["e2", "e3"]], "best": "Keep e2 and e3, and replace e1", "lost": {}})


def restored_with_same_token(cluster):
    etcdctl(cluster, "e1", "snapshot", "save", "saved.db")
    write(cluster, "e1", "/late/", 5)
    cluster.kill("e1")
    restore(cluster, "e1", "saved.db", "etcd-cluster")
    expected = {"code": 1, "sides": [["e1"], ["e2", "e3"]], "best": "Keep e2 and e3, and replace e1"}
    report = recover(cluster, expected, says=["the same cluster ID", "was used twice"])
    assert "restored from a snapshot" in report["sides"][0]["history"][0], report


def bootstrapped_again(cluster):
    cluster.kill(*cluster.processes)
    cluster.wipe("e1")
    cluster.start("e1")
    time.sleep(2)
    expected = {"code": 7, "best": "Keep e2 and e3, and replace e1", "kept": 20}
    recover(cluster, expected, says=["e1 has begun on an empty directory", "`new`"])


def rolled_back(cluster):
    cluster.stop("e2")
    shutil.copytree(data(cluster, "e2"), "old-disk")
    cluster.start("e2")
    write(cluster, "e2", "/late/", 30)
    cluster.kill("e2")
    cluster.wipe("e2")
    shutil.move("old-disk", data(cluster, "e2"))
    expected = {"code": 6, "best": "Keep e1 and e3, and replace e2", "lost": {}, "kept": 50}
    recover(cluster, expected, says=["It has itself proposed entry"])


def majority_rolled_back(cluster):
    cluster.kill(*cluster.processes)
    for name in cluster.files:
        shutil.copytree(data(cluster, name), f"old-{name}")
        cluster.start(name)
    write(cluster, "e1", "/late/", 9)
    cluster.kill(*cluster.processes)
    for name in ("e1", "e2"):
        cluster.wipe(name)
        shutil.move(f"old-{name}", data(cluster, name))
        cluster.start(name)
    write(cluster, "e1", "/new/", 4)
    report = recover(cluster, {"code": 1, "lost": {"/new/": 4}, "kept": 29}, says=["a rollback of their disks"])
    assert not any("token" in sentence for sentence in report["contradictions"]), report


def restored_below():
    """A restore goes into a subdirectory, and the member begins again beside it."""
    with Cluster(units("old", size=1, state="new")) as cluster:
        write(cluster, "e1", "/shared/", 20)
        etcdctl(cluster, "e1", "snapshot", "save", "saved.db")
        cluster.kill("e1")
        cluster.wipe("e1")
        run(TOOLS / "etcdutl", "snapshot", "restore", "saved.db", "--data-dir", data(cluster, "e1") / "x", check=True)
        cluster.start("e1")
        write(cluster, "e1", "/new/", 2)
        stray = data(cluster, "e1") / "x/member/snap/db"
        cluster.kill("e1")
        code, report = diagnose(cluster, {"e1": data(cluster, "e1")})
        assert code == 1 and "`x/member`, which etcd does not use. It has 20 keys" in report["contradictions"][0]
        whole = stray.read_bytes()
        stray.write_bytes(bytes(len(whole)))
        code, report = diagnose(cluster, {"e1": data(cluster, "e1")})
        assert code == 1 and "Its database cannot be read" in report["contradictions"][0]
        stray.write_bytes(whole)
        recover(cluster, {"best": "Restore all members from the backup", "kept": 20}, backup=stray)


def newer_release():
    with Cluster(units("old", size=1)) as cluster:
        cluster.kill("e1")
        cluster.binaries["e1"] = NEW_ETCD
        cluster.start("e1")
        write(cluster, "e1", "/shared/", 20)
        until("it is upgraded", lambda: '"storageVersion":"3.7' in etcdctl(cluster, "e1", "endpoint", "status", "-wjson"))
        cluster.stop("e1")
        code, report = diagnose(cluster, {"e1": data(cluster, "e1")})
        assert (code, report["recoveries"]) == (7, []) and "is of etcd 3.7" in report["contradictions"][0], report


def other_address(cluster):
    cluster.kill(*cluster.processes)
    unit = cluster.files["e2"]
    unit.write_text(unit.read_text().replace("listen-peer-urls http://10.20.0.2", "listen-peer-urls http://10.20.0.9"))
    code, report = diagnose(cluster, {name: data(cluster, name) for name in cluster.files})
    assert code != 0 and any("listens only on http://10.20.0.9" in it for it in report["contradictions"]), report


def only_backup(cluster):
    etcdctl(cluster, "e1", "snapshot", "save", "saved.db")
    cluster.kill(*cluster.processes)
    for name in cluster.files:
        cluster.wipe(name)
    data(cluster, "e1").mkdir()
    recover(cluster, {"best": "Restore all members from the backup", "kept": 20}, backup=WORK / "saved.db")


def lost_wal(cluster):
    for name in cluster.files:
        cluster.stop(name)
        shutil.rmtree(data(cluster, name) / "member/wal")
    recover(cluster, {"code": 7, "lost": {}, "kept": 20})


def lost_databases(cluster):
    """Each database is overwritten with zeros. Only the WALs have the late keys."""
    cluster.stop("e1")
    shutil.copy(data(cluster, "e1") / "member/snap/db", "old.db")
    cluster.start("e1")
    write(cluster, "e1", "/late/", 5)
    cluster.kill(*cluster.processes)
    for name in cluster.files:
        (data(cluster, name) / "member/snap/db").write_bytes(bytes(1 << 16))
    report = recover(cluster, {"code": 7, "lost": {}, "kept": 25}, backup=WORK / "old.db")
    assert report["recoveries"][0]["title"] == "Rebuild the databases of e1, e2 and e3 from their WALs"
    restored = next(it for it in report["recoveries"] if "backup" in it["title"])
    assert dict(restored["lost"]["prefixes"]) == {"/late/": 5}, restored


def only_wal():
    with Cluster(units("old", size=1)) as cluster:
        write(cluster, "e1", "/shared/", 20)
        cluster.kill("e1")
        (data(cluster, "e1") / "member/snap/db").write_bytes(bytes(1 << 16))
        recover(cluster, {"best": "Rebuild the database of e1 from its WAL", "lost": {}, "kept": 20})


def overwritten():
    """Two emptied members begin again with the old ID, and their leader replaces the third's data."""
    more = "--snapshot-count 10 --experimental-snapshot-catchup-entries 5"
    with Cluster(units("old", state="new", more=more)) as cluster:
        write(cluster, "e1", "/shared/", 20)
        cluster.kill(*cluster.processes)
        for name in ("e1", "e2"):
            cluster.wipe(name)
            cluster.start(name)
        write(cluster, "e1", "/new/", 60)
        for _ in range(2):
            cluster.kill("e1", "e2")
            cluster.start("e1")
            cluster.start("e2")
            write(cluster, "e1", "/new/", 15)
        cluster.start("e3")
        write(cluster, "e3", "/new/", 1)
        expected = {"code": 1, "sides": [["e1", "e2", "e3"]], "lost": {"/shared/": 20}, "kept": 60}
        recover(cluster, expected, says=["the WAL of e3 has an earlier history"])


def deleted(cluster, is_compacted=False):
    """Keys come back with their exact values, from an earlier revision or from the backup."""
    odd = {"/shared/empty": "", "/shared/-two lines": "a\nb\n"}
    for key, value in odd.items():
        etcdctl(cluster, "e1", "put", key, value)
    lease = etcdctl(cluster, "e1", "lease", "grant", "3600").split()[1]
    etcdctl(cluster, "e1", "put", "/shared/lock", "holder", "--lease", lease)
    etcdctl(cluster, "e1", "snapshot", "save", "saved.db")
    etcdctl(cluster, "e1", "del", "--prefix", "/shared/")
    if is_compacted:
        etcdctl(cluster, "e1", "compact", "--physical", "25")
    time.sleep(0.5)
    cluster.kill(*cluster.processes)
    inputs = {name: data(cluster, name) for name in cluster.files}
    code, report = diagnose(cluster, inputs, "--backup", "saved.db")
    assert code == 0 and "The backup has 23 keys under /shared/" in report["notes"][-1], report
    assert is_compacted or "Revision 25 deleted 23 keys under /shared/" in report["notes"][0], report
    assert ["saved.db" in step["text"] for step in report["salvage"]] == [is_compacted], report
    for name in cluster.files:
        cluster.start(name)
    run("mount", "-t", "tmpfs", "none", "/var/tmp", check=True)
    expected = {f"/shared/{number}": SECRET for number in range(20)} | odd
    assert bring_back(cluster, report, "saved.db") == {key: value.encode() for key, value in expected.items()}


def compacted(cluster):
    deleted(cluster, is_compacted=True)


def stale_member(cluster):
    """A member was added that never started, and one of the three is gone."""
    until("it is added", lambda: call(cluster.url("e1"), "cluster/member/add", {"peerURLs": ["http://10.20.0.5:2380"]}))
    write(cluster, "e1", "/late/", 1)
    cluster.kill("e3")
    cluster.wipe("e3")
    report = recover(cluster, {"code": 7, "lost": {}, "kept": 21})
    assert any("10.20.0.5" in sentence for sentence in report["contradictions"]), report
    assert "`member add` of http://10.20.0.5:2380" in report["sides"][0]["history"][1], report


def moved(cluster):
    """All hosts get other addresses at once."""
    cluster.kill(*cluster.processes)
    cluster.files = units("new", net=30, state="new")
    recover(cluster, {"code": 7, "lost": {}, "kept": 20})


def logs(cluster):
    cluster.kill("e3")
    cluster.wipe("e3")
    cluster.start("e3", **{"initial-cluster": f"e3={cluster.flag('e3', 'listen-peer-urls')}"})
    write(cluster, "e3", "/stray/", 1)
    cluster.kill(*cluster.processes)
    code, report = diagnose(cluster, {name: WORK / f"{name}.log" for name in cluster.files})
    sides = sorted(side["members"] for side in report["sides"])
    assert (code, sides, report["recoveries"]) == (1, [["e1", "e2"], ["e3"]], []), report


def full(is_history=True):
    """The quota is filled by the versions of one key, or by many keys."""
    with Cluster(units("old")) as cluster:
        write(cluster, "e1", "/shared/", 20)
        for number in range(30):
            large = {"key": encoded("/large" if is_history else f"/large/{number}"), "value": encoded("x" * 100_000)}
            assert call(cluster.url("e1"), "kv/put", large)
        cluster.kill(*cluster.processes)
        cluster.files = units("new", more="--quota-backend-bytes 2000000")
        for name in cluster.files:
            cluster.start(name)
        cluster.await_health("e1")
        assert not cluster.put("e1")
        assert "NOSPACE" in etcdctl(cluster, "e1", "alarm", "list")
        time.sleep(0.5)
        best = "Restart all members, and end the alarm" + ("" if is_history else ", with a larger quota")
        recover(cluster, {"code": 7, "best": best, "lost": {}}, says=[f"the quota is 1.9 MiB. The current values take {0.1 if is_history else 2.9} MiB"])


def empty_snapshots():
    with Cluster(units("old", size=1, more="--snapshot-count 5")) as cluster:
        write(cluster, "e1", "/shared/", 20)
        cluster.kill("e1")
        for file in data(cluster, "e1").rglob("*.snap"):
            file.write_bytes(b"")
        _, report = diagnose(cluster, {"e1": data(cluster, "e1")})
        assert "The `.snap` files of e1 are empty or damaged" in report["contradictions"][0], report


def login(cluster):
    """The cluster has authentication enabled, and detsim is not told the password."""
    for words in ("user add root:secret", "user grant-role root root", "auth enable"):
        etcdctl(cluster, "e1", *words.split())
    time.sleep(0.5)
    cluster.kill(*cluster.processes)
    cluster.wipe("e2")
    cluster.wipe("e3")
    _, report = diagnose(cluster, {"e1": data(cluster, "e1")})
    first, *others = report["procedure"]
    assert "ETCDCTL_USER" in first["commands"][0] and report["recoveries"][0]["kept"] == 20, report
    os.environ["ETCDCTL_USER"] = "root:secret"
    for step in others:
        follow(cluster, step, None)
    assert etcdctl(cluster, "e3", "get", "/", "--prefix").count(SECRET) == 20


def with_files(files):
    """Two of three members with these files lose their disks."""
    with Cluster(files) as cluster:
        write(cluster, "e1", "/shared/", 20)
        cluster.kill(*files)
        cluster.wipe("e1")
        cluster.wipe("e3")
        recover(cluster, {"code": 7, "best": "Force a new cluster from e2", "kept": 20})


def edited(change):
    files = units("old")
    for name, unit in files.items():
        unit.write_text(change(name, unit.read_text()))
    return files


def on_one_host(_, text):
    return re.sub(r"10\.20\.0\.(\d):", r"127.0.0.1:\1", text)


def with_wal_directory(name, text):
    return text.replace("--data-dir", f"--wal-dir {WORK}/data/{name}/log --data-dir")


OTHERS = {
    "full": full,
    "full-of-keys": lambda: full(is_history=False),
    "empty-snapshots": empty_snapshots,
    "restored-below": restored_below,
    "newer-release": newer_release,
    "only-wal": only_wal,
    "overwritten": overwritten,
    "wrong-url": wrong_url,
    "one-host": lambda: with_files(edited(on_one_host)),
    "wal-directory": lambda: with_files(edited(with_wal_directory)),
    "https": lambda: with_files(units("old", scheme="https", more=authority("ca"))),
}
ACCIDENTS = [sound, lost_disk, lost_quorum, alone, same_token, forced, partial_restore, rolled_back]
ACCIDENTS += [only_backup, lost_wal, stale_member, moved, logs, login, one_restored]
ACCIDENTS += [lost_databases, deleted, compacted, restored_with_same_token, bootstrapped_again]
ACCIDENTS += [majority_rolled_back, other_address]

if __name__ == "__main__":
    cases = {case.__name__.replace("_", "-"): in_cluster(case) for case in ACCIDENTS}
    sys.exit(main(cases | OTHERS))
