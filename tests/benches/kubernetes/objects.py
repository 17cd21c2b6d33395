"""The Kubernetes objects of the imitated cluster. All their addresses are in 10.0.0.0/8, which is local in its namespace."""

import hashlib
import uuid
from datetime import UTC, datetime
from typing import Any

type Json = dict[str, Any]

NAMESPACE = "production"
REPLICAS = 10


def now(precision: str = "seconds") -> str:
    return datetime.now(UTC).isoformat(timespec=precision).replace("+00:00", "Z")


def digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


def address(network: int, host: int) -> str:
    return f"10.{network}.{host // 250 % 256}.{host % 250 + 1}"


def image(number: int) -> str:
    return f"localhost/platform/services/backend-{number % 30:02}"


def node_name(number: int) -> str:
    return f"worker-{number:04}.zone-{number % 3}.localhost"


def node(number: int) -> Json:
    name = node_name(number)
    resources = {"cpu": "16", "memory": "65842116Ki", "ephemeral-storage": "203070420Ki", "pods": "110"}
    resources |= {"hugepages-1Gi": "0", "hugepages-2Mi": "0"}
    conditions = [
        ("MemoryPressure", "False", "KubeletHasSufficientMemory", "kubelet has sufficient memory available"),
        ("DiskPressure", "False", "KubeletHasNoDiskPressure", "kubelet has no disk pressure"),
        ("PIDPressure", "False", "KubeletHasSufficientPID", "kubelet has sufficient PID available"),
        ("Ready", "True", "KubeletReady", "kubelet is posting ready status"),
    ]
    times = {"lastHeartbeatTime": now(), "lastTransitionTime": now()}
    return {
        "metadata": {
            "name": name,
            "labels": {
                "beta.kubernetes.io/arch": "amd64",
                "beta.kubernetes.io/os": "linux",
                "kubernetes.io/arch": "amd64",
                "kubernetes.io/os": "linux",
                "kubernetes.io/hostname": name,
                "node.kubernetes.io/instance-type": "standard-16",
                "topology.kubernetes.io/region": "region-1",
                "topology.kubernetes.io/zone": f"zone-{number % 3}",
                "pool": "general-purpose",
            },
            "annotations": {"volumes.kubernetes.io/controller-managed-attach-detach": "true"},
        },
        "status": {
            "capacity": resources,
            "allocatable": resources | {"cpu": "15890m", "memory": "62841156Ki"},
            "conditions": [dict(zip(("type", "status", "reason", "message"), row, strict=True)) | times for row in conditions],
            "addresses": [{"type": "InternalIP", "address": address(1, number)}, {"type": "Hostname", "address": name}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}},
            "nodeInfo": {
                "machineID": uuid.uuid4().hex,
                "systemUUID": str(uuid.uuid4()),
                "bootID": str(uuid.uuid4()),
                "kernelVersion": "6.8.0-85-generic",
                "osImage": "Ubuntu 24.04.3 LTS",
                "containerRuntimeVersion": "containerd://2.1.4",
                "kubeletVersion": "v1.34.3",
                "operatingSystem": "linux",
                "architecture": "amd64",
            },
            "images": [
                {"names": [f"{image(each)}@sha256:{digest(image(each))}", f"{image(each)}:v1.24.3"], "sizeBytes": 90_000_000 + each}
                for each in range(30)
            ],
            "runtimeHandlers": [{"name": each, "features": {"recursiveReadOnlyMounts": True, "userNamespaces": True}} for each in ("", "runc")],
            "features": {"supplementalGroupsPolicy": True},
        },
    }


def lease(registered: Json) -> Json:
    name, uid = registered["metadata"]["name"], registered["metadata"]["uid"]
    return {
        "metadata": {"name": name, "ownerReferences": [{"apiVersion": "v1", "kind": "Node", "name": name, "uid": uid}]},
        "spec": {"holderIdentity": name, "leaseDurationSeconds": 40, "renewTime": now("microseconds")},
    }


def application(number: int) -> str:
    return f"backend-{number:04}"


def deployment(number: int, replicas: int) -> Json:
    """The API server's admission adds the service account's volume to each pod."""
    name = application(number)
    labels = {"app": name, "app.kubernetes.io/name": name, "app.kubernetes.io/version": "v1.24.3", "team": "platform"}
    settings = {
        "LOG_LEVEL": "info",
        "LOG_FORMAT": "json",
        "DATABASE_URL": "postgres://localhost:5432/production",
        "OTEL_EXPORTER_OTLP_ENDPOINT": "http://localhost:4317",
        "OTEL_SERVICE_NAME": name,
        "GOMEMLIMIT": "450MiB",
    }
    fields = {"POD_NAME": "metadata.name", "POD_NAMESPACE": "metadata.namespace"}
    container = {
        "name": "server",
        "image": f"{image(number)}:v1.24.3",
        "args": ["--port=8080", "--metrics-port=9090"],
        "ports": [{"name": "http", "containerPort": 8080}, {"name": "metrics", "containerPort": 9090}],
        "env": [{"name": key, "value": value} for key, value in settings.items()]
        + [{"name": key, "valueFrom": {"fieldRef": {"fieldPath": path}}} for key, path in fields.items()],
        "resources": {"requests": {"cpu": "100m", "memory": "256Mi"}, "limits": {"cpu": "1", "memory": "512Mi"}},
        "livenessProbe": {"httpGet": {"path": "/healthz", "port": "http"}, "initialDelaySeconds": 10},
        "readinessProbe": {"httpGet": {"path": "/readyz", "port": "http"}},
        "securityContext": {"allowPrivilegeEscalation": False, "runAsNonRoot": True, "capabilities": {"drop": ["ALL"]}},
    }
    metadata = {"labels": labels, "annotations": {"prometheus.io/scrape": "true", "prometheus.io/port": "9090"}}
    return {
        "metadata": {"name": name, "labels": labels},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": {"app": name}},
            "template": {"metadata": metadata, "spec": {"containers": [container]}},
        },
    }


