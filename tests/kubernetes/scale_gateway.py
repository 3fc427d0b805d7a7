"""Measures a Gateway with many HTTPRoutes: the delay of a change, failed requests and memory.

scale-gateway.sh passes the API server's address, the mode and the number of routes. The program runs in the namespaces
of the test cluster's first node, where it can reach a ClusterIP and see the pods' processes.
"""

import collections
import contextlib
import http.client
import itertools
import sys
import threading
import time
from collections.abc import Iterator

from api import in_parallel, merge, request, until
from measuring import Json, get, percentiles, report_memory, run_in_namespace

MODE, ROUTE_COUNT = sys.argv[2], int(sys.argv[3])
NAMESPACE = "lictor-scale-gateway"
GATEWAY, BACKEND = "scale-edge", "scale-backend"
SAMPLES = 100
POLL_SECONDS = 0.005
STEADY_PAUSE_SECONDS = 0.02
CHANGE_PAUSE_SECONDS = 0.1
# Each route sets this response header to NUMBER/REVISION.
HEADER = "x-route"
API_VERSION = "gateway.networking.k8s.io/v1"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
GATEWAYS = f"/apis/{API_VERSION}/namespaces/{NAMESPACE}/gateways"
ROUTES = f"/apis/{API_VERSION}/namespaces/{NAMESPACE}/httproutes"
INTENTIONS = f"/apis/consul.hashicorp.com/v1alpha1/namespaces/{NAMESPACE}/serviceintentions"


def host_and_path(route: int) -> tuple[str, str]:
    return (f"route-{route}.example.test", "/") if MODE == "hosts" else ("shop.example.test", f"/route-{route}")


def route_spec(route: int, revision: int) -> Json:
    host, path = host_and_path(route)
    header = {"name": HEADER, "value": f"{route}/{revision}"}
    rule = {
        "matches": [{"path": {"type": "PathPrefix", "value": path}}],
        "filters": [{"type": "ResponseHeaderModifier", "responseHeaderModifier": {"set": [header]}}],
        "backendRefs": [{"name": BACKEND, "port": 80}],
    }
    return {"parentRefs": [{"name": GATEWAY}], "hostnames": [host], "rules": [rule]}


class Client:
    """Sends requests to the Gateway over one kept-alive connection."""

    def __init__(self, address: str) -> None:
        self.connection = http.client.HTTPConnection(address, timeout=5)

    def revision(self, route: int) -> int | str:
        """Returns the revision of the route that has handled a request, or a description of the failure."""
        host, path = host_and_path(route)
        try:
            self.connection.request("GET", path, headers={"Host": host})
            response = self.connection.getresponse()
            response.read()
        except (OSError, http.client.HTTPException) as error:
            self.connection.close()
            return type(error).__name__
        if response.status != 200:
            return f"status {response.status}"
        number, _, revision = response.getheader(HEADER, "").partition("/")
        return int(revision) if number == str(route) else "wrong route"

    def wait_for(self, route: int, revision: int, seconds: float, pause: float) -> None:
        deadline = time.monotonic() + seconds
        while (found := self.revision(route)) != revision:
            if time.monotonic() > deadline:
                sys.exit(f"route {route} is not at revision {revision} after {seconds} s; the last result is {found}")
            time.sleep(pause)


@contextlib.contextmanager
def steady_requests(address: str) -> Iterator[collections.Counter[str]]:
    """Sends requests to all routes in turn, and counts them by result."""
    results: collections.Counter[str] = collections.Counter()
    stop = threading.Event()

    def send() -> None:
        client = Client(address)
        for route in itertools.cycle(range(ROUTE_COUNT)):
            result = client.revision(route)
            results[result if isinstance(result, str) else "ok"] += 1
            if stop.wait(STEADY_PAUSE_SECONDS):
                return

    thread = threading.Thread(target=send)
    thread.start()
    try:
        yield results
    finally:
        stop.set()
        thread.join()


