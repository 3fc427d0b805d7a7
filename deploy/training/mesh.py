"""The services, config entries, sidecars and gateways of the mesh.

web, mobile, gateway -> api (HTTP/1.1; two subsets)
web, mobile          -> search (HTTP/1.1; one of three instances fails)
web, mobile          -> orders -> inventory -> api (HTTP/2)
web, mobile          -> payments -> ledger -> api (gRPC)
web, mobile          -> edge -> gateway (HTTP/2)
web, mesh gateway    -> db (TCP)

Python has no HTTP/2. The application port of an HTTP/2 or gRPC service is therefore the upstream
port of the next service in its chain. The application of edge only adds TLS for the gateway.
"""

import socket
import ssl
from functools import partial

from applications import HttpApplication, answer_tcp, answer_unavailable, listen, relay
from cluster import CLIENT, SERVERS, Cluster
from http1 import LOOPBACK, Message
from load import Client, Endpoint, eventually, expect

CALLERS = {"web": 2, "mobile": 1}  # worker threads
UPSTREAMS = ["api", "orders", "payments", "edge", "db", "offline", "search"]
CHAINS = {"orders": "inventory", "inventory": "api", "payments": "ledger", "ledger": "api"}
PROTOCOLS = {
    "db": "tcp",
    "orders": "http2",
    "inventory": "http2",
    "edge": "http2",
    "payments": "grpc",
    "ledger": "grpc",
}
RESOURCES = ["users", "carts", "products", "reviews", "search", "shipments", "invoices", "images"]
HOSTS = [f"{name}.shop.test" for name in ("www", "api", "m", "partners")]
READY = Message("GET /ready HTTP/1.1", {"Host": LOOPBACK})


def route(match: dict[str, object], **destination: object) -> dict[str, object]:
    return {"Match": {"HTTP": match}, "Destination": destination}


