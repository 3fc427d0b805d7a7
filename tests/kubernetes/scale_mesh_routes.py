"""Measures many HTTPRoutes on Services: the delay of a weight change, memory and CPU time.

scale-mesh-routes.sh passes the API server's address and the number of routes.
"""

import ctypes
import functools
import http.client
import statistics
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from api import in_parallel, merge, request, until
from measuring import (
    Json,
    first_process,
    get,
    memory,
    percentiles,
    report_memory,
    run_in_namespace,
)

ROUTE_COUNT = int(sys.argv[2])
NAMESPACE = "lictor-scale-routes"
CALLER, OUTSIDER, BACKEND = "routes-caller", "routes-outsider", "routes-backend"
VERSIONS = ("stable", "canary")
SAMPLES, POLL_SECONDS, CHANGE_PAUSE_SECONDS = 100, 0.005, 0.1
ROUNDS, REQUESTS = 21, 10_000
# A filter puts the backend's name into this response header.
HEADER = "x-backend"
CLONE_NEWNET = 0x40000000
CORE = f"/api/v1/namespaces/{NAMESPACE}"
ROUTES = f"/apis/gateway.networking.k8s.io/v1/namespaces/{NAMESPACE}/httproutes"


def create_pod(name: str) -> None:
    image = get("/api/v1/namespaces/lictor/pods/lictor-server-0")["spec"]["containers"][0]["image"]
    container = {"name": "app", "image": image, "command": ["/lictor", "demo", "app"]}
    spec = {
        "serviceAccountName": name,
        "nodeName": get("/api/v1/nodes")["items"][0]["metadata"]["name"],
        "terminationGracePeriodSeconds": 1,
        "containers": [{**container, "ports": [{"containerPort": 8080}]}],
    }
    annotations = {"lictor.dev/connect-inject": "true", "lictor.dev/transparent-proxy": "true"}
    metadata = {"name": name, "labels": {"app": name}, "annotations": annotations}
    request("POST", f"{CORE}/serviceaccounts", {"metadata": {"name": name}})
    request("POST", f"{CORE}/pods", {"metadata": metadata, "spec": spec})


def find_sidecar(pod: str) -> Path:
    def ready() -> Json | None:
        status = get(f"{CORE}/pods/{pod}")["status"]
        containers = status.get("initContainerStatuses", []) + status.get("containerStatuses", [])
        return next((one for one in containers if one["name"] == "lictor-sidecar" and one["ready"]), None)

    return first_process(until(f"the sidecar of {pod} is ready", 120, ready, pause=0.5))


def create_entry(kind: str, resource: str, spec: Json) -> None:
    version = "consul.hashicorp.com/v1alpha1"
    entry = {"apiVersion": version, "kind": kind, "metadata": {"name": BACKEND}, "spec": spec}
    request("POST", f"/apis/{version}/namespaces/{NAMESPACE}/{resource}", entry)


def create_service(name: str, selector: Json | None) -> str:
    spec = {"selector": selector, "ports": [{"port": 80, "targetPort": 8080}]}
    request("POST", f"{CORE}/services", {"metadata": {"name": name}, "spec": spec})
    return str(get(f"{CORE}/services/{name}")["spec"]["clusterIP"])


def weighted_rules(version: str) -> list[Json]:
    def backend(name: str) -> Json:
        edit = {"type": "ResponseHeaderModifier", "responseHeaderModifier": {"set": [{"name": HEADER, "value": name}]}}
        return {"name": name, "port": 80, "weight": int(name == version), "filters": [edit]}

    return [{"backendRefs": [backend(name) for name in VERSIONS]}]


def create_routed_service(name: str, rules: list[Json]) -> str:
    """Creates a Service without pods and its route. Returns the Service's address."""
    address = create_service(name, None)
    spec = {"parentRefs": [{"group": "", "kind": "Service", "name": name}], "rules": rules}
    kind = {"apiVersion": "gateway.networking.k8s.io/v1", "kind": "HTTPRoute"}
    request("POST", ROUTES, {**kind, "metadata": {"name": name}, "spec": spec})
    return address


