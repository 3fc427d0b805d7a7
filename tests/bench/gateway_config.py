"""Gives lictor's API gateway, Envoy, HAProxy and nginx the same routes, certificate and backend.

Reads public.pem and public.key from the current directory. Writes the mesh certificates,
backend.conf, gateway-envoy.json, haproxy-gateway.cfg and gateway-nginx.conf there.
"""

import argparse
from pathlib import Path

from http_config import (
    LOOPBACK,
    UNUSED_SERVICE,
    Agent,
    EnvoyConfig,
    Json,
    Mesh,
    named,
    socket_address,
    write_nginx_config,
)
from http_peers import write_haproxy_config

GATEWAY = "gateway"
CERTIFICATE_FILE = "public.pem"
KEY_FILE = "public.key"
LARGE_BODIES = "client_max_body_size 0; client_body_temp_path spool; proxy_temp_path spool;"
# HAProxy's default of 64 KiB allows an upload only that much per round trip.
LARGE_WINDOW = f"tune.h2.initial-window-size {16 << 20}"
MANY_CONNECTIONS = 10_000
HOSTS = [f"host-{number}.bench.test" for number in range(10)]
PREFIXES = [f"/route/{number}/" for number in range(10)]


def service_name(number: int) -> str:
    return f"backend-{number}"


def routes_of(host: str) -> list[tuple[str, str]]:
    """Returns the path prefix and service of each route. Only the last host's last route has an instance."""
    last = (HOSTS[-1], PREFIXES[-1])
    return [(prefix, service_name(0) if (host, prefix) == last else UNUSED_SERVICE) for prefix in PREFIXES]


def http_route(name: str, host: str, routes: list[tuple[str, str]]) -> Json:
    rules = [
        {"Matches": [{"Path": {"Match": "prefix", "Value": prefix}}], "Services": [{"Name": service}]}
        for prefix, service in routes
    ]
    return {"Kind": "http-route", "Name": name, "Parents": [{"Name": GATEWAY}], "Hostnames": [host], "Rules": rules}


def write_leaf(agent: Agent, service: str) -> None:
    leaf = agent.request("GET", f"/v1/agent/connect/ca/leaf/{service}")
    Path(f"{service}.pem").write_text(leaf["CertPEM"])
    Path(f"{service}.key").write_text(leaf["PrivateKeyPEM"])


def configure_backends(agent: Agent, first_port: int, count: int, body_bytes: int) -> None:
    """Registers Connect-native services, and configures one nginx to serve all of them."""
    body = "ssl_client_certificate roots.pem; ssl_verify_client on;"
    for number in range(count):
        name, port = service_name(number), first_port + number
        service = {"Name": name, "Address": LOOPBACK, "Port": port, "Connect": {"Native": True}}
        agent.request("PUT", "/v1/agent/service/register", service)
        write_leaf(agent, name)
        body += f"""
          server {{
            listen {LOOPBACK}:{port} ssl;
            ssl_certificate {name}.pem;
            ssl_certificate_key {name}.key;
            location / {{ return 200 {"0" * body_bytes}; }}
            location ~ /service$ {{ return 200 {name}; }}
            location ~ /headers$ {{ return 200 "$http_x_forwarded_for $http_x_forwarded_proto $http_x_request_id"; }}
          }}"""
    write_nginx_config("backend", body)


def configure_file_backend(agent: Agent, port: int) -> None:
    """Registers a sidecar on the backend's port. nginx serves and stores files on the next port."""
    proxy = {"DestinationServiceName": service_name(0), "LocalServicePort": port + 1}
    sidecar = {"Kind": "connect-proxy", "Name": "sidecar", "Address": LOOPBACK, "Port": port, "Proxy": proxy}
    agent.request("PUT", "/v1/agent/service/register", sidecar)
    body = f"""{LARGE_BODIES}
          server {{
            listen {LOOPBACK}:{port + 1} sndbuf=32k backlog=4096;
            location {PREFIXES[-1]} {{ alias ./; dav_methods PUT; }}
            location ~ /body$ {{ return 200; }}
          }}"""
    write_nginx_config("backend", body, MANY_CONNECTIONS)


def configure_lictor(agent: Agent, port: int) -> None:
    agent.write_entry("proxy-defaults", "global", Config={"protocol": "http"})
    certificate, key = Path(CERTIFICATE_FILE).read_text(), Path(KEY_FILE).read_text()
    agent.write_entry("inline-certificate", "public", Certificate=certificate, PrivateKey=key)
    tls = {"Certificates": [{"Kind": "inline-certificate", "Name": "public"}]}
    listener = {"Name": "https", "Port": port, "Protocol": "http", "TLS": tls}
    agent.write_entry("api-gateway", GATEWAY, Listeners=[listener])
    agent.request("PUT", "/v1/agent/service/register", {"Kind": "api-gateway", "Name": GATEWAY, "Address": LOOPBACK})


def envoy_virtual_host(host: str) -> Json:
    # lictor has no request timeout by default, so Envoy gets no timer either.
    routes = [
        {"match": {"prefix": prefix}, "route": {"cluster": service, "timeout": "0s"}}
        for prefix, service in routes_of(host)
    ]
    return {"name": host, "domains": [host], "routes": routes}


