#!/usr/bin/env python3
"""Registers the mesh of bench-mesh.sh, and prints the plan that mesh-load reads.

usage: mesh_config.py ADDRESS STREAMS explicit|transparent|xds

The mode xds registers the mesh of bench-xds.sh, and prints one plan per kind of proxy.
CONSUL_HTTP_TOKEN is a management token.
"""

import http.client
import ipaddress
import json
import math
import os
import sys
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor

SERVICES = 1000
UPSTREAMS = 10
SERVICES_PER_ROUTER = 10
ROUTES = 100
ROUTE_DESTINATIONS = 20
PLAIN_PROBE, ROUTED_PROBE = "probe-plain", "probe-routed"
PROBE_CALLERS = 1000
PROBE_INSTANCES = 10
# On average, one in this many proxies declares a given upstream.
PROXIES_PER_TYPICAL_CALLER = SERVICES // UPSTREAMS
# An instance takes four operations, and a transaction has at most 128.
INSTANCES_PER_TRANSACTION = 32
WRITERS = 16
REQUEST_TIMEOUT_SECONDS = 30


def service_name(index):
    return f"service-{index % SERVICES}"


def upstreams_by_service(streams):
    """Intentions name services, so all sidecars of a service have the same upstreams."""
    probe_callers = math.ceil(PROBE_CALLERS * SERVICES / streams)
    upstreams = {}
    for index in range(SERVICES):
        names = [PLAIN_PROBE] if index < probe_callers else []
        names += [ROUTED_PROBE] if index >= SERVICES - probe_callers else []
        names += [service_name(index + 1 + offset) for offset in range(UPSTREAMS - len(names))]
        upstreams[service_name(index)] = names
    return upstreams


def router(name, first_destination):
    routes = [
        {
            "Match": {"HTTP": {"PathPrefix": f"/route-{route}/"}},
            "Destination": {"Service": service_name(first_destination + route % ROUTE_DESTINATIONS)},
        }
        for route in range(ROUTES)
    ]
    return {"Kind": "service-router", "Name": name, "Routes": routes}


def config_entries(upstreams):
    # A transparent sidecar also gets the routers that lead to its upstreams. The callers of the last
    # services call this probe anyway.
    yield router(ROUTED_PROBE, SERVICES - ROUTE_DESTINATIONS)
    for index in range(0, SERVICES, SERVICES_PER_ROUTER):
        yield router(service_name(index), index + 1)
    sources = {}
    for caller, names in upstreams.items():
        for name in names:
            sources.setdefault(name, []).append({"Name": caller, "Action": "allow"})
    for name, allowed in sources.items():
        yield {"Kind": "service-intentions", "Name": name, "Sources": allowed}


def node_name(index):
    return f"node-{index}"


def proxy_name(service):
    return f"{service}-sidecar-proxy"


def set_check(index, service, status):
    check = {"Node": node_name(index), "CheckID": "ready", "Name": "ready", "ServiceID": proxy_name(service)}
    return {"Check": {"Verb": "set", "Check": check | {"Status": status}}}


def register_instance(index, service, upstreams, mode):
    """Returns the operations that register a node with an application and its sidecar."""
    node, address = node_name(index), str(ipaddress.ip_address("10.0.0.1") + index)
    proxy = {"DestinationServiceName": service, "DestinationServiceID": service, "LocalServicePort": 8080}
    if mode == "transparent":
        proxy["Mode"] = "transparent"
    else:
        proxy["Upstreams"] = [
            {"DestinationName": name, "LocalBindPort": port} for port, name in enumerate(upstreams, 5000)
        ]
    application = {"ID": service, "Service": service, "Port": 8080}
    name = proxy_name(service)
    sidecar = {"ID": name, "Service": name, "Kind": "connect-proxy", "Port": 21000, "Proxy": proxy}
    return [
        {"Node": {"Verb": "set", "Node": {"Node": node, "Address": address}}},
        {"Service": {"Verb": "set", "Node": node, "Service": application}},
        {"Service": {"Verb": "set", "Node": node, "Service": sidecar}},
        set_check(index, service, "passing"),
    ]


def transactions(instances, upstreams_by_instance, mode):
    for start in range(0, len(instances), INSTANCES_PER_TRANSACTION):
        operations = []
        for index, service in enumerate(instances[start : start + INSTANCES_PER_TRANSACTION], start):
            operations += register_instance(index, service, upstreams_by_instance[index], mode)
        yield operations


