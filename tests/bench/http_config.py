"""Configures a lictor agent or two Envoys for a mesh in which the service web calls the service api.

For Envoy, it writes envoy-web.json and envoy-api.json to the current directory. They follow the
configuration that Consul sends to Envoy, but are static and have no admin listener and no gRPC
statistics filter.
"""

import argparse
import http.client
import json
import re
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = dict[str, Any]

LOOPBACK = "127.0.0.1"
FIRST_UPSTREAM_OFFSET = 10
# This service has no instances, so a request that matches the wrong route fails.
UNUSED_SERVICE = "unused"


@dataclass(frozen=True)
class Upstream:
    name: str
    route_count: int = 0

    def routes(self) -> list[tuple[str, str]]:
        """Returns the path prefix and service of each route. Only the last route leads to api."""
        return [
            (f"/route/{number:04}/", UNUSED_SERVICE if number else "api")
            for number in reversed(range(self.route_count))
        ]


@dataclass(frozen=True)
class Mesh:
    protocol: str
    app_port: int
    upstreams: list[Upstream]

    def destinations(self) -> list[str]:
        """Returns the services that have an instance."""
        return sorted({"api" if upstream.route_count else upstream.name for upstream in self.upstreams})


@dataclass(frozen=True)
class Agent:
    port: int

    def request(self, method: str, path: str, body: Json | None = None) -> Any:
        connection = http.client.HTTPConnection(LOOPBACK, self.port, timeout=30)
        try:
            connection.request(method, path, None if body is None else json.dumps(body))
            response = connection.getresponse()
            text = response.read().decode()
        finally:
            connection.close()
        if response.status != 200:
            sys.exit(f"{method} {path} failed with status {response.status}: {text}")
        return json.loads(text) if text else None

    def write_entry(self, kind: str, name: str, **fields: Any) -> None:
        self.request("PUT", "/v1/config", {"Kind": kind, "Name": name, **fields})

    def register(self, name: str, app_port: int, proxy_port: int, upstreams: list[Json]) -> None:
        # A passing TTL check replaces the default TCP check, which would delay the first request.
        checks = [{"TTL": "24h", "Status": "passing"}]
        sidecar = {"Port": proxy_port, "Checks": checks, "Proxy": {"Upstreams": upstreams}}
        service = {"Name": name, "Address": LOOPBACK, "Port": app_port, "Connect": {"SidecarService": sidecar}}
        self.request("PUT", "/v1/agent/service/register", service)


def destination_port(base_port: int, mesh: Mesh, service: str) -> int:
    return base_port - mesh.destinations().index(service)


def configure_lictor(agent: Agent, mesh: Mesh, base_port: int) -> None:
    agent.write_entry("proxy-defaults", "global", Config={"protocol": mesh.protocol})
    sources = [{"Name": "web", "Action": "allow"}, {"Name": "*", "Action": "deny"}]
    for service in ["web", *mesh.destinations()]:
        agent.write_entry("service-intentions", service, Sources=sources)
    for service in mesh.destinations():
        agent.register(service, mesh.app_port, destination_port(base_port, mesh, service), [])
    bindings = []
    for port, upstream in enumerate(mesh.upstreams, base_port + FIRST_UPSTREAM_OFFSET):
        bindings.append({"DestinationName": upstream.name, "LocalBindPort": port})
        routes = [
            {"Match": {"HTTP": {"PathPrefix": prefix}}, "Destination": {"Service": service}}
            for prefix, service in upstream.routes()
        ]
        if routes:
            agent.write_entry("service-router", upstream.name, Routes=routes)
    agent.register("web", mesh.app_port, base_port + 1, bindings)


def typed(extension: str, **fields: Any) -> Json:
    return {"@type": f"type.googleapis.com/envoy.extensions.{extension}", **fields}


def named(name: str, extension: str, **fields: Any) -> Json:
    return {"name": name, "typed_config": typed(extension, **fields)}


def socket_address(port: int) -> Json:
    return {"socket_address": {"address": LOOPBACK, "port_value": port}}


def http_listener(port: int, routes: list[tuple[str, str]], filters: list[Json], **settings: Any) -> Json:
    route_list = [{"match": {"prefix": prefix}, "route": {"cluster": cluster}} for prefix, cluster in routes]
    manager = named(
        "http",
        "filters.network.http_connection_manager.v3.HttpConnectionManager",
        stat_prefix=f"port_{port}",
        generate_request_id=True,
        upgrade_configs=[{"upgrade_type": "websocket"}],
        route_config={"virtual_hosts": [{"name": "all", "domains": ["*"], "routes": route_list}]},
        http_filters=[*filters, named("router", "filters.http.router.v3.Router")],
        **settings,
    )
    return {"address": socket_address(port), "filter_chains": [{"filters": [manager]}]}


