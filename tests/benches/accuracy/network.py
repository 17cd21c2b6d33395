"""Hosts in network namespaces, whose packets a relay delays or drops. It needs root.

Each host has one TUN device, and no route to anything but the other hosts. The relay stands in for
netem, which not every kernel has. TCP itself is the real kernel's.
"""

import contextlib
import ctypes
import fcntl
import heapq
import itertools
import multiprocessing
import os
import select
import socket
import statistics
import struct
import subprocess
import time

CLONE_NEWNET = 0x40000000
TUNSETIFF, TUNSETOFFLOAD = 0x400454CA, 0x400454D0
IFF_TUN, IFF_NO_PI, IFF_VNET_HDR = 0x1, 0x1000, 0x4000
# With segmentation offload, as on a network card, the relay handles up to 64 KB at a time.
TUN_F_CSUM, TUN_F_TSO4 = 0x1, 0x2
# The last byte of the destination address, after the header of virtio.
DESTINATION = 10 + 19

LIBC = ctypes.CDLL(None, use_errno=True)
PROCESSES = multiprocessing.get_context("fork")


def checked(result):
    if result != 0:
        raise OSError(ctypes.get_errno(), "cannot use network namespaces; run this as root")


def own_namespace():
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY)


def address(host):
    return f"10.0.0.{host + 1}"


class Network:
    """Hosts are numbered from 0. `delays[a][b]` is the latency from a to b, in seconds."""

    def __init__(self, delays, congestion_control="cubic"):
        self.delays = delays
        self.home = own_namespace()
        self.namespaces, self.devices = [], []
        self.is_cut = [PROCESSES.RawArray("b", len(delays)) for _ in delays]
        for host in range(len(delays)):
            self._add(host, congestion_control)
        self.relay = PROCESSES.Process(target=self._relay, daemon=True)
        self.relay.start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.relay.kill()
        self.relay.join()
        for descriptor in [*self.devices, *self.namespaces, self.home]:
            os.close(descriptor)

    @contextlib.contextmanager
    def on(self, host):
        """The sockets and processes that this thread makes meanwhile belong to a host."""
        checked(LIBC.setns(self.namespaces[host], CLONE_NEWNET))
        try:
            yield
        finally:
            checked(LIBC.setns(self.home, CLONE_NEWNET))

    def set_cut(self, one, other, is_cut):
        """Begins or ceases to drop the packets between two hosts."""
        self.is_cut[one][other] = self.is_cut[other][one] = is_cut

    def ping(self, one, other):
        """The median round trip in seconds, until the other kernel refuses a connection."""
        times = []
        for _ in range(200):
            with self.on(one), socket.socket() as probe:
                begun = time.monotonic()
                probe.connect_ex((address(other), 1))
                times.append(time.monotonic() - begun)
        return statistics.median(times)

    def _add(self, host, congestion_control):
        checked(LIBC.unshare(CLONE_NEWNET))
        self.namespaces.append(own_namespace())
        with self.on(host):
            device = os.open("/dev/net/tun", os.O_RDWR)
            flags = IFF_TUN | IFF_NO_PI | IFF_VNET_HDR
            fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"tun0", flags))
            fcntl.ioctl(device, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4)
            self.devices.append(device)
            commands = f"""link set lo up
                link set tun0 txqueuelen 10000 up
                address add {address(host)}/32 dev tun0
                route add 10.0.0.0/24 dev tun0 congctl {congestion_control}"""
            subprocess.run(["ip", "-batch", "-"], input=commands, text=True, check=True)

    def _relay(self):
        # A busy server must not lengthen the links.
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
        in_flight, order = [], itertools.count()
        while True:
            wait = max(0, in_flight[0][0] - time.monotonic()) if in_flight else None
            for device in select.select(self.devices, [], [], wait)[0]:
                packet = os.read(device, 1 << 17)
                source, target = self.devices.index(device), packet[DESTINATION] - 1
                is_routed = packet[10] >> 4 == 4 and 0 <= target < len(self.devices)
                if is_routed and not self.is_cut[source][target]:
                    due = time.monotonic() + self.delays[source][target]
                    heapq.heappush(in_flight, (due, next(order), target, packet))
            while in_flight and in_flight[0][0] <= time.monotonic():
                _, _, target, packet = heapq.heappop(in_flight)
                os.write(self.devices[target], packet)
