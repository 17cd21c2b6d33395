"""The cases. Each takes a server's path, and returns its answers to some questions."""
import os
import shutil
import signal
import socket
import struct
import subprocess
import time

from host import A, FAILURE, KB, MB, PTR, SRV, Disk, Member, dns_name, peer_certificate
from host import start_name_server, within

CASES = {}
HERE = bytes([127, 0, 0, 1])
REVERSE = "1.0.0.127.in-addr.arpa"
# The WAL is elsewhere, so that only the database runs out of space.
ON_DISK = ["--data-dir=disk/data", "--wal-dir=wal"]
KEYS = 250


def case(function):
    CASES[function.__name__.replace("_", "-")] = function
    return function


def filled(server, *flags):
    """A member with `KEYS` keys in 3 MB."""
    member = Member(server, 1, *flags)
    assert member.serves()
    for number in range(1, KEYS):
        assert member.put(f"key-{number}", os.urandom(12 * KB))
    # A hash of the database waits for its commit.
    assert within(10, lambda: member.call("maintenance/hash"))
    time.sleep(1)
    return member


def tool(server, *arguments):
    return subprocess.run([f"{server}utl", *arguments], capture_output=True).returncode == 0


@case
def defragmentation(server):
    disk = Disk()
    member = filled(server, *ON_DISK)
    sizes = range(2 * MB, 8 * MB, 256 * KB)
    online = disk.least_space(sizes, lambda: member.call("maintenance/defragment") is not None)
    member.stop()
    offline = disk.least_space(sizes, lambda: tool(server, "defrag", "--data-dir=disk/data"))
    member = Member(server, 1, *ON_DISK)
    return {
        "KB that it needs online": online[0],
        "KB that it needs offline": offline[0],
        "a failure gives its space back": online[1] and offline[1],
        "all keys remain": member.serves() and member.count() == KEYS,
    }


@case
def restore(server):
    filled(server).stop()
    disk = Disk()

    def attempt():
        backup = ["n1.etcd/member/snap/db", "--skip-hash-check"]
        return tool(server, "snapshot", "restore", *backup, "--data-dir=disk/scratch")

    # A copy of a member's file includes the hole at its end.
    needed, is_clean = disk.least_space([MB, 40 * MB, *range(80 * MB, 160 * MB, 4 * MB)], attempt)
    return {"KB that it needs": needed, "a failure gives its space back": is_clean}