class EnvoyConfig:
    """The configuration of one service's Envoy, with a certificate from the agent's CA."""

    def __init__(self, agent: Agent, mesh: Mesh, service: str) -> None:
        self.mesh = mesh
        self.leaf = agent.request("GET", f"/v1/agent/connect/ca/leaf/{service}")
        roots = agent.request("GET", "/v1/agent/connect/ca/roots")
        self.trust_domain = roots["TrustDomain"]
        self.roots_pem = "".join(root["RootCert"] for root in roots["Roots"])
        self.listeners: list[Json] = []
        self.clusters: list[Json] = []

    def tls_context(self, **validation: Any) -> Json:
        # Envoy's clients stop at TLS 1.2 unless the maximum version is set.
        versions = {f"tls_{bound}_protocol_version": "TLSv1_3" for bound in ("minimum", "maximum")}
        certificate = {
            "certificate_chain": {"inline_string": self.leaf["CertPEM"]},
            "private_key": {"inline_string": self.leaf["PrivateKeyPEM"]},
        }
        return {
            "tls_params": {**versions, "ecdh_curves": ["X25519"]},
            "tls_certificates": [certificate],
            "validation_context": {"trusted_ca": {"inline_string": self.roots_pem}, **validation},
        }

    def add_cluster(self, name: str, ports: list[int], **settings: Any) -> None:
        endpoints = [{"endpoint": {"address": socket_address(port)}} for port in ports]
        assignment = {"cluster_name": name, "endpoints": [{"lb_endpoints": endpoints}]}
        if self.mesh.protocol != "http":
            settings["typed_extension_protocol_options"] = {
                "envoy.extensions.upstreams.http.v3.HttpProtocolOptions": typed(
                    "upstreams.http.v3.HttpProtocolOptions", explicit_http_config={"http2_protocol_options": {}}
                )
            }
        self.clusters.append({"name": name, "type": "STATIC", "load_assignment": assignment, **settings})

    def add_public_listener(self, port: int) -> None:
        caller = f"^spiffe://{re.escape(self.trust_domain)}/ns/default/dc/[^/]+/svc/web$"
        principal = {"authenticated": {"principal_name": {"safe_regex": {"regex": caller}}}}
        policy = {"permissions": [{"any": True}], "principals": [principal]}
        rbac = named("rbac", "filters.http.rbac.v3.RBAC", rules={"action": "ALLOW", "policies": {"web": policy}})
        settings: Json = {"normalize_path": True}
        if self.mesh.protocol != "grpc":
            settings["forward_client_cert_details"] = "APPEND_FORWARD"
            settings["set_current_client_cert_details"] = dict.fromkeys(("cert", "chain", "subject", "uri"), True)
        listener = http_listener(port, [("/", "local_app")], [rbac], **settings)
        listener["filter_chains"][0]["transport_socket"] = named(
            "tls",
            "transport_sockets.tls.v3.DownstreamTlsContext",
            require_client_certificate=True,
            common_tls_context=self.tls_context(),
        )
        self.listeners.append(listener)
        self.add_cluster("local_app", [self.mesh.app_port])

    def add_service_cluster(self, service: str, ports: list[int]) -> None:
        identity = f"spiffe://{self.trust_domain}/ns/default/dc/dc1/svc/{service}"
        names = [{"san_type": "URI", "matcher": {"exact": identity}}]
        tls = named(
            "tls",
            "transport_sockets.tls.v3.UpstreamTlsContext",
            sni=f"{service}.default.dc1.internal.{self.trust_domain}",
            common_tls_context=self.tls_context(match_typed_subject_alt_names=names),
        )
        self.add_cluster(service, ports, transport_socket=tls, outlier_detection={})

    def add_upstreams(self, base_port: int) -> None:
        for service in self.mesh.destinations():
            self.add_service_cluster(service, [destination_port(base_port, self.mesh, service)])
        routed = [upstream.name for upstream in self.mesh.upstreams if upstream.route_count]
        for service in [UNUSED_SERVICE, *routed] if routed else []:
            self.add_service_cluster(service, [])
        for port, upstream in enumerate(self.mesh.upstreams, base_port + FIRST_UPSTREAM_OFFSET):
            self.listeners.append(http_listener(port, [*upstream.routes(), ("/", upstream.name)], []))

    def write(self, path: str) -> None:
        resources = {"listeners": self.listeners, "clusters": self.clusters}
        Path(path).write_text(json.dumps({"static_resources": resources}))


def configure_envoy(agent: Agent, mesh: Mesh, base_port: int) -> None:
    api = EnvoyConfig(agent, mesh, "api")
    api.add_public_listener(base_port)
    api.write("envoy-api.json")
    web = EnvoyConfig(agent, mesh, "web")
    web.add_public_listener(base_port + 1)
    web.add_upstreams(base_port)
    web.write("envoy-web.json")


def write_nginx_config(name: str, body: str, connections: int = 2000) -> None:
    Path(f"{name}.conf").write_text(f"""
        daemon off;
        master_process off;
        pid {name}.pid;
        events {{ worker_connections {connections}; }}
        http {{
          access_log off;
          keepalive_requests 2000000000;
          ssl_protocols TLSv1.3;
          ssl_ecdh_curve X25519;
          ssl_conf_command Ciphersuites TLS_AES_128_GCM_SHA256;
          {body}
        }}""")


def parse_mesh_options(description: str | None) -> tuple[argparse.Namespace, Mesh]:
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("--pair", required=True)
    for name in ("agent", "app", "base"):
        parser.add_argument(f"--{name}-port", type=int, required=True)
    parser.add_argument("--protocol", choices=("http", "http2", "grpc"), required=True)
    shape = parser.add_mutually_exclusive_group()
    shape.add_argument("--route-counts", type=int, nargs="+", default=[], help="one routed upstream per count")
    shape.add_argument("--idle-upstreams", type=int, default=0, help="upstreams whose proxies do not run")
    options = parser.parse_args()

    upstreams = [Upstream(f"routed-{count}", count) for count in options.route_counts]
    upstreams += [Upstream(f"idle-{number}") for number in range(options.idle_upstreams)]
    return options, Mesh(options.protocol, options.app_port, upstreams or [Upstream("api")])


def main() -> None:
    options, mesh = parse_mesh_options(__doc__)
    configure = configure_envoy if options.pair == "Envoy" else configure_lictor
    configure(Agent(options.agent_port), mesh, options.base_port)


if __name__ == "__main__":
    main()