def configure_envoy(agent: Agent, port: int, backend_port: int) -> None:
    config = EnvoyConfig(agent, Mesh("http", backend_port, []), GATEWAY)
    config.add_service_cluster(service_name(0), [backend_port])
    config.add_service_cluster(UNUSED_SERVICE, [])
    manager = named(
        "http",
        "filters.network.http_connection_manager.v3.HttpConnectionManager",
        stat_prefix=GATEWAY,
        use_remote_address=True,
        normalize_path=True,
        strip_any_host_port=True,
        route_config={"virtual_hosts": [envoy_virtual_host(host) for host in HOSTS]},
        http_filters=[named("router", "filters.http.router.v3.Router", suppress_envoy_headers=True)],
    )
    certificate = {"certificate_chain": {"filename": CERTIFICATE_FILE}, "private_key": {"filename": KEY_FILE}}
    tls = named(
        "tls",
        "transport_sockets.tls.v3.DownstreamTlsContext",
        common_tls_context={"tls_certificates": [certificate], "alpn_protocols": ["h2", "http/1.1"]},
    )
    chain = {"filters": [manager], "transport_socket": tls}
    config.listeners.append({"address": socket_address(port), "filter_chains": [chain]})
    config.write("gateway-envoy.json")


def configure_haproxy(port: int, backend_port: int, connections: int, global_settings: str) -> None:
    for name in ("public", GATEWAY):
        Path(f"{name}.both.pem").write_text(Path(f"{name}.pem").read_text() + Path(f"{name}.key").read_text())
    routes = (f"{host}{prefix} {service}\n" for host in HOSTS for prefix, service in routes_of(host))
    Path("routes.map").write_text("".join(routes))
    # Like nginx, HAProxy cannot match a SPIFFE ID.
    body = f"""
        global
          {global_settings}
        frontend public
          bind {LOOPBACK}:{port} ssl crt public.both.pem alpn h2,http/1.1
          http-request set-header x-forwarded-for %[src]
          http-request set-header x-forwarded-proto https
          http-request set-header x-request-id %[uuid]
          http-request set-var(txn.path) path
          use_backend %[req.hdr(host),field(1,:),lower,concat(,txn.path),map_beg(routes.map)]
        backend {UNUSED_SERVICE}
        backend {service_name(0)}
          server instance {LOOPBACK}:{backend_port} ssl crt {GATEWAY}.both.pem verify none alpn http/1.1"""
    write_haproxy_config(GATEWAY, body, connections)


def configure_nginx(port: int, backend_port: int, connections: int) -> None:
    # nginx cannot match a SPIFFE ID, so it does not verify the backend. That saves no work per request.
    body = f"""
          ssl_certificate {CERTIFICATE_FILE};
          ssl_certificate_key {KEY_FILE};
          proxy_ssl_certificate {GATEWAY}.pem;
          proxy_ssl_certificate_key {GATEWAY}.key;
          proxy_ssl_protocols TLSv1.3;
          proxy_http_version 1.1;
          proxy_set_header connection "";
          proxy_set_header host $http_host;
          proxy_set_header x-forwarded-for $remote_addr;
          proxy_set_header x-forwarded-proto $scheme;
          proxy_set_header x-request-id $request_id;
          upstream {service_name(0)} {{
            server {LOOPBACK}:{backend_port};
            keepalive 128;
            keepalive_requests 2000000000;
          }}
          upstream {UNUSED_SERVICE} {{ server {LOOPBACK}:{backend_port} down; }}"""
    for host in HOSTS:
        locations = (f"location {prefix} {{ proxy_pass https://{service}; }}" for prefix, service in routes_of(host))
        body += f"\nserver {{ listen {LOOPBACK}:{port} ssl http2; server_name {host}; {' '.join(locations)} }}"
    write_nginx_config("gateway-nginx", LARGE_BODIES + body, connections)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("agent", "backend", "lictor", "envoy", "haproxy", "nginx"):
        parser.add_argument(f"--{name}-port", type=int, required=True)
    parser.add_argument("--body-bytes", type=int, required=True)
    parser.add_argument("--services", type=int, default=1, help="number of backends, on consecutive ports")
    parser.add_argument("--no-routes", action="store_true", help="configure only lictor, without routes")
    parser.add_argument("--sidecar", action="store_true", help="serve files through a sidecar")
    options = parser.parse_args()

    agent = Agent(options.agent_port)
    roots = agent.request("GET", "/v1/agent/connect/ca/roots")["Roots"]
    Path("roots.pem").write_text("".join(root["RootCert"] for root in roots))
    if options.sidecar:
        configure_file_backend(agent, options.backend_port)
    else:
        configure_backends(agent, options.backend_port, options.services, options.body_bytes)
    configure_lictor(agent, options.lictor_port)
    if options.no_routes:
        return
    for number, host in enumerate(HOSTS):
        agent.request("PUT", "/v1/config", http_route(f"route-{number}", host, routes_of(host)))
    configure_envoy(agent, options.envoy_port, options.backend_port)
    write_leaf(agent, GATEWAY)
    connections = MANY_CONNECTIONS if options.sidecar else 2000
    window = LARGE_WINDOW if options.sidecar else ""
    # HAProxy's limit counts only clients, and nginx's also counts backend connections.
    configure_haproxy(options.haproxy_port, options.backend_port, connections // 2, window)
    configure_nginx(options.nginx_port, options.backend_port, connections)


if __name__ == "__main__":
    main()
