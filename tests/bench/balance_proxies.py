"""Configures lictor, Envoy and HAProxy to balance the calls of balance.py.

lictor has its default settings, and a sidecar at each end. The peers call the instances directly,
with the best settings that were found for them:
- Envoy takes the least loaded of five draws, and ejects up to half of the instances.
- HAProxy takes the least loaded instance, and marks one as down after five errors.
- Both have a request timeout, so that they can eject an instance that hangs. An ejection lasts 30 s.
- Both start a joining instance slowly.

Each caller of a peer is a cluster or a backend of its own, with its own state.
"""

import json
from dataclasses import dataclass
from pathlib import Path

from http_config import LOOPBACK, Agent, Json, http_listener, socket_address
from http_peers import write_haproxy_config

REQUEST_TIMEOUT_MS = 1900
SLOW_START_SECONDS = 15
# A sidecar listens this far above the port of its application.
SIDECAR_PORT_OFFSET = 1000


@dataclass(frozen=True)
class Service:
    name: str
    instance_ports: list[int]
    # Each caller has one port for the service.
    caller_ports: list[int]
    # Whether the first instance is unhealthy until the measurement starts.
    has_joining_instance: bool


def register(agent: Agent, name: str, number: int, port: int, is_healthy: bool, upstreams: list[Json]) -> str:
    instance = f"{name}-{number}"
    checks = [{"CheckID": instance, "Name": "ready", "TTL": "24h", "Status": "passing" if is_healthy else "critical"}]
    sidecar = {"Port": port + SIDECAR_PORT_OFFSET, "Checks": checks, "Proxy": {"Upstreams": upstreams}}
    service = {"ID": instance, "Name": name, "Address": LOOPBACK, "Port": port, "Connect": {"SidecarService": sidecar}}
    agent.request("PUT", "/v1/agent/service/register", service)
    return instance


def configure_lictor(agent: Agent, services: list[Service], first_caller_port: int) -> list[str]:
    """Registers the instances and the callers, and returns their IDs."""
    agent.write_entry("proxy-defaults", "global", Config={"protocol": "http"})
    instances = [
        register(agent, service.name, number, port, number > 0 or not service.has_joining_instance, [])
        for service in services
        for number, port in enumerate(service.instance_ports)
    ]
    for number in range(len(services[0].caller_ports)):
        upstreams = [
            {"DestinationName": service.name, "LocalBindPort": service.caller_ports[number]} for service in services
        ]
        instances.append(register(agent, "web", number, first_caller_port + number, True, upstreams))
    return instances


def envoy_cluster(name: str, service: Service) -> Json:
    endpoints = [{"endpoint": {"address": socket_address(port)}} for port in service.instance_ports]
    cluster: Json = {
        "name": name,
        "load_assignment": {"cluster_name": name, "endpoints": [{"lb_endpoints": endpoints}]},
        "lb_policy": "LEAST_REQUEST",
        "least_request_lb_config": {"choice_count": 5},
        "outlier_detection": {"max_ejection_percent": 50, "interval": "1s"},
        # By default, an ejection takes effect up to a second late.
        "common_lb_config": {"update_merge_window": "0s"},
    }
    if service.has_joining_instance:
        cluster["least_request_lb_config"]["slow_start_config"] = {"slow_start_window": f"{SLOW_START_SECONDS}s"}
        check = {"timeout": "1s", "interval": "1s", "no_traffic_interval": "1s", "http_health_check": {"path": "/ready"}}
        cluster["health_checks"] = [{**check, "healthy_threshold": 1, "unhealthy_threshold": 1}]
    return cluster


def configure_envoy(services: list[Service]) -> None:
    listeners, clusters = [], []
    for service in services:
        for port in service.caller_ports:
            name = f"{service.name}-{port}"
            listener = http_listener(port, [("/", name)], [])
            hosts = listener["filter_chains"][0]["filters"][0]["typed_config"]["route_config"]["virtual_hosts"]
            hosts[0]["routes"][0]["route"]["timeout"] = f"{REQUEST_TIMEOUT_MS / 1000}s"
            listeners.append(listener)
            clusters.append(envoy_cluster(name, service))
    Path("balance-envoy.json").write_text(json.dumps({"static_resources": {"listeners": listeners, "clusters": clusters}}))


def configure_haproxy(services: list[Service]) -> None:
    body = ""
    for service in services:
        options = "observe layer7 error-limit 5 on-error mark-down inter 30s"
        if service.has_joining_instance:
            options = f"slowstart {SLOW_START_SECONDS}s inter 1s fall 1"
        for port in service.caller_ports:
            body += f"""
                listen {service.name}-{port}
                  bind {LOOPBACK}:{port}
                  balance leastconn
                  timeout server {REQUEST_TIMEOUT_MS}ms
                  option httpchk GET /ready"""
            body += "".join(f"\nserver i{to} {LOOPBACK}:{to} check rise 1 {options}" for to in service.instance_ports)
    write_haproxy_config("balance", body)
