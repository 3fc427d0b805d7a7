"""Configures a pair of HAProxies or of nginx servers for the mesh of http_config.py.

Both use TLS 1.3 with AES-128-GCM, verify the peer's certificate, and pool connections on both hops.
They set x-request-id, x-forwarded-proto and x-forwarded-client-cert.

They do less work than lictor and Envoy:
- They cannot match a SPIFFE ID. They check the common name of certificates from a separate CA.
- nginx accepts every client of that CA. HAProxy checks the client's name for each request.
- Their x-forwarded-client-cert is a constant with the size and format of lictor's header.
- They have no outlier detection and no latency histograms. nginx counts no requests.
- HAProxy does not normalize paths.

nginx does not multiplex HTTP/2 requests to an upstream, so it uses one connection per open stream.
The working directory must contain the files from `certificates` in bench-sidecar.sh.
"""

import hashlib
import ssl
from pathlib import Path
from urllib.parse import quote

from http_config import (
    FIRST_UPSTREAM_OFFSET,
    LOOPBACK,
    UNUSED_SERVICE,
    Agent,
    Mesh,
    destination_port,
    parse_mesh_options,
    write_nginx_config,
)

CIPHER_SUITE = "TLS_AES_128_GCM_SHA256"


def client_certificate_header(agent: Agent) -> str:
    api, web = (agent.request("GET", f"/v1/agent/connect/ca/leaf/{name}") for name in ("api", "web"))
    pem = web["CertPEM"]
    digest = hashlib.sha256(ssl.PEM_cert_to_DER_cert(pem)).hexdigest()
    encoded = quote(pem, safe="")
    return f'By={api["ServiceURI"]};Hash={digest};Cert="{encoded}";Chain="{encoded}";Subject="";URI={web["ServiceURI"]}'


def write_haproxy_config(service: str, body: str, connections: int = 2000) -> None:
    Path(f"haproxy-{service}.cfg").write_text(f"""
        global
          nbthread 1
          maxconn {connections}
          ssl-default-bind-options ssl-min-ver TLSv1.3
          ssl-default-bind-curves X25519
          ssl-default-bind-ciphersuites {CIPHER_SUITE}
          ssl-default-server-options ssl-min-ver TLSv1.3
          ssl-default-server-ciphersuites {CIPHER_SUITE}
        defaults
          mode http
          http-reuse always
          timeout connect 5s
          timeout client 1h
          timeout server 1h
        {body}
""")


def configure_haproxy(mesh: Mesh, base_port: int, certificate_header: str) -> None:
    plain, alpn = ("", "alpn http/1.1") if mesh.protocol == "http" else ("proto h2", "alpn h2")
    tls = f"ssl ca-file ca.pem verify required {alpn}"
    set_headers = """
          http-request set-header x-request-id %[uuid] unless { req.hdr(x-request-id) -m found }
          http-request set-header x-forwarded-proto http unless { req.hdr(x-forwarded-proto) -m found }"""
    certificate_rule = "del-header x-forwarded-client-cert"
    if certificate_header:
        certificate_rule = f"set-header x-forwarded-client-cert '{certificate_header.replace('%', '%%')}'"
    # The session variable avoids parsing the certificate's subject for each request.
    api = f"""
        listen public
          bind {LOOPBACK}:{base_port} {tls} crt api.both.pem
          tcp-request session set-var(sess.caller) ssl_c_s_dn(CN)
          http-request deny unless {{ var(sess.caller) -m str web }}
          http-request {certificate_rule}{set_headers}
          server app {LOOPBACK}:{mesh.app_port} {plain}"""
    write_haproxy_config("api", api)

    web = f"backend {UNUSED_SERVICE}"
    for service in mesh.destinations():
        address = f"{LOOPBACK}:{destination_port(base_port, mesh, service)}"
        web += f"\nbackend {service}\nserver instance {address} {tls} crt web.both.pem verifyhost {service}"
    for port, upstream in enumerate(mesh.upstreams, base_port + FIRST_UPSTREAM_OFFSET):
        backend = upstream.name
        if upstream.route_count:
            Path(f"{upstream.name}.map").write_text("".join(f"{prefix} {to}\n" for prefix, to in upstream.routes()))
            backend = f"%[path,map_beg({upstream.name}.map)]"
        web += f"""
        frontend port-{port}
          bind {LOOPBACK}:{port} {plain}
          http-request del-header x-forwarded-client-cert{set_headers}
          use_backend {backend}"""
    write_haproxy_config("web", web)


def nginx_upstream(name: str, port: int) -> str:
    return f"\nupstream {name} {{ server {LOOPBACK}:{port}; keepalive 128; keepalive_requests 2000000000; }}"


def configure_nginx(mesh: Mesh, base_port: int, certificate_header: str) -> None:
    # Only the gRPC module speaks HTTP/2 to an upstream.
    module, scheme, listen = ("proxy", "http", "") if mesh.protocol == "http" else ("grpc", "grpc", "http2")
    common = f"""
          map $http_x_request_id $id {{ "" $request_id; default $http_x_request_id; }}
          map $http_x_forwarded_proto $proto {{ "" http; default $http_x_forwarded_proto; }}
          proxy_http_version 1.1;
          proxy_max_temp_file_size 0;
          proxy_set_header connection "";
          {module}_set_header host $http_host;
          {module}_set_header x-request-id $id;
          {module}_set_header x-forwarded-proto $proto;"""
    api = f"""{common}{nginx_upstream("app", mesh.app_port)}
          {module}_set_header x-forwarded-client-cert '{certificate_header}';
          server {{
            listen {LOOPBACK}:{base_port} ssl {listen};
            ssl_certificate api.pem;
            ssl_certificate_key api.key;
            ssl_client_certificate ca.pem;
            ssl_verify_client on;
            location / {{ {module}_pass {scheme}://app; }}
          }}"""
    write_nginx_config("nginx-api", api)

    web = f"""{common}
          {module}_set_header x-forwarded-client-cert "";
          {module}_ssl_protocols TLSv1.3;
          {module}_ssl_certificate web.pem;
          {module}_ssl_certificate_key web.key;
          {module}_ssl_trusted_certificate ca.pem;
          {module}_ssl_verify on;
          upstream {UNUSED_SERVICE} {{ server {LOOPBACK}:{base_port} down; }}"""
    for service in mesh.destinations():
        web += nginx_upstream(service, destination_port(base_port, mesh, service))
    for port, upstream in enumerate(mesh.upstreams, base_port + FIRST_UPSTREAM_OFFSET):
        routes = upstream.routes() or [("/", upstream.name)]
        locations = (f"location {prefix} {{ {module}_pass {scheme}s://{service}; }}" for prefix, service in routes)
        web += f"\nserver {{ listen {LOOPBACK}:{port} {listen}; {' '.join(locations)} }}"
    write_nginx_config("nginx-web", web)


def main() -> None:
    options, mesh = parse_mesh_options(__doc__)
    # Like Consul's Envoy, lictor sends no certificate header for gRPC.
    header = "" if mesh.protocol == "grpc" else client_certificate_header(Agent(options.agent_port))
    configure = {"HAProxy": configure_haproxy, "nginx": configure_nginx}[options.pair]
    configure(mesh, options.base_port, header)


if __name__ == "__main__":
    main()
