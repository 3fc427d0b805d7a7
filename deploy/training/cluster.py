"""Three servers and one client agent, with ACLs, TLS and gossip encryption."""

import json
from dataclasses import dataclass
from functools import partial
from typing import Any

from http1 import LOOPBACK, Message
from load import Client, Endpoint, Failure, eventually, expect
from processes import Processes

SERVERS = ["server-1", "server-2", "server-3"]
CLIENT = "client-1"


@dataclass(frozen=True)
class Api:
    endpoint: Endpoint
    token: str

    async def send(self, client: Client, method: str, path: str, body: object = b"", status: int = 200) -> Message:
        headers = {"Host": LOOPBACK, "User-Agent": "Go-http-client/1.1", "X-Consul-Token": self.token}
        data = body if isinstance(body, bytes) else json.dumps(body).encode()
        response = await client.send(self.endpoint, Message(f"{method} /v1/{path} HTTP/1.1", headers, data))
        if response.status != status:
            raise Failure(f"{method} /v1/{path}: expected {status}, got {response.status} {response.body[:300]!r}")
        return response

    async def get(self, client: Client, path: str) -> Any:
        return json.loads((await self.send(client, "GET", path)).body)

    async def put(self, client: Client, path: str, body: object = b"") -> Any:
        return json.loads((await self.send(client, "PUT", path, body)).body or b"null")

    async def write_entry(self, client: Client, kind: str, name: str, **fields: object) -> None:
        expect(f"{kind} {name}", await self.put(client, "config", {"Kind": kind, "Name": name, **fields}), True)


class Cluster:
    def __init__(self, processes: Processes) -> None:
        self.processes = processes
        self.ports = {
            node: {name: processes.free_port() for name in ("http", "dns", "server", "serf_lan")}
            for node in [*SERVERS, CLIENT]
        }
        self.management_token = ""

    def api(self, node: str = CLIENT, token: str | None = None) -> Api:
        return Api(Endpoint(self.ports[node]["http"]), token or self.management_token)

    async def start(self) -> None:
        joins = [f"-retry-join={LOOPBACK}:{self.ports[node]['serf_lan']}" for node in SERVERS]
        await self.processes.run("init", "-servers=3", "-clients=1", *joins, "cluster")
        self.management_token = (self.processes.directory / "cluster/management.token").read_text().strip()
        for node, ports in self.ports.items():
            settings = {
                "bind_addr": LOOPBACK,
                "ports": ports | {"serf_wan": -1, "grpc_tls": -1},
                "limits": {"http_max_conns_per_client": 0},
                "telemetry": {"prometheus_retention_time": "1m"},
            }
            command = ["lictor", "agent", "-config-dir=.", "-retry-interval=1s", "-hcl", json.dumps(settings)]
            # The client agent needs the servers to leave the cluster.
            self.processes.start(node, command, f"cluster/{node}", stop_order=1 if node == CLIENT else 2)
        with Client("cluster") as client:
            for node in self.ports:
                await eventually(partial(self.check_members, client, node))

    async def check_members(self, client: Client, node: str) -> None:
        expect("Raft peers", len(await self.api(node).get(client, "status/peers")), len(SERVERS))
        expect("catalog nodes", len(await self.api(node).get(client, "catalog/nodes")), len(self.ports))

    async def create_token(self, client: Client, **fields: object) -> str:
        token: str = (await self.api().put(client, "acl/token", fields))["SecretID"]
        for node in self.ports:
            await eventually(partial(self.api(node, token).get, client, "acl/token/self?stale"))
        return token

    async def command(self, *arguments: str, node: str = CLIENT) -> str:
        address = f"{LOOPBACK}:{self.ports[node]['http']}"
        return await self.processes.run(*arguments, CONSUL_HTTP_ADDR=address, CONSUL_HTTP_TOKEN=self.management_token)
