"""Gives lictor's mesh gateway and Envoy the same services, which all lead to one backend.

Writes mesh-gateway-envoy.json to the current directory, and prints the server name of one service.
"""

import argparse
import json
from pathlib import Path

from http_config import LOOPBACK, Agent, Json, named, socket_address

REGISTER = "/v1/agent/service/register"


def envoy_cluster(name: str, port: int) -> Json:
    endpoints = [{"lb_endpoints": [{"endpoint": {"address": socket_address(port)}}]}]
    return {
        "name": name,
        "load_assignment": {"cluster_name": name, "endpoints": endpoints},
        "circuit_breakers": {"thresholds": [{"max_connections": 100_000, "max_pending_requests": 100_000}]},
    }


def write_envoy_config(server_names: list[str], port: int, backend_port: int) -> None:
    """As in Consul's mesh gateway, the server name selects the cluster with the same name."""
    filters = [
        named("sni", "filters.network.sni_cluster.v3.SniCluster"),
        named("tcp", "filters.network.tcp_proxy.v3.TcpProxy", stat_prefix="gateway", cluster="unknown"),
    ]
    listener = {
        "address": socket_address(port),
        "listener_filters": [named("inspector", "filters.listener.tls_inspector.v3.TlsInspector")],
        "filter_chains": [{"filters": filters}],
    }
    clusters = [envoy_cluster(name, backend_port) for name in server_names]
    resources = {"listeners": [listener], "clusters": clusters}
    Path("mesh-gateway-envoy.json").write_text(json.dumps({"static_resources": resources}))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("agent", "backend", "lictor", "envoy"):
        parser.add_argument(f"--{name}-port", type=int, required=True)
    parser.add_argument("--services", type=int, required=True)
    options = parser.parse_args()

    agent = Agent(options.agent_port)
    services = [f"backend-{number}" for number in range(options.services)]
    for name in services:
        service = {"Name": name, "Address": LOOPBACK, "Port": options.backend_port, "Connect": {"Native": True}}
        agent.request("PUT", REGISTER, service)
    gateway = {"Kind": "mesh-gateway", "Name": "mesh-gateway", "Address": LOOPBACK, "Port": options.lictor_port}
    agent.request("PUT", REGISTER, gateway)
    trust_domain = agent.request("GET", "/v1/agent/connect/ca/roots")["TrustDomain"]
    server_names = [f"{name}.default.dc1.internal.{trust_domain}" for name in services]
    write_envoy_config(server_names, options.envoy_port, options.backend_port)
    print(server_names[-1])


if __name__ == "__main__":
    main()