class Caller:
    """Sends requests from a pod's network namespace."""

    def __init__(self, sidecar: Path) -> None:
        self.sidecar = sidecar
        self.thread = ThreadPoolExecutor(1, initializer=self.enter)

    def enter(self) -> None:
        with (self.sidecar / "ns/net").open() as namespace:
            if ctypes.CDLL(None).setns(namespace.fileno(), CLONE_NEWNET):
                sys.exit("failed to enter the caller's network namespace; run as root")

    def connect(self, address: str) -> http.client.HTTPConnection:
        connection = http.client.HTTPConnection(address, timeout=5)
        connection.auto_open = 0
        self.thread.submit(connection.connect).result()
        return connection

    def is_routed(self, address: str) -> bool:
        connection = self.connect(address)
        try:
            return bool(call(connection))
        except (OSError, http.client.HTTPException):
            return False
        finally:
            connection.close()

    def cpu_seconds(self) -> float:
        return sum(int(task.read_text().split()[0]) for task in self.sidecar.glob("task/*/schedstat")) / 1e9

    def cpu_per_request(self, address: str) -> float:
        command = ["h2load", "--h1", "-c", "4", "-n", str(REQUESTS), f"http://{address}/"]
        before = self.cpu_seconds()
        report = self.thread.submit(subprocess.check_output, command, text=True).result()
        if f" {REQUESTS} 2xx" not in report:
            sys.exit(f"requests to {address} failed: {report}")
        return (self.cpu_seconds() - before) / REQUESTS


def call(connection: http.client.HTTPConnection) -> str | None:
    """Returns the backend that has handled a request."""
    connection.request("GET", "/")
    response = connection.getresponse()
    response.read()
    if response.status != 200:
        raise http.client.HTTPException(f"status {response.status}")
    return response.getheader(HEADER)


def create_routes(caller: Caller) -> list[str]:
    """Returns the Services' addresses once all routes serve requests and have a status."""
    addresses = [""] * ROUTE_COUNT

    def create(number: int) -> None:
        addresses[number] = create_routed_service(f"route-{number}", weighted_rules(VERSIONS[0]))

    in_parallel(create, range(ROUTE_COUNT), workers=4)
    for address in addresses:
        until(f"{address} follows its route", 120, functools.partial(caller.is_routed, address), pause=0.1)
    until("every route has a status", 120, lambda: all("status" in one for one in get(ROUTES)["items"]), pause=1)
    return addresses


def change_weights(caller: Caller, addresses: list[str]) -> None:
    writes, delays, versions = [], [], [0] * ROUTE_COUNT
    for sample in range(SAMPLES):
        number = sample * ROUTE_COUNT // SAMPLES
        versions[number] ^= 1
        version, connection = VERSIONS[versions[number]], caller.connect(addresses[number])
        start = time.monotonic()
        merge(f"{ROUTES}/route-{number}", {"spec": {"rules": weighted_rules(version)}})
        writes.append(time.monotonic() - start)
        wait_for_backend(connection, version)
        delays.append(time.monotonic() - start)
        connection.close()
        time.sleep(CHANGE_PAUSE_SECONDS)
    print(f"API write to changed backend, {SAMPLES} samples: {percentiles(delays)}")
    print(f"API write alone: {percentiles(writes)}")


def wait_for_backend(connection: http.client.HTTPConnection, version: str) -> None:
    until(f"{version} responds", 30, lambda: call(connection) == version, pause=POLL_SECONDS)


def compare_cpu(caller: Caller, routed: str, plain: str) -> None:
    ratios = []
    for number in range(ROUNDS):
        order = (routed, plain) if number % 2 else (plain, routed)
        seconds = {address: caller.cpu_per_request(address) for address in order}
        ratios.append(seconds[routed] / seconds[plain])
    spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
    print(f"CPU time per request, with a route to without: {statistics.median(ratios):.2f} ({spread})")


def measure() -> None:
    create_entry("ServiceDefaults", "servicedefaults", {"protocol": "http"})
    sources = [{"name": CALLER, "action": "allow"}]
    create_entry("ServiceIntentions", "serviceintentions", {"destination": {"name": BACKEND}, "sources": sources})
    plain, *_ = (create_service(name, {"app": BACKEND}) for name in (BACKEND, *VERSIONS))
    routed = create_routed_service("routed", [{"backendRefs": [{"name": VERSIONS[0], "port": 80}]}])
    for pod in (CALLER, OUTSIDER, BACKEND):
        create_pod(pod)
    sidecars = {pod: find_sidecar(pod) for pod in (CALLER, OUTSIDER, BACKEND)}
    before = {pod: memory(sidecars[pod]) for pod in (CALLER, OUTSIDER)}
    caller = Caller(sidecars[CALLER])
    change_weights(caller, create_routes(caller))
    for pod, usage in before.items():
        print(f"{pod} before the routes: {usage}\n{pod} with the routes: {memory(sidecars[pod])}")
    report_memory("lictor", "app.kubernetes.io/component=operator")
    compare_cpu(caller, routed, plain)


if __name__ == "__main__":
    run_in_namespace(NAMESPACE, measure)
