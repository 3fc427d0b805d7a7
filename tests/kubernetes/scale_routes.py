"""Measures Service routes in a large cluster: their delay, and the memory of the operator and of sidecars.

scale.sh passes the arguments of scale.py and the number of Services. Only three pods have real containers.
"""

import contextlib
import json
import math
import os
import subprocess
import sys
import threading
import time
from pathlib import Path

import scale
from api import in_parallel, merge, request, until
from scale import PODS, SPACE

SERVICES = int(sys.argv[4])
SAMPLES = 200
FEW_SERVICES = 10
TOOLS = os.environ.get("LICTOR_TOOLS_IMAGE", "localhost/lictor-test-tools:1")
CORE = f"/api/v1/namespaces/{SPACE}"
SLICES = f"/apis/discovery.k8s.io/v1/namespaces/{SPACE}/endpointslices"
# Only the release's namespace can hold an intention for all services.
INTENTIONS = "/apis/consul.hashicorp.com/v1alpha1/namespaces/lictor/serviceintentions"
TARGET_PORTS = (8080, 8081)
SERVE = "for port in 8080 8081; do mkdir /$port; echo $port > /$port/index.html; httpd -p $port -h /$port; done;"


def create_real_pod(name, command=""):
    """Creates a transparent pod whose container can read the sidecar's memory usage."""
    request("POST", f"{CORE}/serviceaccounts", {"metadata": {"name": name}})
    annotations = {"lictor.dev/connect-inject": "true", "lictor.dev/transparent-proxy": "true"}
    container = {
        "name": "app",
        "image": TOOLS,
        "imagePullPolicy": "IfNotPresent",
        "command": ["sh", "-c", f"{command} exec sleep 3600"],
        "ports": [{"containerPort": port} for port in TARGET_PORTS if command],
    }
    spec = {
        "serviceAccountName": name,
        "shareProcessNamespace": True,
        "terminationGracePeriodSeconds": 1,
        "containers": [container],
    }
    metadata = {"name": name, "labels": {"app": name}, "annotations": annotations}
    request("POST", f"{CORE}/pods", {"metadata": metadata, "spec": spec})


def pod_status(name):
    return json.loads(request("GET", f"{CORE}/pods/{name}"))["status"]


def wait_for_pod(name):
    def address():
        status = pod_status(name)
        is_ready = any(one["type"] == "Ready" and one["status"] == "True" for one in status.get("conditions", []))
        return is_ready and status["podIP"]

    return until(f"{name} is ready", 90, address, pause=0.2)


def create_service(name, selector):
    """Creates a Service and returns its ClusterIP."""
    spec = {"selector": selector, "ports": [{"port": 80, "targetPort": 8080}]}
    service = request("POST", f"{CORE}/services", {"metadata": {"name": name}, "spec": spec})
    return json.loads(service)["spec"]["clusterIP"]


@contextlib.contextmanager
def intentions():
    """Allows `scale-all` to call every service, and `scale-few` to call FEW_SERVICES of them."""
    rules = [("scale-all", "*", ["scale-all"])]
    rules += [(f"scale-{n}", f"scale-{n}", ["scale-few"]) for n in range(FEW_SERVICES)]
    try:
        for name, destination, sources in rules:
            spec = {"destination": {"name": destination}, "sources": [{"name": s, "action": "allow"} for s in sources]}
            kind = {"apiVersion": "consul.hashicorp.com/v1alpha1", "kind": "ServiceIntentions"}
            request("POST", INTENTIONS, {**kind, "metadata": {"name": name, "labels": {"suite": SPACE}}, "spec": spec})
        yield
    finally:
        request("DELETE", f"{INTENTIONS}?labelSelector=suite%3D{SPACE}")


def signal_kube_proxy(name):
    """Sends a signal to kube-proxy on each node of the test cluster. Does nothing on other clusters."""
    if directory := os.environ.get("LICTOR_KUBE_DIR"):
        processes = [(Path(directory) / node / "run/kube-proxy.pid").read_text().strip() for node in (".", "node2")]
        line = f"kill -{name} {' '.join(processes)}"
        subprocess.run([Path(__file__).with_name("cluster"), "exec", "sh", "-c", line], check=True)