def create_backend() -> None:
    """Creates a mesh pod that serves the path of every route, and allows the gateway to call it."""
    request("POST", f"{CORE}/serviceaccounts", {"metadata": {"name": BACKEND}})
    service = {"selector": {"app": BACKEND}, "ports": [{"port": 80, "targetPort": 8080}]}
    request("POST", f"{CORE}/services", {"metadata": {"name": BACKEND}, "spec": service})
    write_files = f"cd /tmp; echo ok > index.html; for n in $(seq 0 {ROUTE_COUNT}); do echo ok > route-$n; done"
    container = {
        "name": "app",
        "image": "localhost/lictor-test-tools:1",
        "imagePullPolicy": "Never",
        "command": ["sh", "-ec", f"{write_files}; exec httpd -f -p 8080"],
        "resources": {"requests": {"cpu": "100m"}},
    }
    metadata = {"name": BACKEND, "labels": {"app": BACKEND}, "annotations": {"lictor.dev/connect-inject": "true"}}
    pod = {"serviceAccountName": BACKEND, "terminationGracePeriodSeconds": 1, "containers": [container]}
    request("POST", f"{CORE}/pods", {"metadata": metadata, "spec": pod})
    kind = {"apiVersion": "consul.hashicorp.com/v1alpha1", "kind": "ServiceIntentions"}
    intention = {"destination": {"name": BACKEND}, "sources": [{"name": GATEWAY, "action": "allow"}]}
    request("POST", INTENTIONS, {**kind, "metadata": {"name": BACKEND}, "spec": intention})


def create_gateway() -> str:
    """Creates the Gateway and returns its address."""
    spec = {"gatewayClassName": "lictor", "listeners": [{"name": "http", "protocol": "HTTP", "port": 80}]}
    kind = {"apiVersion": API_VERSION, "kind": "Gateway"}
    request("POST", GATEWAYS, {**kind, "metadata": {"name": GATEWAY}, "spec": spec})

    def addresses() -> list[Json] | None:
        found: list[Json] | None = get(f"{GATEWAYS}/{GATEWAY}").get("status", {}).get("addresses")
        return found

    return str(until("the Gateway has an address", 90, addresses, pause=0.2)[0]["value"])


def create_route(route: int) -> None:
    kind = {"apiVersion": API_VERSION, "kind": "HTTPRoute"}
    request("POST", ROUTES, {**kind, "metadata": {"name": f"route-{route}"}, "spec": route_spec(route, 0)})


def create_routes(address: str) -> None:
    """Creates the routes, and waits until all of them serve requests and have a status."""
    client = Client(address)
    # The pods' start must not count as the routes' time.
    create_route(0)
    client.wait_for(0, 0, seconds=120, pause=0.2)
    start = time.monotonic()
    in_parallel(create_route, range(1, ROUTE_COUNT), workers=4)
    written = time.monotonic() - start
    for route in range(ROUTE_COUNT):
        client.wait_for(route, 0, seconds=120, pause=0.1)
    until("every route has a status", 120, lambda: all("status" in one for one in get(ROUTES)["items"]), pause=1)
    ready = time.monotonic() - start
    print(f"{ROUTE_COUNT} routes ({MODE}): written in {written:.1f} s, checked and with a status after {ready:.1f} s")


def change_routes(address: str) -> tuple[list[float], list[float]]:
    """Returns the seconds from the start of each API write until its response, and until the Gateway uses it."""
    client = Client(address)
    writes, delays = [], []
    for sample in range(SAMPLES):
        route, revision = sample * ROUTE_COUNT // SAMPLES, sample + 1
        start = time.monotonic()
        merge(f"{ROUTES}/route-{route}", {"spec": route_spec(route, revision)})
        writes.append(time.monotonic() - start)
        client.wait_for(route, revision, seconds=30, pause=POLL_SECONDS)
        delays.append(time.monotonic() - start)
        time.sleep(CHANGE_PAUSE_SECONDS)
    return writes, delays


def measure() -> None:
    create_backend()
    address = create_gateway()
    create_routes(address)
    with steady_requests(address) as results:
        writes, delays = change_routes(address)
    print(f"API write to changed response, {len(delays)} samples: {percentiles(delays)}")
    print(f"API write alone: {percentiles(writes)}")
    failures = {result: count for result, count in results.items() if result != "ok"}
    print(f"steady client: {sum(failures.values())} of {results.total()} requests failed")
    report_memory("lictor", "app.kubernetes.io/component=operator")
    report_memory(NAMESPACE, f"gateway.networking.k8s.io/gateway-name={GATEWAY}")
    if failures:
        sys.exit(f"failed requests: {failures}")


if __name__ == "__main__":
    run_in_namespace(NAMESPACE, measure)
