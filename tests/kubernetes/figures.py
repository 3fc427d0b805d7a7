"""Pods that kubelets run, and what their sidecars add. Called by figures.sh with the address of the API server."""

import datetime
import http.client
import json
import os
import re
import signal
import subprocess
import sys
import time
from collections import Counter
from statistics import median

from api import SERVER, in_parallel, request, until

SPACE, ADMISSIONS, STARTS = "lictor-figures", 1000, 10
PODS = f"/api/v1/namespaces/{SPACE}/pods"
OPERATORS = "/api/v1/namespaces/lictor/pods"
TOOLS = os.environ.get("LICTOR_TOOLS_IMAGE", "localhost/lictor-test-tools:1")
UPSTREAMS = ",".join(f"figures:{5000 + n}" for n in range(10))
TAKEN = r'^lictor_operator_webhook_latency_seconds_bucket{le="(.+)"} (\d+)$'
STARTED = r"^(\S+)Z .*: ready certificate_ms=\d+ configuration_ms=\d+ ready_ms=(\d+)$"


def pod(name, is_transparent=True):
    """Returns a pod with ten upstreams. It runs as its sidecar's user, and sees its processes, to read their memory."""
    return {
        "metadata": {
            "name": name,
            "labels": {"app": "figures"},
            "annotations": {
                "lictor.dev/connect-inject": "true", "lictor.dev/connect-service-upstreams": UPSTREAMS,
                "lictor.dev/transparent-proxy": str(is_transparent).lower(),
            },
        },
        "spec": {
            "serviceAccountName": "figures", "automountServiceAccountToken": False,
            "shareProcessNamespace": True, "terminationGracePeriodSeconds": 1,
            "securityContext": {"runAsNonRoot": True, "runAsUser": 65532, "runAsGroup": 65532},
            "containers": [{
                "name": "app", "image": TOOLS, "imagePullPolicy": "IfNotPresent", "command": ["sleep", "3600"],
                "ports": [{"containerPort": 8080}],
                "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
            }],
        },
    }


# === the webhook ===

def reviews():
    """Returns how many reviews the operators have answered within each time, in seconds."""
    counts, label = Counter(), "app.kubernetes.io%2Fcomponent%3Doperator"
    for operator in json.loads(request("GET", f"{OPERATORS}?labelSelector={label}"))["items"]:
        page = request("GET", f"{OPERATORS}/{operator['metadata']['name']}:8080/proxy/metrics")
        for bound, count in re.findall(TAKEN, page, re.MULTILINE):
            counts[float(bound)] += int(count)
    return counts


def admissions():
    """Returns within how many seconds 99 of 100 reviews were answered."""
    before = reviews()
    in_parallel(lambda n: request("POST", f"{PODS}?dryRun=All", pod(f"dry-{n}")), range(ADMISSIONS), 1)
    counts = reviews() - before
    return min(bound for bound, count in counts.items() if count >= 0.99 * counts[float("inf")])


# === a pod's start ===

def is_ready(pod):
    return any(one["type"] == "Ready" and one["status"] == "True" for one in pod["status"].get("conditions", []))


def has_sidecar(pod):
    return any(one.get("started") for one in pod["status"].get("initContainerStatuses", []))


STEPS = {
    "node": lambda pod: pod["spec"].get("nodeName"),
    "address": lambda pod: pod["status"].get("podIP"),
    "startup probe": has_sidecar,
    "Ready": is_ready,
}


def start(name, is_transparent):
    """Starts a pod; returns the seconds from its creation to each step, and those that it has waited for lictor.

    The sidecar's time is its node's clock: on another machine than this one, both have to agree.
    """
    created, steps = time.time(), {}
    request("POST", PODS, pod(name, is_transparent))
    watch = http.client.HTTPConnection(SERVER, timeout=60)
    watch.request("GET", f"{PODS}?watch=true&fieldSelector=metadata.name%3D{name}")
    for line in watch.getresponse():
        after, now = time.time() - created, json.loads(line)["object"]
        steps.update({step: after for step, is_there in STEPS.items() if step not in steps and is_there(now)})
        if "Ready" in steps:
            break
    watch.close()
    log = request("GET", f"{PODS}/{name}/log?container=lictor-sidecar")
    at, took = re.search(STARTED, log, re.MULTILINE).groups()
    steps["sidecar"] = datetime.datetime.fromisoformat(f"{at}+00:00").timestamp() - created
    # Without an address the pod cannot be registered, and kubelet tells it about a second after the sidecar's start.
    return steps, min(int(took) / 1000, steps["sidecar"] - steps["address"])


