"""Traffic through sidecars and gateways. Successful requests dominate, and a few percent are errors."""

import contextlib
import socket
import struct
from functools import partial

from applications import TCP_HEADER, checksum, grpc_message
from http1 import LOOPBACK, Headers, Message, read_message
from load import CORPUS, Client, Endpoint, Mix, Operation, Stream, eventually, expect
from mesh import HOSTS, RESOURCES, Mesh

METHODS = ["GET"] * 24 + ["POST"] * 9 + ["PUT"] * 3 + ["PATCH", "DELETE", "DELETE", "HEAD"]
STATUSES = [200] * 92 + [201] * 4 + [404] * 2 + [400, 409]
QUERIES = ["", "", "", "?limit=50&offset=100", "?q=red%20shoes&sort=-price", "?fields=id,name&preview"]
OPTIONAL_HEADERS = [
    ("Accept", "application/json, text/plain, */*"),
    ("Accept-Encoding", "gzip, deflate, br"),
    ("Accept-Language", "en-US,en;q=0.9,de;q=0.7"),
    ("Authorization", "Bearer {id}.{id}{id}{id}{id}.{id}"),
    ("Cache-Control", "no-cache"),
    ("Connection", "keep-alive"),
    ("Cookie", "sid={id}; theme=dark; consent=necessary%2Cstatistics"),
    ("If-None-Match", 'W/"{id}"'),
    ("Origin", "https://www.shop.test"),
    ("Referer", "https://www.shop.test/products/{id}"),
    ("Sec-Fetch-Mode", "cors"),
    ("traceparent", "00-{id}-00f067aa0ba902b7-01"),
    ("x-b3-traceid", "{id}"),
    ("x-canary", "never"),
    ("X-Forwarded-For", "203.0.113.7, 198.51.100.24"),
    ("X-Request-Id", "{id}"),
    ("X-Tenant", "acme"),
]
USER_AGENTS = ["Go-http-client/1.1", "okhttp/4.12.0", "Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko Firefox/128.0"]


def request_headers(client: Client, host: str) -> Headers:
    optional = client.random.sample(OPTIONAL_HEADERS, int(client.random.triangular(0, len(OPTIONAL_HEADERS) + 1, 3)))
    identifier = client.identifier()
    headers = {name: value.replace("{id}", identifier) for name, value in optional}
    return {"Host": host, "User-Agent": client.random.choice(USER_AGENTS), **headers}


async def rest_call(client: Client, endpoint: Endpoint, host: str, large: bool = False, close: bool = False) -> None:
    choose, chance = client.random.choice, client.random.random
    method, status, headers = choose(METHODS), choose(STATUSES), request_headers(client, host)
    path = f"/{choose(['v1', 'v2'])}/{choose(RESOURCES)}{choose(['', f'/{client.size(5000)}'])}{choose(QUERIES)}"
    size, body = client.random.randint(100_000, 1_000_000) if large else client.size(600), b""
    if method in ("POST", "PUT", "PATCH"):
        body, size = CORPUS[:size], client.size(150)
        headers["Content-Type"] = "application/json"
    headers["X-Reply"] = f"{status} {size} {client.random.randint(2, 6)} {int(chance() < 0.15)}"
    if close or chance() < 0.02:
        headers["Connection"] = "close"
    request = Message(f"{method} {path} HTTP/1.1", headers, body)
    response = await client.send(endpoint, request, chunked=bool(body) and chance() < 0.15)
    expect(request.line, (response.status, response.headers.get("x-lictor-reason")), (status, None))
    expect(f"{request.line}: request checksum", response.headers.get("x-checksum"), checksum(body))
    expect(f"{request.line}: response body", response.body, b"" if method == "HEAD" else CORPUS[:size])


async def round_trip(stream: Stream, request_size: int, response_size: int) -> None:
    reader, writer = stream
    writer.write(TCP_HEADER.pack(request_size, response_size) + CORPUS[:request_size])
    expect("TCP response", await reader.readexactly(response_size), CORPUS[:response_size])


