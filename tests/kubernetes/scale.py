"""Pods without kubelets, and what the operator makes of them. Called by scale.sh with the addresses of the API server
and of a server's DNS, and the number of pods."""

import datetime
import json
import signal
import socket
import struct
import sys
import threading
import time

from api import in_parallel, merge, request, until

DNS, PODS = sys.argv[2], int(sys.argv[3])
SPACE, PER_NODE, SAMPLES = "lictor-scale", 100, 100
NODES = [f"scale-{n}" for n in range((PODS + PER_NODE - 1) // PER_NODE)]
OPERATOR = "/apis/apps/v1/namespaces/lictor/deployments/lictor-operator"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
INSTANCES = "lictor_operator_catalog_instances"


def now():
    return datetime.datetime.now(datetime.timezone.utc).strftime("%Y-%m-%dT%H:%M:%S.%fZ")


# === what kubelets would do ===

def node(name):
    request("POST", "/api/v1/nodes", {"metadata": {"name": name, "labels": {
        "topology.kubernetes.io/region": "scale", "topology.kubernetes.io/zone": name}}})
    merge(f"/api/v1/nodes/{name}/status", {"status": {"conditions": [{"type": "Ready", "status": "True"}]}})


def heartbeats():
    """Keeps the nodes alive: pods of dead ones are called not ready."""
    while True:
        for name in NODES:
            spec = {"holderIdentity": name, "leaseDurationSeconds": 40, "renewTime": now()}
            lease = {"metadata": {"name": name}, "spec": spec}
            if "AlreadyExists" in request("POST", LEASES, lease, accept=(409,)):
                merge(f"{LEASES}/{name}", {"spec": spec})
        time.sleep(10)


def pod(n, app="scale"):
    request("POST", f"/api/v1/namespaces/{SPACE}/pods", {
        "metadata": {
            "name": f"scale-{n}",
            "labels": {"app": app, "lictor.dev/connect-inject-status": "injected"},
            "annotations": {"lictor.dev/service-tags": "$POD_NAME"},
        },
        "spec": {
            "nodeName": NODES[n // PER_NODE], "serviceAccountName": "scale", "automountServiceAccountToken": False,
            "tolerations": [{"operator": "Exists"}],
            "initContainers": [{"name": "lictor-sidecar", "image": "none", "restartPolicy": "Always"}],
            "containers": [{"name": "app", "image": "none", "ports": [{"containerPort": 8080}]}],
        },
    })
    ready(n, True)


def ready(n, is_ready):
    address, host = f"10.{200 + n // 65536}.{n // 256 % 256}.{n % 256}", "192.0.2.1"
    merge(f"/api/v1/namespaces/{SPACE}/pods/scale-{n}/status", {"status": {
        "phase": "Running", "podIP": address, "podIPs": [{"ip": address}], "hostIP": host, "hostIPs": [{"ip": host}],
        "conditions": [{"type": "Ready", "status": str(is_ready)}],
    }})


# === the operator ===

def operator():
    """Returns the name of the operator's one pod and its metrics; nothing while there is none."""
    label = "app.kubernetes.io%2Fcomponent%3Doperator"
    pods = json.loads(request("GET", f"/api/v1/namespaces/lictor/pods?labelSelector={label}"))["items"]
    statuses = pods[0]["status"].get("containerStatuses", []) if len(pods) == 1 else []
    if not any(one["ready"] for one in statuses):
        return None
    name = pods[0]["metadata"]["name"]
    path = f"/api/v1/namespaces/lictor/pods/{name}:8080/proxy/metrics"
    text = request("GET", path, accept=(404, 500, 502, 503))
    lines = [line.rsplit(" ", 1) for line in text.splitlines() if line.startswith("lictor_operator_")]
    return (pods[0], lines) if lines else None


def metric(lines, name):
    return sum(float(value) for key, value in lines if key.split("{")[0] == name)


def scale(replicas):
    merge(f"{OPERATOR}/scale", {"spec": {"replicas": replicas}})


def stop_operator():
    scale(0)
    label = "app.kubernetes.io%2Fcomponent%3Doperator"
    pods = f"/api/v1/namespaces/lictor/pods?labelSelector={label}"
    until("the operator ends", 60, lambda: not json.loads(request("GET", pods))["items"])


def new_leader():
    """Starts an operator; returns the seconds from its pod's creation until all is registered, and its transactions."""
    stop_operator()
    scale(1)
    start = time.monotonic()

    def has(name, value):
        found = operator()
        return found[1] if found and metric(found[1], name) >= value else None

    until("the operator leads", 90, lambda: has("lictor_operator_leader", 1))
    lines = until("all pods are registered", 300, lambda: has(INSTANCES, 2 * PODS))
    return time.monotonic() - start, int(metric(lines, "lictor_operator_catalog_writes_total"))


def memory():
    """Returns the resident memory of the operator in MiB, as its kubelet sees it."""
    pod = operator()[0]
    stats = json.loads(request("GET", f"/api/v1/nodes/{pod['spec']['nodeName']}/proxy/stats/summary"))
    found = [one for one in stats["pods"] if one["podRef"]["name"] == pod["metadata"]["name"]]
    memory = found[0]["containers"][0]["memory"] if found else {}
    return (memory.get("rssBytes") or memory.get("workingSetBytes", 0)) / 2**20


def answers(n):
    """Returns how many addresses DNS has for a pod."""
    name = f"scale-{n}.scale.service.consul".encode().split(b".")
    question = b"".join(bytes([len(label)]) + label for label in name) + b"\0\0\1\0\1"
    query = struct.pack(">6H", n % 65536, 0x0100, 1, 0, 0, 0) + question
    host, port = DNS.split(":")
    with socket.create_connection((host, int(port)), 5) as connection:
        connection.sendall(struct.pack(">H", len(query)) + query)
        return struct.unpack(">7H", connection.recv(14, socket.MSG_WAITALL))[4]


def leaves_dns(n):
    """Returns the seconds from a pod's change until DNS does not have it."""
    start = time.monotonic()
    ready(n, False)
    until(f"scale-{n} is out of DNS", 30, lambda: answers(n) == 0)
    return time.monotonic() - start


def measure():
    request("POST", "/api/v1/namespaces", {"metadata": {"name": SPACE}})
    request("POST", f"/api/v1/namespaces/{SPACE}/serviceaccounts", {"metadata": {"name": "scale"}})
    request("POST", f"/api/v1/namespaces/{SPACE}/services", {"metadata": {"name": "scale"}, "spec": {
        "selector": {"app": "scale"}, "ports": [{"port": 80, "targetPort": 8080}]}})
    in_parallel(node, NODES)
    threading.Thread(target=heartbeats, daemon=True).start()
    stop_operator()
    in_parallel(pod, range(PODS))
    seconds, transactions = new_leader()
    print(f"{PODS} pods registered: {seconds:.1f} s, {transactions} transactions")
    times = sorted(leaves_dns(n) for n in range(min(SAMPLES, PODS)))
    print(f"not ready to out of DNS: median {times[len(times) // 2]:.2f} s, p99 {times[len(times) * 99 // 100]:.2f} s")
    seconds, transactions = new_leader()
    print(f"the next leader: {seconds:.1f} s, {transactions} transactions")
    print(f"operator: {until('kubelet knows its memory', 60, memory):.0f} MiB")


def clean_up():
    query = "gracePeriodSeconds=0"
    # Of thousands the API server may give up after a minute: what is left goes with the namespace.
    request("DELETE", f"/api/v1/namespaces/{SPACE}/pods?{query}", accept=(404, 500, 504))
    request("DELETE", f"/api/v1/namespaces/{SPACE}", accept=(404,))
    for name in NODES:
        request("DELETE", f"/api/v1/nodes/{name}", accept=(404,))
        request("DELETE", f"{LEASES}/{name}", accept=(404,))
    spaces = f"/api/v1/namespaces?fieldSelector=metadata.name%3D{SPACE}"
    until("the namespace is gone", 300, lambda: not json.loads(request("GET", spaces))["items"])


def run(measurement):
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped"))
    replicas = json.loads(request("GET", OPERATOR))["spec"]["replicas"]
    try:
        measurement()
    finally:
        scale(replicas)
        clean_up()


if __name__ == "__main__":
    run(measure)
