"""Measures how soon a pod admits the callers of a Service that starts to select it.

scale.sh passes the arguments of scale_routes.py. Only the Service's intention allows the measured call.
"""

import subprocess
import time

import scale
from api import merge, request, until
from measuring import percentiles
from scale import PODS, SPACE
from scale_routes import (
    CORE,
    SERVE,
    create_load,
    create_real_pod,
    create_service,
    in_pod,
    signal_kube_proxy,
    wait_for_pod,
)

SAMPLES = 20
INTENTIONS = f"/apis/consul.hashicorp.com/v1alpha1/namespaces/{SPACE}/serviceintentions"
EVERY_POD = {"lictor.dev/connect-inject-status": "injected"}


def switch_delay(service: str, selector: dict[str, str], address: str) -> float:
    """Returns the seconds from the request that sets a selector until a call to the target's address succeeds."""
    create_service(service, {"app": "none"})
    spec = {"destination": {"name": service}, "sources": [{"name": "scale-few", "action": "allow"}]}
    kind = {"apiVersion": "consul.hashicorp.com/v1alpha1", "kind": "ServiceIntentions"}
    request("POST", INTENTIONS, {**kind, "metadata": {"name": service}, "spec": spec})
    until("the intention is synced", 30, lambda: '"True"' in request("GET", f"{INTENTIONS}/{service}"))
    call = f"timeout 5 wget -qO /dev/null http://{address}:8080 2>/dev/null"
    line = f"while {call}; do sleep 0.05; done; echo denied; until {call}; do sleep 0.01; done; echo allowed"
    with subprocess.Popen(in_pod("scale-few", line), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as calls:
        assert calls.stdout.readline() == "denied\n"
        start = time.monotonic()
        merge(f"{CORE}/services/{service}", {"spec": {"selector": {"app": None, **selector}}})
        assert calls.stdout.readline() == "allowed\n"
        seconds = time.monotonic() - start
    request("DELETE", f"{INTENTIONS}/{service}")
    request("DELETE", f"{CORE}/services/{service}")
    return seconds


def measure() -> None:
    request("POST", "/api/v1/namespaces", {"metadata": {"name": SPACE}})
    roots = f"{CORE}/configmaps/lictor-roots"
    until("the namespace has the roots", 30, lambda: "roots.pem" in request("GET", roots, accept=(404,)))
    create_service("scale-target", {"app": "scale-target"})
    create_real_pod("scale-target", SERVE)
    create_real_pod("scale-few")
    address, _ = (wait_for_pod(name) for name in ("scale-target", "scale-few"))
    signal_kube_proxy("STOP")
    create_load()
    delays = [switch_delay(f"front-{n}", {"app": "scale-target"}, address) for n in range(SAMPLES)]
    print(f"selector for 1 of {PODS} pods until a call succeeds, {SAMPLES} samples: {percentiles(delays)}", flush=True)
    print(f"selector for all {PODS} pods: {switch_delay('front-all', EVERY_POD, address):.2f} s")


if __name__ == "__main__":
    try:
        scale.run(measure)
    finally:
        signal_kube_proxy("CONT")