def create_load():
    """Creates the Services and the pods without containers, and waits until the operator has registered them."""
    request("POST", f"{CORE}/serviceaccounts", {"metadata": {"name": "scale"}})
    in_parallel(scale.node, scale.NODES)
    threading.Thread(target=scale.heartbeats, daemon=True).start()
    # A running operator would name the pods after their ServiceAccount, because no Service selects them yet.
    scale.stop_operator()
    in_parallel(lambda n: scale.pod(n, f"scale-{n % SERVICES}"), range(PODS))
    # Creating the Services last lets Kubernetes write each EndpointSlice only once.
    in_parallel(lambda n: create_service(f"scale-{n}", {"app": f"scale-{n}"}), range(SERVICES))

    def slice_count():
        return 1 + json.loads(request("GET", f"{SLICES}?limit=1"))["metadata"].get("remainingItemCount", 0)

    until("every Service has an EndpointSlice", 120, lambda: slice_count() > SERVICES, pause=0.5)
    seconds, _ = scale.new_leader()
    print(f"{SERVICES} Services and {PODS} pods registered: {seconds:.1f} s", flush=True)


def in_pod(name, line):
    return ["kubectl", "-n", SPACE, "exec", "-i", name, "-c", "app", "--", "sh", "-c", line]


def route_delays(cluster_ip):
    """Returns the sorted seconds from the request that changes an EndpointSlice until a call uses the change.

    The target refuses plaintext, so a response proves that the caller's sidecar has routed the call.
    """
    call = f"timeout 5 wget -qO- http://{cluster_ip} 2>/dev/null"
    line = f'while read port; do until [ "$({call})" = $port ]; do sleep 0.01; done; echo $port; done'
    delays = []
    with subprocess.Popen(in_pod("scale-all", line), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as calls:
        try:
            for n in range(SAMPLES + 1):
                port = TARGET_PORTS[(n + 1) % 2]
                # Another Service changes at the same time, as in a busy cluster.
                scale.ready(n % PODS, False)
                print(port, file=calls.stdin, flush=True)
                start = time.monotonic()
                merge(f"{SLICES}/probe", {"ports": [{"name": "", "port": port}]})
                watchdog = threading.Timer(60, calls.kill)
                watchdog.start()
                response = calls.stdout.readline().strip()
                watchdog.cancel()
                if response != str(port):
                    sys.exit(f"change {n}: no call reached port {port} within 60 s")
                delays.append(time.monotonic() - start)
        finally:
            calls.kill()
    # The first change also waits for the new operator's initial routes.
    return sorted(delays[1:])


def sidecar_memory(name):
    """Returns the resident memory of a pod's sidecar, and its anonymous part, in MiB."""
    restarts = sum(one["restartCount"] for one in pod_status(name)["initContainerStatuses"])
    if restarts:
        sys.exit(f"the sidecar of {name} has restarted, probably because it ran out of memory")
    line = "for pid in $(pidof lictor-sidecar); do cat /proc/$pid/status; done"
    status = subprocess.run(in_pod(name, line), check=True, input="", capture_output=True, text=True).stdout
    fields = [row.split() for row in status.splitlines()]
    return [max(int(row[1]) for row in fields if row[0] == key) / 1024 for key in ("VmRSS:", "RssAnon:")]


def report(delays):
    p50, p99 = (delays[math.ceil(len(delays) * share) - 1] for share in (0.5, 0.99))
    print(f"EndpointSlice change to sidecar, {len(delays)} samples: p50 {p50:.2f} s, p99 {p99:.2f} s")
    print(f"operator: {until('kubelet knows its memory', 60, scale.memory):.0f} MiB")
    for name, count in (("scale-few", FEW_SERVICES), ("scale-all", "all")):
        resident, anonymous = sidecar_memory(name)
        print(f"sidecar that may call {count} services: {resident:.1f} MiB resident, {anonymous:.1f} MiB anonymous")


def measure():
    request("POST", "/api/v1/namespaces", {"metadata": {"name": SPACE}})
    roots = f"{CORE}/configmaps/lictor-roots"
    until("the namespace has the roots", 30, lambda: "roots.pem" in request("GET", roots, accept=(404,)))
    create_service("scale-target", {"app": "scale-target"})
    create_real_pod("scale-target", SERVE)
    for caller in ("scale-few", "scale-all"):
        create_real_pod(caller)
    target, *_ = [wait_for_pod(name) for name in ("scale-target", "scale-few", "scale-all")]

    # This Service has no selector, so the script controls when its EndpointSlice changes.
    cluster_ip = create_service("scale-probe", None)
    probe = {
        "metadata": {"name": "probe", "labels": {"kubernetes.io/service-name": "scale-probe"}},
        "addressType": "IPv4",
        "ports": [{"name": "", "port": TARGET_PORTS[0]}],
        "endpoints": [{"addresses": [target]}],
    }
    request("POST", SLICES, probe)
    with intentions():
        # kube-proxy would use most of a small machine's CPU for rules that the measurement does not need.
        signal_kube_proxy("STOP")
        create_load()
        report(route_delays(cluster_ip))


if __name__ == "__main__":
    try:
        scale.run(measure)
    finally:
        signal_kube_proxy("CONT")
