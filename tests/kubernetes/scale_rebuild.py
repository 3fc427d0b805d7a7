"""Measures a rebuild: the time from restoring a snapshot without pods until `doctor` reports no rebuild.

scale.sh passes the arguments of scale_routes.py. Each Service has a ServiceIntentions resource.
"""

import json
import subprocess
import time

import scale
import scale_routes
from api import in_parallel, request, until
from scale import PODS, SPACE
from scale_routes import SERVICES

SNAPSHOT = "/data/scale.snap"
INTENTIONS = f"/apis/consul.hashicorp.com/v1alpha1/namespaces/{SPACE}/serviceintentions"
ROUNDS = 3


def lictor(*arguments, check=True):
    command = ["kubectl", "-n", "lictor", "exec", "lictor-server-0", "--", "/lictor", *arguments]
    return subprocess.run(command, check=check, capture_output=True, text=True).stdout


def create_intention(n):
    spec = {"destination": {"name": f"scale-{n}"}, "sources": [{"name": "scale-0", "action": "deny"}]}
    kind = {"apiVersion": "consul.hashicorp.com/v1alpha1", "kind": "ServiceIntentions"}
    request("POST", INTENTIONS, {**kind, "metadata": {"name": f"scale-{n}"}, "spec": spec})


def are_synced():
    return all("status" in it for it in json.loads(request("GET", INTENTIONS))["items"])


def is_complete():
    report = lictor("doctor", check=False)
    return " leader " in report and " rebuild " not in report


def measure():
    lictor("snapshot", "save", SNAPSHOT)
    request("POST", "/api/v1/namespaces", {"metadata": {"name": SPACE}})
    # create_load expects the EndpointSlice of one more Service.
    scale_routes.create_service("unused", {"app": "unused"})
    scale_routes.create_load()
    in_parallel(create_intention, range(SERVICES))
    until("all intentions are synced", 120, are_synced, pause=1)
    for _ in range(ROUNDS):
        start = time.monotonic()
        lictor("snapshot", "restore", SNAPSHOT)
        until("the rebuild ends", 120, is_complete, pause=0.5)
        seconds = time.monotonic() - start
        assert lictor("config", "list", "-kind", "service-intentions").count("scale-") == SERVICES
        print(f"{PODS} pods and {SERVICES} Services rebuilt: {seconds:.1f} s", flush=True)


if __name__ == "__main__":
    scale.run(measure)