@case
def first_start(server):
    disk = Disk()
    before = disk.free()
    assert Member(server, 1, *ON_DISK).serves()
    return {"MB that the database takes": (before - disk.free()) // MB}


@case
def received_snapshot(server):
    leader = filled(server, "--snapshot-count=10", "--snapshot-catchup-entries=1")
    size = int(leader.call("maintenance/status")["dbSize"])
    assert leader.call("cluster/member/add", peerURLs=["http://127.0.0.1:2382"], isLearner=True)
    Disk().leave(size + MB)
    members = "--initial-cluster=n1=http://127.0.0.1:2381,n2=http://127.0.0.1:2382"
    learner = Member(server, 2, *ON_DISK, members, "--initial-cluster-state=existing")
    has_all = within(60, lambda: learner.count() == KEYS)
    assert leader.put("later", os.urandom(100 * KB))
    time.sleep(2)
    with open("n2.log") as log:
        is_installed = has_all and "applied snapshot" in log.read()
    has_later = within(10, lambda: learner.count() == KEYS + 1)
    return {"1 MB more than its size is enough": is_installed and has_later}


def peers_connect(server, names, host="127.0.0.1", more=(), seconds=120):
    """Whether two members form a cluster if their certificates have these names."""
    cluster = f"--initial-cluster=n1=https://{host}:2381,n2=https://{host}:2382"
    flags = {number: [cluster, *more, *peer_certificate(number, names)] for number in (1, 2)}
    members = [Member(server, number, *flags[number], peer=f"https://{host}") for number in flags]
    return members[0].serves(seconds)


@case
def silent_reverse_lookups(server):
    start_name_server({("peer.test", A): HERE}, {PTR: None})
    return {"peers connect": peers_connect(server, "DNS:peer.test", "peer.test")}


@case
def silent_name_server(server):
    start_name_server({}, {A: None, PTR: None})
    return {"peers with addresses connect": peers_connect(server, "IP:127.0.0.1,DNS:peer.test")}


@case
def slow_name_server(server):
    start_name_server({("peer.test", A): HERE}, {A: 7, PTR: 7}, "options timeout:10")
    return {"peers connect": peers_connect(server, "DNS:peer.test", "peer.test")}


@case
def wrong_reverse_name(server):
    start_name_server({("peer.test", A): HERE, (REVERSE, PTR): dns_name("other.test")})
    return {"peers connect": peers_connect(server, "DNS:peer.test", "peer.test")}


@case
def wrong_address(server):
    start_name_server({("peer.test", A): bytes([127, 0, 0, 9]), ("other.test", A): HERE})
    # The members listen with a certificate for the name that is dialed, and dial with this one.
    peer_certificate(3, "DNS:peer.test")
    client = ["--peer-client-cert-file=n3.crt", "--peer-client-key-file=n3.key"]
    serves = peers_connect(server, "DNS:other.test", "other.test", client, seconds=15)
    with open("n1.log") as log:
        return {"peers are refused": not serves and "does not match any of DNSNames" in log.read()}


def srv_record(host, number):
    """The data of an SRV record for the peer port of member nN."""
    return struct.pack(">3H", 0, 0, 2380 + number) + dns_name(host)


@case
def partial_srv_records(server):
    plain, secure = (("_etcd-server" + name + "._tcp.db.test", SRV) for name in ("", "-ssl"))
    own, second, stale = (srv_record(f"n{number}.test", number) for number in (1, 2, 3))
    records = {("n1.test", A): HERE, ("n2.test", A): HERE}
    start_name_server(records)

    def start(number, *flags):
        flags = ["--discovery-srv=db.test", *flags]
        return Member(server, number, *flags, peer=f"http://n{number}.test")

    def is_refused(more):
        records.update(more)
        member = start(1, "--data-dir=attempt")
        has_ended = within(15, lambda: member.process.poll() is not None)
        member.stop()
        shutil.rmtree("attempt", ignore_errors=True)
        return has_ended and member.process.returncode == 1

    answers = {
        "no cluster without one host": is_refused({plain: [own, stale]}),
        "no cluster without one service": is_refused({plain: own, secure: FAILURE}),
    }
    # The target "." says that the service is not offered.
    records[secure] = bytes(7)
    first = start(1)
    answers["a cluster with all records"] = first.serves()
    first.stop()
    records[plain] = [own, second, stale]
    first = start(1)
    answers["a member restarts"] = first.serves()
    assert within(30, lambda: first.call("cluster/member/add", peerURLs=["http://n2.test:2382"]))
    answers["a member joins"] = start(2, "--initial-cluster-state=existing").serves()
    return answers


@case
def srv_records_without_a_ca(server):
    records = [srv_record("peer.test", number) for number in (1, 2)]
    start_name_server({("_etcd-server-ssl._tcp.db.test", SRV): records, ("peer.test", A): HERE})
    # This makes the case's CA one of the system's.
    os.environ["SSL_CERT_FILE"] = "ca.crt"

    def connect(names, seconds):
        members = []
        for number in (1, 2):
            own = peer_certificate(number, names)[-2:]
            flags = ["--discovery-srv=db.test", f"--data-dir={seconds}-{number}", *own]
            members.append(Member(server, number, *flags, peer="https://peer.test"))
        serves = members[0].serves(seconds)
        for member in members:
            member.stop()
        return serves

    return {
        "a host's name is not enough": not connect("DNS:peer.test", 15),
        "the domain's name is": connect("DNS:db.test", 60),
    }


@case
def search_list(server):
    record = srv_record("peer.test", 1)
    records = {("_etcd-server._tcp.db.svc.test", SRV): record, ("peer.test", A): HERE}
    start_name_server(records, settings="search other.test svc.test\noptions ndots:5")
    member = Member(server, 1, "--discovery-srv=db", peer="http://peer.test")
    return {"SRV discovery finds a short domain": member.serves()}


@case
def few_descriptors(server):
    member = Member(server, 1, files=200)
    assert member.serves()
    idle = [socket.create_connection(("127.0.0.1", member.port)) for _ in range(300)]
    for connection in idle:
        connection.sendall(b"GET /version HTTP/1.1\r\nHost: member\r\n\r\n")
    time.sleep(3)
    # A defragmentation opens files, and this connection was accepted before the limit.
    idle[0].sendall(b"POST /v3/maintenance/defragment HTTP/1.1\r\nHost: member\r\n")
    idle[0].sendall(b"Content-Length: 2\r\n\r\n{}")
    idle[0].settimeout(30)
    received = b""
    while received.count(b"HTTP/1.1 ") < 2 or not received.endswith(b"}"):
        received += idle[0].recv(4096) or b"HTTP/1.1 closed}"
    for connection in idle:
        connection.close()
    return {
        "files open amid too many clients": received.count(b"HTTP/1.1 200") == 2,
        "it serves when they have left": member.serves(),
    }


@case
def signals(server):
    names = "USR1 USR2 ALRM VTALRM PROF XCPU XFSZ IO PWR PIPE CHLD URG WINCH RTMAX"
    endings = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)
    # A server would inherit a signal that is ignored here, as SIGHUP is under `nohup`.
    for ending in endings:
        signal.signal(ending, signal.SIG_DFL)
    member = Member(server, 1)
    assert member.serves()
    for name in names.split():
        member.process.send_signal(getattr(signal, f"SIG{name}"))
    time.sleep(1)
    answers = {"it survives those that Go ignores": member.serves(10)}
    for ending in endings:
        member.process.send_signal(ending)
        answers[f"{ending.name} ends it"] = member.process.wait(60) == -ending
        member = Member(server, 1)
        assert member.serves()
    return answers