def service(number: int) -> Json:
    name = application(number)
    return {"metadata": {"name": name}, "spec": {"selector": {"app": name}, "ports": [{"name": "http", "port": 80, "targetPort": "http"}]}}


def pod_status(pod: Json, stage: str, host: str, ip: str) -> Json:
    """The patch for a pod that is now creating, running, ready or terminated."""
    spec, generation = pod["spec"]["containers"][0], pod["metadata"]["generation"]
    up = stage in ("running", "ready")
    unready = {"reason": "ContainersNotReady", "message": "containers with unready status: [server]"}
    holds = {"PodReadyToStartContainers": up, "Initialized": True, "Ready": stage == "ready", "ContainersReady": stage == "ready"}
    conditions = []
    for kind, true in (holds | {"PodScheduled": True}).items():
        condition: Json = {"type": kind, "status": str(true), "observedGeneration": generation, "reason": None, "message": None}
        if not any(old["type"] == kind and old["status"] == str(true) for old in pod["status"].get("conditions", [])):
            condition["lastTransitionTime"] = now()
        if stage == "terminated" and kind in ("Initialized", "Ready", "ContainersReady"):
            condition["reason"] = "PodCompleted"
        elif not true and kind in ("Ready", "ContainersReady"):
            condition |= unready
        conditions.append(condition)
    started = pod["status"].get("startTime", now())
    mounts = [mount | {"recursiveReadOnly": "Disabled"} for mount in spec["volumeMounts"]]
    container = {"name": "server", "image": spec["image"], "imageID": "", "restartCount": 0, "volumeMounts": mounts}
    container |= {"ready": stage == "ready", "started": up, "state": {"waiting": {"reason": "ContainerCreating"}}}
    status = {"phase": "Pending", "observedGeneration": generation, "conditions": conditions, "containerStatuses": [container]}
    status |= {"hostIP": host, "hostIPs": [{"ip": host}], "startTime": started}
    if stage != "creating":
        identifier = f"containerd://{digest(pod['metadata']['uid'])}"
        repository = spec["image"].partition(":")[0]
        ended = {"exitCode": 0, "reason": "Completed", "startedAt": started, "finishedAt": now(), "containerID": identifier}
        status |= {"phase": "Running" if up else "Succeeded", "podIP": ip, "podIPs": [{"ip": ip}]}
        container |= {
            "state": {"running": {"startedAt": started}} if up else {"terminated": ended},
            "containerID": identifier,
            "imageID": f"{repository}@sha256:{digest(repository)}",
            "resources": spec["resources"],
            "allocatedResources": spec["resources"]["requests"],
            "user": {"linux": {"uid": 65532, "gid": 65532, "supplementalGroups": [65532]}},
        }
    return {"metadata": {"uid": pod["metadata"]["uid"]}, "status": status}


def event(pod: Json, reason: str, nanoseconds: int) -> Json:
    messages = {
        "Pulled": f'Container image "{pod["spec"]["containers"][0]["image"]}" already present on machine',
        "Created": "Created container: server",
        "Started": "Started container server",
        "Killing": "Stopping container server",
    }
    host = pod["spec"]["nodeName"]
    involved = {key: pod["metadata"][key] for key in ("namespace", "name", "uid", "resourceVersion")}
    return {
        "metadata": {"name": f"{involved['name']}.{nanoseconds:x}"},
        "involvedObject": involved | {"kind": "Pod", "apiVersion": "v1", "fieldPath": "spec.containers{server}"},
        "reason": reason,
        "message": messages[reason],
        "source": {"component": "kubelet", "host": host},
        "firstTimestamp": now(),
        "lastTimestamp": now(),
        "count": 1,
        "type": "Normal",
        "reportingComponent": "kubelet",
        "reportingInstance": host,
    }


def token_request(pod: Json) -> Json:
    bound = {"apiVersion": "v1", "kind": "Pod", "name": pod["metadata"]["name"], "uid": pod["metadata"]["uid"]}
    return {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {"expirationSeconds": 3607, "boundObjectRef": bound}}
