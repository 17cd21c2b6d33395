"""The parts of an unfriendly host: members, a small disk, a name server and certificates."""
import base64
import http.client
import json
import os
import socket
import struct
import subprocess
import threading
import time

KB = 1024
MB = 1024 * KB


def shell(command):
    subprocess.run(command, shell=True, check=True, stdout=subprocess.DEVNULL)


def within(seconds, holds):
    """Whether a condition comes to hold in this time."""
    end = time.monotonic() + seconds
    while not holds():
        if time.monotonic() > end:
            return False
        time.sleep(0.2)
    return True


def encoded(content):
    return base64.b64encode(content).decode()


class Member:
    """The process of member nN, which has the address 127.0.0.1 and the ports 237N and 238N."""

    def __init__(self, server, number, *flags, peer="http://127.0.0.1", files=None):
        self.port = 2370 + number
        client = f"http://127.0.0.1:{self.port}"
        scheme = peer.partition(":")[0]
        command = [
            *(["prlimit", f"--nofile={files}"] if files else []),
            server,
            f"--name=n{number}",
            f"--listen-client-urls={client}",
            f"--advertise-client-urls={client}",
            f"--listen-peer-urls={scheme}://127.0.0.1:238{number}",
            f"--initial-advertise-peer-urls={peer}:238{number}",
            *flags,
        ]
        with open(f"n{number}.log", "a") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)

    def call(self, path, seconds=30, **request):
        """The response of the JSON gateway, or None if the call fails."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=seconds)
        try:
            connection.request("POST", f"/v3/{path}", json.dumps(request))
            response = connection.getresponse()
            return json.load(response) if response.status == 200 else None
        except (OSError, http.client.HTTPException):
            return None
        finally:
            connection.close()

    def put(self, key, value=b"", seconds=30):
        return self.call("kv/put", seconds, key=encoded(key.encode()), value=encoded(value))

    def count(self):
        """How many keys this member itself has."""
        everything = {"key": "AA==", "range_end": "AA==", "count_only": True, "serializable": True}
        return int((self.call("kv/range", 3, **everything) or {}).get("count", 0))

    def serves(self, seconds=60):
        return within(seconds, lambda: self.put("probe", seconds=3))

    def stop(self):
        self.process.terminate()
        self.process.wait()


class Disk:
    """A file system of 200 MB in the directory `disk`."""

    def __init__(self):
        shell("mkdir disk && mount -t tmpfs -o size=200m tmpfs disk")

    def free(self):
        status = os.statvfs("disk")
        return status.f_bavail * status.f_frsize

    def leave(self, free):
        """Removes the directory `scratch`, and fills the disk except for so many bytes."""
        shell("rm -rf disk/filler disk/scratch")
        shell(f"fallocate -l {self.free() - free} disk/filler")

    def least_space(self, sizes, attempt):
        """The first amount of free space with which an attempt succeeds, in KB, and whether the
        attempts before it gave back all that they took."""
        is_clean = True
        for size in sizes:
            self.leave(size)
            if attempt():
                assert size != sizes[0], "the first attempt should fail"
                return size // KB, is_clean
            # The member may commit a few pages meanwhile.
            is_clean &= self.free() >= size - 64 * KB
        raise AssertionError(f"{sizes[-1]} free bytes are not enough")


A, PTR, SRV = 1, 12, 33
FAILURE = "the name server answers SERVFAIL"


def dns_name(text):
    return b"".join(bytes([len(label)]) + label.encode() for label in text.split(".")) + b"\0"


def start_name_server(records, delays=(), settings=""):
    """Becomes the host's only name server. `records` has the data for each name and type: one
    record, a list of them, or FAILURE. It may be changed later. The answers for a type take as long
    as `delays` says; None drops its queries."""
    resolver = f"nameserver 127.0.0.53\n{settings}\n"
    files = {"resolv.conf": resolver, "hosts": "", "nsswitch.conf": "hosts: files dns\n"}
    for name, content in files.items():
        with open(name, "w") as file:
            file.write(content)
        shell(f"mount --bind {name} /etc/{name}")
    listener = socket.socket(type=socket.SOCK_DGRAM)
    listener.bind(("127.0.0.53", 53))

    def serve():
        while True:
            query, client = listener.recvfrom(4096)
            name = query[12 : query.index(0, 12) + 1]
            question = query[12 : 12 + len(name) + 4]
            kind = int.from_bytes(question[-4:-2], "big")
            known = {(dns_name(name), kind): data for (name, kind), data in [*records.items()]}
            found = known.get((name, kind), [])
            flags = 0x8580 if any(other == name for other, _ in known) else 0x8583
            if found is FAILURE:
                flags, found = 0x8582, []
            found = found if isinstance(found, list) else [found]
            answer = query[:2] + struct.pack(">5H", flags, 1, len(found), 0, 0) + question
            for data in found:
                answer += struct.pack(">3HIH", 0xC00C, kind, 1, 0, len(data)) + data
            delay = delays[kind] if kind in delays else 0
            if delay is not None:
                timer = threading.Timer(delay, listener.sendto, (answer, client))
                timer.daemon = True
                timer.start()

    threading.Thread(target=serve, daemon=True).start()


def peer_certificate(number, names):
    """Issues a certificate with these subject alternative names, and returns the flags for it."""
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    if not os.path.exists("ca.crt"):
        shell(f"{new} -keyout ca.key -out ca.crt -subj /CN=ca")
    own = f"n{number}"
    shell(
        f"{new} -keyout {own}.key -out {own}.crt -subj /CN={own} -CA ca.crt -CAkey ca.key "
        f"-addext subjectAltName={names} -addext basicConstraints=CA:FALSE"
    )
    trust = ["--peer-client-cert-auth", "--peer-trusted-ca-file=ca.crt"]
    return [*trust, f"--peer-cert-file={own}.crt", f"--peer-key-file={own}.key"]