def reset(stream: Stream) -> None:
    stream[1].get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    stream[1].transport.abort()


class MeshTraffic:
    def __init__(self, mesh: Mesh) -> None:
        self.mesh = mesh

    def upstream(self, client: Client, service: str) -> Endpoint:
        return client.random.choice(list(self.mesh.upstreams[service].values()))

    async def rest(self, service: str, client: Client, large: bool = False) -> None:
        await rest_call(client, self.upstream(client, service), f"{service}.virtual.consul", large)

    async def gateway(self, client: Client, large: bool = False, close: bool = False) -> None:
        host = client.random.choice(HOSTS)
        await rest_call(client, self.mesh.gateways[host], host, large, close)

    async def gateway_http2(self, client: Client, large: bool = False) -> None:
        await rest_call(client, self.upstream(client, "edge"), HOSTS[0], large)

    async def grpc(self, client: Client, status: int = 200, median: int = 200) -> None:
        size, method = client.size(median), client.random.choice(["Authorize", "Capture", "GetBalance", "ListRefunds"])
        headers = {"Host": "payments", "Content-Type": "application/grpc", "TE": "trailers", "grpc-timeout": "60S"}
        headers |= {"User-Agent": "grpc-go/1.64.0", "x-trace": client.identifier(), "X-Reply": f"{status} {size} 1 1"}
        request = Message(f"POST /shop.v1.Payments/{method} HTTP/1.1", headers, grpc_message(client.size(median // 2)))
        response = await client.send(self.upstream(client, "payments"), request, chunked=True)
        expect(
            request.line, (response.status, response.trailers), (200, {"grpc-status": "0" if status == 200 else "5"})
        )
        expect(f"{request.line}: request checksum", response.headers.get("x-checksum"), checksum(request.body))
        expect(f"{request.line}: response message", response.body, grpc_message(size))

    async def outcome(self, service: str, prefix: str, status: int, reason: str | None, client: Client) -> None:
        host = HOSTS[0] if service == "gateway" else service
        endpoint = self.mesh.gateways[host] if service == "gateway" else self.upstream(client, service)
        request = Message(f"GET {prefix}/{client.identifier()} HTTP/1.1", request_headers(client, host))
        response = await client.send(endpoint, request)
        expect(
            f"{service}: {request.line}", (response.status, response.headers.get("x-lictor-reason")), (status, reason)
        )

    async def search(self, client: Client) -> None:
        request = Message("GET /v1/search HTTP/1.1", request_headers(client, "search"))
        response = await client.send(self.upstream(client, "search"), request)
        # The failing instance still gets trial requests.
        expect("search: status", response.status in (200, 503), True)
        expect("search: reason", response.headers.get("x-lictor-reason"), None)

    async def malformed(self, client: Client) -> None:
        reader, writer = await self.upstream(client, "api").connect()
        with contextlib.closing(writer):
            fields = client.random.choice([b"Accept: */*", b"Host: api\r\nno colon", b"Host: api\r\nContent-Length: x"])
            writer.write(b"GET / HTTP/1.1\r\n%b\r\n\r\n" % fields)
            expect("malformed request", (await read_message(reader)).status, 400)

    async def abort(self, service: str, client: Client) -> None:
        reader, writer = stream = await self.upstream(client, service).connect()
        headers = {"Host": service, "X-Reply": f"200 {len(CORPUS)} 2 0"}
        writer.write(Message("GET /v1/images/1 HTTP/1.1", headers).encode_request())
        expect("aborted download", (await read_message(reader, has_body=False)).status, 200)
        reset(stream)

    async def change_health(self, client: Client) -> None:
        # api-1 remains healthy in the same subset, so no request fails.
        for state in ("fail", "pass"):
            await self.mesh.cluster.api().put(client, f"agent/check/{state}/api-0-proxy")
            await self.rest("api", client)

    async def scrape(self, client: Client) -> None:
        request = Message("GET /metrics HTTP/1.1", {"Host": LOOPBACK, "Connection": "close"})
        expect(request.line, (await client.send(client.random.choice(self.mesh.metrics), request)).status, 200)

    async def tcp(self, trips: int, client: Client, median: int = 100, abort: bool = False) -> None:
        stream = await self.mesh.upstreams["db"]["web"].connect()
        with contextlib.closing(stream[1]):
            for _ in range(trips):
                await round_trip(stream, client.size(median), client.size(4 * median))
            if abort:
                # The sidecars cannot reuse the TLS connection, so a later stream needs a full handshake.
                reset(stream)
            else:
                stream[1].write_eof()
                expect("end of the TCP stream", await stream[0].read(), b"")

    async def bulk(self, _: Client) -> None:
        stream = await self.mesh.upstreams["db"]["web"].connect()
        with contextlib.closing(stream[1]):
            for _round in range(2):
                await round_trip(stream, len(CORPUS), 16)
                await round_trip(stream, 16, len(CORPUS))

    async def native(self, index: int, client: Client) -> None:
        stream = await self.mesh.native_endpoints[index].connect()
        with contextlib.closing(stream[1]):
            for _ in range(8):
                await round_trip(stream, client.size(200), client.size(2000))

    async def tcp_denied(self, _: Client) -> None:
        with contextlib.suppress(ConnectionResetError):
            reader, writer = await self.mesh.upstreams["db"]["mobile"].connect()
            with contextlib.closing(writer):
                writer.write(TCP_HEADER.pack(0, 1))
                expect("denied TCP stream", await reader.read(1), b"")

    async def await_routes(self) -> None:
        """Waits until all paths work, because a ready sidecar may not know all endpoints yet."""
        operations: list[Operation] = [partial(self.rest, "api"), partial(self.rest, "orders"), self.grpc, self.gateway]
        operations += [self.search, self.gateway_http2, partial(self.tcp, 1), partial(self.native, 1)]
        operations += [partial(self.outcome, "offline", "/v1", 503, "dial_failed")]
        with Client("routes") as client:
            for operation in operations * 8:
                await eventually(partial(operation, client))

    def mixes(self) -> dict[str, Mix]:
        changes: dict[Operation, int] = {self.mesh.split: 10, self.change_health: 10, self.scrape: 20}
        http1: dict[Operation, int] = {
            partial(self.rest, "api"): 24_000,
            partial(self.rest, "api", large=True): 150,
            partial(self.outcome, "api", "/admin", 403, "denied"): 200,
            partial(self.outcome, "api", "/flaky", 200, None): 150,
            partial(self.outcome, "api", "/slow", 504, "request_timeout"): 40,
            partial(self.outcome, "offline", "/v1", 503, "dial_failed"): 60,
            partial(self.abort, "api"): 40,
            self.search: 2000,
            self.malformed: 60,
        }
        http2: dict[Operation, int] = {
            partial(self.rest, "orders"): 5000,
            partial(self.rest, "orders", large=True): 40,
            # The denial comes from api, so orders forwards it as an application response without a reason.
            partial(self.outcome, "orders", "/admin", 403, None): 60,
            partial(self.abort, "orders"): 20,
            self.grpc: 5000,
            partial(self.grpc, median=20_000): 60,
            partial(self.grpc, status=404): 100,
        }
        gateway: dict[Operation, int] = {
            self.gateway: 6000,
            partial(self.gateway, large=True): 40,
            partial(self.gateway, close=True): 300,
            self.gateway_http2: 5000,
            partial(self.gateway_http2, large=True): 40,
            partial(self.outcome, "gateway", "/unknown", 404, "no_route"): 100,
        }
        tcp: dict[Operation, int] = {
            partial(self.tcp, 200): 100,
            partial(self.tcp, 2): 2000,
            partial(self.tcp, 1, abort=True): 400,
            partial(self.native, 0): 100,
            partial(self.native, 1): 100,
            self.bulk: 25,
            self.tcp_denied: 40,
        }
        return {
            "http/1.1": Mix(48, http1 | changes),
            "http/2, grpc": Mix(48, http2 | changes),
            "api gateway": Mix(24, gateway | changes),
            "tcp, tls": Mix(16, tcp),
        }