# === memory ===

def working_sets(since):
    """Returns the bytes of each sidecar that its kubelet has measured later than `since`.

    That is all memory of the container but file pages that nobody has used lately: what its limit and evictions go by,
    with sockets and page tables. The program's own file counts for the container that has read it first.
    """
    nodes = {one["spec"]["nodeName"] for one in json.loads(request("GET", PODS))["items"]}
    found = [json.loads(request("GET", f"/api/v1/nodes/{node}/proxy/stats/summary")) for node in nodes]
    pods = [one for summary in found for one in summary["pods"] if one["podRef"]["namespace"] == SPACE]
    sidecars = [one["memory"] for pod in pods for one in pod["containers"] if one["name"] == "lictor-sidecar"]
    return [memory["workingSetBytes"] for memory in sidecars if memory["time"] > since]


def proportional_set(name):
    """Returns the bytes of a sidecar's process; what several processes share counts in parts."""
    line = "grep ^Pss: /proc/$(pidof lictor-sidecar)/smaps_rollup"
    command = ["kubectl", "-n", SPACE, "exec", name, "-c", "app", "--", "sh", "-c", line]
    return int(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout.split()[1]) * 1024


def idle_memory():
    time.sleep(10)
    since = datetime.datetime.now(datetime.timezone.utc).strftime("%Y-%m-%dT%H:%M:%SZ")

    def all_of_them():
        found = working_sets(since)
        return found if len(found) == STARTS else None

    sets = until("kubelet knows the sidecars' memory", 40, all_of_them, pause=1)
    return sets, [proportional_set(f"figures-{n}") for n in range(STARTS)]


def measure():
    request("POST", "/api/v1/namespaces", {"metadata": {"name": SPACE}})
    request("POST", f"/api/v1/namespaces/{SPACE}/serviceaccounts", {"metadata": {"name": "figures"}})
    request("POST", f"/api/v1/namespaces/{SPACE}/services", {"metadata": {"name": "figures"}, "spec": {
        "selector": {"app": "figures"}, "ports": [{"port": 80, "targetPort": 8080}]}})
    roots = f"/api/v1/namespaces/{SPACE}/configmaps/lictor-roots"
    until("the namespace has the roots", 30, lambda: "roots.pem" in request("GET", roots, accept=(404,)))

    print("| what | measured | wanted |\n|---|---|---|")
    print(f"| the webhook's own time, {ADMISSIONS} pods | p99 within {1000 * admissions():g} ms | 5 ms |", flush=True)
    direct, transparent = [], []
    for n in range(STARTS):
        # Only the other pod stays, because no application may share the user of a transparent sidecar.
        name = f"transparent-{n}"
        transparent.append(start(name, True))
        request("DELETE", f"{PODS}/{name}")
        until("the pod is gone", 30, lambda: '"NotFound"' in request("GET", f"{PODS}/{name}", accept=(404,)))
        direct.append(start(f"figures-{n}", False)[0]["Ready"])
    starts, waits = zip(*transparent)
    print(f"| a pod's start waits for lictor | median {median(waits):.2f} s, longest {max(waits):.2f} s | 0.3 s |")
    steps = {step: median(one[step] for one in starts) for step in starts[0]}
    steps = ", ".join(f"{step} {after:.1f}" for step, after in sorted(steps.items(), key=lambda step: step[1]))
    longest = max(one["Ready"] for one in starts)
    print(f"| from its creation until it is Ready | median, s: {steps}; longest {longest:.1f} | 5 s |", flush=True)
    print(f"| the same without the transparent proxy | median {median(direct):.1f} s | at most 0.5 s less |", flush=True)
    for name, sizes in zip(("working set", "PSS of its process"), idle_memory()):
        sizes = [size / 2**20 for size in sizes]
        print(f"| idle sidecar with ten upstreams, {name} | median {median(sizes):.1f} MiB, "
              f"largest {max(sizes):.1f} | 10 MiB |")


def clean_up():
    request("DELETE", f"/api/v1/namespaces/{SPACE}", accept=(404, 409))
    spaces = f"/api/v1/namespaces?fieldSelector=metadata.name%3D{SPACE}"
    until("the namespace is gone", 60, lambda: not json.loads(request("GET", spaces))["items"])


signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped"))
try:
    measure()
finally:
    clean_up()