def put_all(address, path, bodies):
    local = threading.local()

    def put(body):
        if not hasattr(local, "connection"):
            local.connection = http.client.HTTPConnection(address, timeout=REQUEST_TIMEOUT_SECONDS)
        headers = {"X-Consul-Token": os.environ["CONSUL_HTTP_TOKEN"]}
        local.connection.request("PUT", path, json.dumps(body).encode(), headers)
        response = local.connection.getresponse()
        content = response.read()
        if response.status != 200:
            sys.exit(f"PUT {path} failed with status {response.status}: {content[:300]!r}")

    with ThreadPoolExecutor(WRITERS) as pool:
        list(pool.map(put, bodies))


def describe_probe(service, instances, upstreams_by_proxy):
    index = instances.index(service)
    return {
        "service": service,
        "instances": PROBE_INSTANCES,
        "node": node_name(index),
        "callers": [caller for caller, names in enumerate(upstreams_by_proxy) if service in names],
        "fail": [set_check(index, service, "critical")],
        "recover": [set_check(index, service, "passing")],
    }


def register(address, instances, upstreams_by_instance, intentions, mode):
    """Returns the token of each service that is a source in the intentions."""
    secrets = {service: str(uuid.uuid4()) for service in intentions}
    # A router requires an HTTP protocol.
    put_all(address, "/v1/config", [{"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}}])
    put_all(address, "/v1/config", config_entries(intentions))
    tokens = [{"SecretID": secret, "ServiceIdentities": [{"ServiceName": name}]} for name, secret in secrets.items()]
    put_all(address, "/v1/acl/token", tokens)
    put_all(address, "/v1/txn", transactions(instances, upstreams_by_instance, mode))
    return secrets


def describe_sidecars(services, first_node, secrets):
    return [
        {"node": node_name(index), "proxy_id": proxy_name(service), "service": service, "token": secrets[service]}
        for index, service in enumerate(services, first_node)
    ]


def register_mesh(address, services, mode):
    upstreams = upstreams_by_service(len(services))
    instances = services + [PLAIN_PROBE, ROUTED_PROBE] * PROBE_INSTANCES
    declared = [upstreams.get(service, []) for service in instances]
    secrets = register(address, instances, declared, upstreams, mode)
    probes = [describe_probe(service, instances, declared) for service in (PLAIN_PROBE, ROUTED_PROBE)]
    return {"sidecars": describe_sidecars(services, 0, secrets), "probes": probes}


def xds_upstreams(services, wide_probe, typical_probe):
    for index, service in enumerate(services):
        names = [wide_probe] + ([typical_probe] if index % PROXIES_PER_TYPICAL_CALLER == 0 else [])
        following = int(service.removeprefix("service-")) + 1
        yield names + [service_name(following + offset) for offset in range(UPSTREAMS - len(names))]


def register_xds(address, services):
    """Each kind of proxy has its own probes, so that the two kinds never compete for the CPU in a change."""
    probes = {kind: [f"probe-{kind}-wide", f"probe-{kind}-typical"] for kind in ("envoys", "sidecars")}
    upstreams = {kind: list(xds_upstreams(services, *names)) for kind, names in probes.items()}
    probe_instances = (probes["envoys"] + probes["sidecars"]) * PROBE_INSTANCES
    instances = services + services + probe_instances
    declared = upstreams["envoys"] + upstreams["sidecars"] + [[]] * len(probe_instances)
    intentions = {service: set() for service in services}
    for service, names in zip(instances, declared, strict=True):
        if names:
            intentions[service].update(names)
    secrets = register(address, instances, declared, intentions, "explicit")
    return {
        kind: {
            "sidecars": describe_sidecars(services, position * len(services), secrets),
            "probes": [describe_probe(name, instances, upstreams[kind]) for name in names],
        }
        for position, (kind, names) in enumerate(probes.items())
    }


def main():
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    address, streams, mode = sys.argv[1], int(sys.argv[2]), sys.argv[3]
    services = [service_name(index * SERVICES // streams) for index in range(streams)]
    plan = register_xds(address, services) if mode == "xds" else register_mesh(address, services, mode)
    json.dump(plan, sys.stdout)


if __name__ == "__main__":
    main()
