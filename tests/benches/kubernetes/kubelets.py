"""Imitates kubelets with default settings, and a user who deletes pods, through the API server."""

import http.client
import itertools
import json
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import objects
from objects import NAMESPACE, Json

API_PORT = 6443
CORE = f"/api/v1/namespaces/{NAMESPACE}"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
LEASE_PERIOD, STATUS_PERIOD = 10, 300


class ApiError(Exception):
    """The API server refused a request."""


class Api:
    """A client with one connection for each thread."""

    def __init__(self, certificate: Path, token: str) -> None:
        self.context = ssl.create_default_context(cafile=certificate)
        self.token = token
        self.local = threading.local()

    def open(self, method: str, path: str, body: Json | None = None, agent: str = "kubelet") -> http.client.HTTPResponse:
        # The API server closes a connection that is idle for 90 seconds.
        if time.monotonic() > getattr(self.local, "fresh_until", 0):
            self.local.connection = http.client.HTTPSConnection("127.0.0.1", API_PORT, context=self.context, timeout=120)
        self.local.fresh_until = 0
        kind = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind, "User-Agent": agent}
        connection: http.client.HTTPSConnection = self.local.connection
        connection.request(method, path, json.dumps(body).encode() if body else None, headers)
        response = connection.getresponse()
        self.local.fresh_until = time.monotonic() + 60
        if response.status >= 300:
            raise ApiError(f"{method} {path}: {response.status} {response.read()[:500]!r}")
        return response

    def call(self, method: str, path: str, body: Json | None = None, agent: str = "kubelet") -> Json:
        answer: Json = json.load(self.open(method, path, body, agent))
        return answer

    def answers(self, path: str) -> bool:
        try:
            self.open("GET", path).read()
        except (OSError, ApiError):
            return False
        return True


@dataclass
class Load:
    """One watch of all pods stands for those of the kubelets, which the API server serves from its cache."""

    api: Api
    nodes: int
    steady: bool = False
    errors: list[Exception] = field(default_factory=list)
    deletions: list[float] = field(default_factory=list)
    ready: dict[str, str] = field(default_factory=dict)
    """The application of each pod that is ready, oldest first."""
    hosts: dict[str, str] = field(default_factory=dict)
    addresses: dict[str, str] = field(default_factory=dict)
    stopped: threading.Event = field(default_factory=threading.Event)
    workers: ThreadPoolExecutor = field(default_factory=lambda: ThreadPoolExecutor(32))

    def start(self) -> None:
        for number in range(self.nodes):
            node = self.api.call("POST", "/api/v1/nodes", objects.node(number))
            self.hosts[objects.node_name(number)] = objects.address(1, number)
            self._spawn(partial(self._renew, self.api.call("POST", LEASES, objects.lease(node)), number / self.nodes))
        self._spawn(self._report)
        self._spawn(self._watch)

    def churn(self, applications: int, per_second: float) -> None:
        """Deletes the oldest pod of each Deployment in turn. Its ReplicaSet creates another."""

        def delete(application: str) -> None:
            name = next(name for name, owner in self.ready.copy().items() if owner == application)
            del self.ready[name]
            self.deletions.append(time.monotonic())
            self.api.call("DELETE", f"{CORE}/pods/{name}", agent="kubectl")

        def run() -> None:
            for turn in self._ticks(1 / per_second):
                self.workers.submit(self._guard, partial(delete, objects.application(turn % applications)))

        self.steady = True
        self._spawn(run)

    def stop(self) -> None:
        self.stopped.set()
        self.workers.shutdown(cancel_futures=True)

    def _guard(self, action: Callable[[], None]) -> None:
        try:
            action()
        except Exception as error:  # noqa: BLE001 - The main thread raises it.
            if not self.stopped.is_set():
                self.errors.append(error)

    def _spawn(self, action: Callable[[], None]) -> None:
        threading.Thread(target=self._guard, args=(action,), daemon=True).start()

    def _ticks(self, period: float, phase: float = 0) -> Iterator[int]:
        start = time.monotonic()
        for tick in itertools.count():
            if self.stopped.wait(start + (tick + phase) * period - time.monotonic()):
                return
            yield tick

    def _renew(self, lease: Json, phase: float) -> None:
        """A kubelet updates the Lease that it wrote last, without reading it."""
        for _ in self._ticks(LEASE_PERIOD, phase):
            lease["spec"]["renewTime"] = objects.now("microseconds")
            lease = self.api.call("PUT", f"{LEASES}/{lease['metadata']['name']}", lease)

    def _report(self) -> None:
        """A kubelet reads its Node from an informer, and patches what changed."""
        for tick in self._ticks(STATUS_PERIOD / self.nodes, 0.5):
            kinds = ("MemoryPressure", "DiskPressure", "PIDPressure", "Ready")
            patch = {"status": {"conditions": [{"type": kind, "lastHeartbeatTime": objects.now()} for kind in kinds]}}
            self.api.call("PATCH", f"/api/v1/nodes/{objects.node_name(tick % self.nodes)}/status", patch)

    def _watch(self) -> None:
        version = "0"
        stopping: set[str] = set()
        while not self.stopped.is_set():
            for line in self.api.open("GET", f"{CORE}/pods?watch=1&timeoutSeconds=90&fieldSelector=spec.nodeName!%3D&resourceVersion={version}"):
                change = json.loads(line)
                if change["type"] == "ERROR":
                    raise ApiError(f"the watch of pods failed: {change['object']}")
                pod = change["object"]
                name, version = pod["metadata"]["name"], pod["metadata"]["resourceVersion"]
                if change["type"] == "ADDED":
                    self.addresses[name] = objects.address(244, len(self.addresses))
                    self.workers.submit(self._guard, partial(self._run if self.steady else self._fill, pod))
                elif "deletionTimestamp" in pod["metadata"] and name not in stopping:
                    stopping.add(name)
                    self.workers.submit(self._guard, partial(self._kill, pod))

    def _status(self, pod: Json, stage: str) -> None:
        """A kubelet's status manager gets the pod before each patch."""
        name = pod["metadata"]["name"]
        if self.steady:
            pod = self.api.call("GET", f"{CORE}/pods/{name}")
        patch = objects.pod_status(pod, stage, self.hosts[pod["spec"]["nodeName"]], self.addresses[name])
        self.api.call("PATCH", f"{CORE}/pods/{name}/status", patch)
        if stage == "ready":
            self.ready[name] = pod["metadata"]["labels"]["app"]

    def _event(self, pod: Json, reason: str) -> None:
        self.api.call("POST", f"{CORE}/events", objects.event(pod, reason, time.time_ns()))

    def _fill(self, pod: Json) -> None:
        """The first pods become ready in one step, which saves most of the time that filling the cluster takes."""
        self._status(pod, "ready")

    def _run(self, pod: Json) -> None:
        self._status(pod, "creating")
        self.api.call("POST", f"{CORE}/serviceaccounts/default/token", objects.token_request(pod))
        time.sleep(1)
        for reason in ("Pulled", "Created", "Started"):
            self._event(pod, reason)
        time.sleep(1)
        self._status(pod, "running")
        time.sleep(2)
        self._status(pod, "ready")

    def _kill(self, pod: Json) -> None:
        self._event(pod, "Killing")
        time.sleep(1)
        self._status(pod, "terminated")
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": pod["metadata"]["uid"]}}
        self.api.call("DELETE", f"{CORE}/pods/{pod['metadata']['name']}", options)
