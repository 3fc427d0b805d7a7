"""Shared parts of the measurements that run in the namespaces of the test cluster's first node."""

import contextlib
import json
import math
import signal
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

from api import in_parallel, request, until

Json = dict[str, Any]


def get(path: str) -> Json:
    result: Json = json.loads(request("GET", path))
    return result


def percentiles(seconds: list[float]) -> str:
    p50, p99 = (1000 * sorted(seconds)[math.ceil(len(seconds) * share) - 1] for share in (0.5, 0.99))
    return f"p50 {p50:.0f} ms, p99 {p99:.0f} ms"


def first_process(container: Json) -> Path:
    """Returns the directory in /proc for a container's status."""
    container_id = container["containerID"].partition("://")[2]
    for process in sorted(Path("/proc").glob("[0-9]*"), key=lambda path: int(path.name)):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if container_id in (process / "cgroup").read_text():
                return process
    sys.exit(f"container {container_id} has no process")


def memory(process: Path) -> str:
    """The kubelet's statistics lag and have no peak."""
    fields = dict(line.split(":", 1) for line in (process / "status").read_text().splitlines())
    resident, anonymous, peak = (int(fields[key].split()[0]) / 1024 for key in ("VmRSS", "RssAnon", "VmHWM"))
    return f"{resident:.1f} MiB resident, {anonymous:.1f} MiB anonymous, peak {peak:.1f} MiB resident"


def report_memory(namespace: str, label: str) -> None:
    pods = get(f"/api/v1/namespaces/{namespace}/pods?labelSelector={label}")["items"]
    if not pods:
        sys.exit(f"no pod in {namespace} has the label {label}")
    for pod in pods:
        container = pod["status"]["containerStatuses"][0]
        print(f"{pod['metadata']['name']}: {memory(first_process(container))}, {container['restartCount']} restarts")


def run_in_namespace(namespace: str, measure: Callable[[], None]) -> None:
    """Creates a Kubernetes namespace for a measurement, and deletes it afterwards."""
    path = f"/api/v1/namespaces/{namespace}"

    def delete(_: None) -> None:
        request("DELETE", path)
        query = f"/api/v1/namespaces?fieldSelector=metadata.name={namespace}"
        until("the namespace is gone", 300, lambda: not get(query)["items"], pause=0.5)

    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped"))
    request("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
    try:
        roots = f"{path}/configmaps/lictor-roots"
        until("the namespace has the roots", 30, lambda: "roots.pem" in request("GET", roots, accept=(404,)))
        measure()
    finally:
        sys.stdout.flush()
        # A signal may have interrupted a request, so the cleanup needs the connection of another thread.
        in_parallel(delete, [None])