ROUTES = [
    route({"PathPrefix": "/slow"}, RequestTimeout="30ms"),
    route({"PathPrefix": "/flaky"}, NumRetries=2, RetryOn=["gateway-error"]),
    route({"PathExact": "/v1/search"}, ServiceSubset="v2"),
    route({"Header": [{"Name": "x-canary", "Exact": "always"}]}, ServiceSubset="v2"),
    route({"QueryParam": [{"Name": "preview", "Present": True}]}, ServiceSubset="v1"),
    route({"PathRegex": "/v[12]/invoices/[0-9]+"}, RequestHeaders={"Set": {"x-team": "billing"}}),
    route({"PathPrefix": "/v1/images/"}, PrefixRewrite="/media/", ResponseHeaders={"Add": {"x-cache": "miss"}}),
    route({"PathPrefix": "/v2/", "Methods": ["GET", "HEAD"]}, RequestTimeout="60s", RetryOn=["reset"]),
]
PERMISSIONS = [
    {"Action": "deny", "HTTP": {"PathPrefix": "/admin"}},
    {"Action": "deny", "HTTP": {"PathRegex": "/v[0-9]+/internal/.*", "Header": [{"Name": "x-debug", "Present": True}]}},
    {"Action": "allow", "HTTP": {"PathPrefix": "/", "Methods": ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE"]}},
]


class Mesh:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.processes = cluster, cluster.processes
        self.upstreams = {
            name: {caller: Endpoint(self.processes.free_port()) for caller in CALLERS} for name in UPSTREAMS
        }
        self.public_ports: dict[str, int] = {}
        self.admin: list[Endpoint] = []
        self.metrics: list[Endpoint] = []
        self.gateways: dict[str, Endpoint] = {}
        self.native_endpoints: list[Endpoint] = []
        # A bound socket that does not listen refuses connections and keeps its port.
        self.offline = socket.socket()
        self.offline.bind((LOOPBACK, 0))

    async def start(self) -> None:
        with Client("mesh") as client:
            await self.write_entries(client)
            await self.start_services(client)
            await self.start_api_gateway(client)
            await self.start_mesh_gateway(client)
            for endpoint in self.admin:
                await eventually(partial(self.check_ready, client, endpoint))

    async def check_ready(self, client: Client, endpoint: Endpoint) -> None:
        expect("GET /ready", (await client.send(endpoint, READY)).status, 200)

    async def write_entries(self, client: Client) -> None:
        write = partial(self.cluster.api().write_entry, client)
        await write("proxy-defaults", "global", Config={"protocol": "http"})
        for name, protocol in PROTOCOLS.items():
            await write("service-defaults", name, Protocol=protocol)
        subsets = {version: {"Filter": f"Service.Meta.version == {version}"} for version in ("v1", "v2")}
        await write("service-resolver", "api", Subsets=subsets)
        await self.split(client)
        await write("service-router", "api", Routes=ROUTES)
        sources: list[object] = [{"Name": name, "Permissions": PERMISSIONS} for name in (*CALLERS, "inventory")]
        sources += [{"Name": name, "Action": "allow"} for name in ("ledger", "gateway")]
        await write("service-intentions", "api", Sources=sources)
        for name in (*CHAINS, "edge", "offline", "search"):
            await write("service-intentions", name, Sources=[{"Name": "*", "Action": "allow"}])
        await write("service-intentions", "db", Sources=[{"Name": "web", "Action": "allow"}])

    async def split(self, client: Client) -> None:
        canary = client.random.randint(10, 40)
        splits = [{"Weight": 100 - canary, "ServiceSubset": "v1"}, {"Weight": canary, "ServiceSubset": "v2"}]
        await self.cluster.api().write_entry(client, "service-splitter", "api", Splits=splits)

    async def start_services(self, client: Client) -> None:
        http_port = await listen(HttpApplication().answer)
        for number, version in enumerate(["v1", "v1", "v2"]):
            check = {"HTTP": f"http://{LOOPBACK}:{http_port}/health", "Interval": "1s", "Timeout": "60s"}
            fields = {"Meta": {"version": version}, "Check": check | {"Status": "passing"}}
            await self.start_service(client, f"api-{number}", http_port, {}, 1 + number % 2, fields)
        for number, port in enumerate([http_port, http_port, await listen(answer_unavailable)]):
            await self.start_service(client, f"search-{number}", port, {}, 1)
        await self.start_service(client, "db", await listen(answer_tcp), {}, 2)
        await self.start_service(client, "offline", self.offline.getsockname()[1], {}, 1)
        for number, (name, upstream) in enumerate(reversed(CHAINS.items())):
            port = self.processes.free_port()
            await self.start_service(client, name, port, {upstream: port}, 2 if number in (1, 2) else 1)
        for name, threads in CALLERS.items():
            upstreams = {upstream: endpoints[name].port for upstream, endpoints in self.upstreams.items()}
            await self.start_service(client, name, http_port, upstreams, threads)

    async def start_service(
        self,
        client: Client,
        instance: str,
        port: int,
        upstreams: dict[str, int],
        threads: int,
        fields: dict[str, dict[str, str]] | None = None,
    ) -> None:
        name = instance.partition("-")[0]
        self.public_ports[instance] = self.processes.free_port()
        bindings = [{"DestinationName": upstream, "LocalBindPort": local} for upstream, local in upstreams.items()]
        # The default TCP check would delay the first request by up to its interval.
        checks = [{"CheckID": f"{instance}-proxy", "Name": "Proxy", "TTL": "24h", "Status": "passing"}]
        sidecar = {"Port": self.public_ports[instance], "Checks": checks, "Proxy": {"Upstreams": bindings}}
        service = {"ID": instance, "Name": name, "Port": port, "Connect": {"SidecarService": sidecar}, **(fields or {})}
        # Sidecars also connect directly to servers, as they do on Kubernetes.
        node = SERVERS[0] if name in ("mobile", "ledger") else CLIENT
        await self.cluster.api(node).put(client, "agent/service/register", service | {"Address": LOOPBACK})
        token = await self.cluster.create_token(client, ServiceIdentities=[{"ServiceName": name}])
        self.start_proxy(instance, "--sidecar-for", node, token, threads)

    def start_proxy(self, name: str, role: str, node: str, token: str, threads: int) -> None:
        self.admin.append(Endpoint(self.processes.free_port()))
        self.metrics.append(Endpoint(self.processes.free_port()))
        command = ["lictor-sidecar", role, name, f"--threads={threads}", "--drain=200ms"]
        command += [f"--server=http://{LOOPBACK}:{self.cluster.ports[node]['http']}"]
        command += [f"--admin={LOOPBACK}:{self.admin[-1].port}", f"--metrics={LOOPBACK}:{self.metrics[-1].port}"]
        self.processes.start(name, command, CONSUL_HTTP_TOKEN=token)

    async def start_gateway(self, client: Client, kind: str, name: str, port: int) -> None:
        service = {"Kind": kind, "Name": name, "Address": LOOPBACK, "Port": port}
        await self.cluster.api().put(client, "agent/service/register", service)
        self.start_proxy(name, "--proxy-id", CLIENT, self.cluster.management_token, 2)

    async def start_api_gateway(self, client: Client) -> None:
        write, port = partial(self.cluster.api().write_entry, client), self.processes.free_port()
        await self.processes.run("tls", "ca", "create")
        names = [f"-additional-dnsname={host}" for host in HOSTS]
        await self.processes.run("tls", "cert", "create", "-client", *names)
        directory = self.processes.directory
        certificate, key = ((directory / f"dc1-client-consul-0{suffix}.pem").read_text() for suffix in ("", "-key"))
        await write("inline-certificate", "shop", Certificate=certificate, PrivateKey=key)
        tls = {"Certificates": [{"Kind": "inline-certificate", "Name": "shop"}]}
        await write("api-gateway", "gateway", Listeners=[{"Name": "tls", "Port": port, "Protocol": "http", "TLS": tls}])
        rules = [
            {
                "Matches": [{"Path": {"Match": "prefix", "Value": f"/{version}/{resource}"}}],
                "Filters": {"Headers": [{"Set": {"x-api-version": version}}] if version == "v2" else []},
                "Services": [{"Name": "orders" if resource == "carts" else "api"}],
            }
            for version in ("v1", "v2")
            for resource in RESOURCES
        ]
        context = ssl.create_default_context(cafile=directory / "consul-agent-ca.pem")
        for host in HOSTS:
            await write("http-route", host, Parents=[{"Name": "gateway"}], Hostnames=[host], Rules=rules)
            self.gateways[host] = Endpoint(port, context, host)
        await self.start_gateway(client, "api-gateway", "gateway", port)
        http2 = ssl.create_default_context(cafile=directory / "consul-agent-ca.pem")
        http2.set_alpn_protocols(["h2"])
        await self.start_service(client, "edge", await listen(partial(relay, Endpoint(port, http2, HOSTS[0]))), {}, 1)

    async def start_mesh_gateway(self, client: Client) -> None:
        """Also prepares a Connect-native client, which reaches db directly and through the gateway."""
        api, port = self.cluster.api(), self.processes.free_port()
        await self.start_gateway(client, "mesh-gateway", "mesh-gateway", port)
        roots, leaf = (
            await api.get(client, "agent/connect/ca/roots"),
            await api.get(client, "agent/connect/ca/leaf/web"),
        )
        identity = self.processes.directory / "web.pem"
        identity.write_text(leaf["CertPEM"] + leaf["PrivateKeyPEM"])
        context = ssl.create_default_context(cadata="".join(root["RootCert"] for root in roots["Roots"]))
        # A leaf certificate has a SPIFFE ID instead of a host name.
        context.check_hostname = False
        context.load_cert_chain(identity)
        server_name = f"db.default.dc1.internal.{roots['TrustDomain']}"
        self.native_endpoints = [Endpoint(target, context, server_name) for target in (self.public_ports["db"], port)]
