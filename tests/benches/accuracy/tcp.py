#!/usr/bin/env python3
"""Measures the real kernel's TCP, and prints the table that `sim/machine/kernel/tests/linux.rs` reads.

    sudo tests/benches/accuracy/tcp.py > tests/benches/accuracy/tcp.csv

It takes 17 minutes, because Linux retransmits for that long. Arguments select experiments by name.
Times are in milliseconds, and sizes in kilobytes.
"""

import concurrent.futures
import contextlib
import os
import socket
import statistics
import sys
import threading
import time

from network import PROCESSES, Network, address

SERVER = (address(1), 7)


def sleep(milliseconds):
    time.sleep(milliseconds / 1000)


def timed(action):
    begun = time.monotonic()
    action()
    return 1000 * (time.monotonic() - begun)


def until_timeout(action):
    def fails():
        with contextlib.suppress(TimeoutError):
            action()
            sys.exit("the connection has not timed out")

    return timed(fails)


class Pair:
    """A client and a server. Each public method is an experiment."""

    def __init__(self, network):
        self.network = network
        with network.on(1):
            self.listener = socket.create_server(SERVER)
        with network.on(0):
            self.client, self.unconnected = socket.create_connection(SERVER), socket.socket()
        self.server = self.listener.accept()[0]
        self._set(TCP_NODELAY=1)
        # The estimate of the round trip settles.
        for _ in range(20):
            self._exchange(1)

    def _set(self, **options):
        for name, value in options.items():
            self.client.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)

    def _exchange(self, count):
        def serve():
            left, buffer = count, bytearray(1 << 20)
            while left:
                left -= self.server.recv_into(buffer)
            self.server.send(b".")

        threading.Thread(target=serve, daemon=True).start()
        self.client.sendall(bytes(count))
        self.client.recv(1)

    def _cut(self, lasts=None):
        sleep(100)
        self.network.set_cut(0, 1, True)
        if lasts:
            threading.Timer(lasts / 1000, self.network.set_cut, (0, 1, False)).start()

    def transfer(self, size):
        """The time until so much is sent and answered."""
        return timed(lambda: self._exchange(size << 10))

    def after_idle(self, size, pause):
        """The same for a second transfer, after a pause."""
        self.transfer(size)
        sleep(pause)
        return self.transfer(size)

    def after_trickle(self, size, count):
        """The same, after so many exchanges of one byte."""
        self.transfer(size)
        for _ in range(count):
            self._exchange(1)
        return self.transfer(size)

    def unread(self):
        """How much can be written to a server that does not read."""
        self.client.settimeout(2)
        written = 0
        with contextlib.suppress(TimeoutError):
            while True:
                written += self.client.send(bytes(16 << 10))
        return written >> 10

    def retransmission(self, lasts):
        """The time until a byte is answered that was sent at the beginning of a cut."""
        self._cut(lasts)
        return timed(lambda: self._exchange(1))

    def connect(self, lasts):
        """The same for a new connection."""
        self._cut(lasts)
        return timed(lambda: self.unconnected.connect(SERVER))

    def connect_timeout(self, user_timeout):
        """The time until `connect` fails."""
        self.client, _open = self.unconnected, self.client
        self._set(TCP_USER_TIMEOUT=user_timeout)
        self._cut()
        return until_timeout(lambda: self.client.connect(SERVER))

    def send_timeout(self, user_timeout):
        """The time until a connection fails whose data is not acknowledged."""
        self._set(TCP_USER_TIMEOUT=user_timeout)
        self._cut()
        return until_timeout(lambda: self._exchange(1))

    def keepalive(self, idle, interval, count, user_timeout):
        """The time until an idle connection fails."""
        self._set(TCP_KEEPIDLE=idle // 1000, TCP_KEEPINTVL=interval // 1000, TCP_KEEPCNT=count)
        self._set(TCP_USER_TIMEOUT=user_timeout)
        self.client.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        self._cut()
        return until_timeout(lambda: self.client.recv(1))


# Each is a name, a round-trip time and arguments. These need the processor, and so run in turn.
TRANSFERS = [
    *[("transfer", rtt, size) for rtt in (20, 100) for size in (10, 100, 1000, 10_000)],
    ("transfer", 100, 100_000),
    *[("after_idle", 60, 1000, pause) for pause in (100, 700, 3000)],
    *[("after_trickle", 60, 1000, count) for count in (10, 50)],
    ("unread", 20),
]
WAITS = [
    *[("retransmission", 2, lasts) for lasts in (100, 300, 700, 2000, 10_000, 40_000, 250_000)],
    *[("retransmission", 100, lasts) for lasts in (100, 2000, 14_000)],
    *[("connect", 2, lasts) for lasts in (500, 1500, 3500, 8000, 25_000)],
    *[("connect_timeout", 2, timeout) for timeout in (0, 10_000)],
    *[("send_timeout", 2, timeout) for timeout in (0, 2000, 10_000)],
    ("keepalive", 2, 3000, 2000, 3, 0),
    ("keepalive", 2, 15_000, 15_000, 9, 0),
    ("keepalive", 2, 3000, 2000, 1, 10_000),
    ("keepalive", 2, 5000, 2000, 9, 1000),
]
CONTROLS = ["cubic", "bbr"]


def measure(control, name, rtt, *arguments):
    with Network([[rtt / 2000] * 2] * 2, control) as network:
        return getattr(Pair(network), name)(*arguments)


def show(case, figures):
    name, rtt, *arguments = case
    print(name, rtt, " ".join(map(str, arguments)), *map(round, figures), sep=",", flush=True)


def main():
    def selected(cases):
        return [case for case in cases if case[0] in sys.argv or len(sys.argv) == 1]

    def median(control, case):
        return statistics.median(measure(control, *case) for _ in range(3))

    print(f"# Linux {os.uname().release.split('-')[0]}, as measured by tcp.py")
    print("experiment,rtt,arguments", *CONTROLS, sep=",", flush=True)
    with concurrent.futures.ProcessPoolExecutor(2 * len(WAITS), PROCESSES) as pool:
        waits = {
            case: [pool.submit(measure, control, *case) for control in CONTROLS]
            for case in selected(WAITS)
        }
        for case in selected(TRANSFERS):
            show(case, [median(control, case) for control in CONTROLS])
        for case, futures in waits.items():
            show(case, [future.result() for future in futures])


if __name__ == "__main__":
    main()
