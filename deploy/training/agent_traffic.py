"""Traffic to the HTTP API, DNS and the CLI. Clients use all agents, so most writes are forwarded to the leader."""

import asyncio
import base64
import json
import socket
import struct
from functools import partial
from urllib.parse import quote

from cluster import CLIENT, SERVERS, Api, Cluster
from http1 import LOOPBACK
from load import CORPUS, Client, Mix, eventually, expect

FOLDERS, KEYS_PER_FOLDER = 10, 12
SERVICES, INSTANCES = 12, 5
DNS_A, DNS_SRV, NXDOMAIN = 1, 33, 3
RULES = """
key_prefix "" { policy = "read" }
key_prefix "apps/" { policy = "write" }
key_prefix "secrets/" { policy = "deny" }
node_prefix "" { policy = "read" }
service_prefix "" { policy = "read" }
service_prefix "job-" { policy = "write" }
session_prefix "" { policy = "write" }
"""
TEMPLATE = """{{ range service "shop-1" }}server {{ .Node }} {{ .Address }}:{{ .Port }}
{{ end }}{{ range ls "config/0" }}{{ .Key | toUpper }}={{ .Value }}
{{ end }}{{ keyOrDefault "config/missing" "default" }}"""
COMMANDS = {
    "kv get config/0/setting-0": CORPUS[:10].decode(),
    "kv put apps/cli value": "Success",
    "kv export config/1": "config/1/setting-0",
    "template -once -dry -template=hosts.tpl": "SETTING-0=",
    "members": CLIENT,
    "catalog services": "shop-1",
    "config read -kind=service-router -name=api": "/flaky",
    "intention check web db": "Allowed",
    "operator raft list-peers": "leader",
}
STATUS_PATHS = ["status/leader", "agent/self", "agent/members", "agent/services", "agent/checks", "catalog/services"]
STATUS_PATHS += ["catalog/nodes", "health/state/critical", "config/service-defaults", "discovery-chain/api"]
STATUS_PATHS += ["connect/intentions", "health/connect/api", "agent/metrics", "agent/metrics?format=prometheus"]


def setting(folder: int, number: int) -> tuple[str, bytes]:
    return f"config/{folder}/setting-{number}", CORPUS[: 10 + number**3 + folder]


def set_operation(key: str, value: bytes) -> object:
    return {"KV": {"Verb": "set", "Key": key, "Value": base64.b64encode(value).decode()}}


class AgentTraffic:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.token = cluster, ""

    def api(self, client: Client) -> Api:
        return self.cluster.api(client.random.choice([*SERVERS, CLIENT]), self.token)

    async def load_data(self) -> None:
        api = self.cluster.api()
        (self.cluster.processes.directory / "hosts.tpl").write_text(TEMPLATE)
        with Client("data") as client:
            for folder in range(FOLDERS):
                await api.put(client, "txn", [set_operation(*setting(folder, key)) for key in range(KEYS_PER_FOLDER)])
            for service in range(SERVICES):
                for number in range(INSTANCES):
                    await self.register_instance(client, service, number)
            await api.put(client, "acl/policy", {"Name": "application", "Rules": RULES})
            # Every server that knows this token has also applied the data, so stale reads find it.
            self.token = await self.cluster.create_token(client, Policies=[{"Name": "application"}])

    async def register_instance(self, client: Client, service: int, number: int) -> None:
        name, tags = f"shop-{service}", ["http", "primary" if number == 0 else "replica"]
        instance = {"ID": name, "Service": name, "Port": 8000 + service, "Tags": tags, "Meta": {"zone": f"z{number}"}}
        check = {"CheckID": name, "Name": "HTTP", "ServiceID": name, "Status": "passing", "Output": client.identifier()}
        body = {"Node": f"vm-{number}", "Address": f"192.0.2.{number + 1}", "Service": instance, "Check": check}
        expect("catalog registration", await self.cluster.api().put(client, "catalog/register", body), True)

    async def read(self, client: Client) -> None:
        key, value = setting(client.random.randrange(FOLDERS), client.random.randrange(KEYS_PER_FOLDER))
        query = client.random.choice(["", "", "", "?stale", "?stale", "?consistent", "?raw"])
        body = (await self.api(client).send(client, "GET", f"kv/{key}{query}")).body
        expect(key, body if query == "?raw" else base64.b64decode(json.loads(body)[0]["Value"]), value)

    async def read_folder(self, client: Client) -> None:
        query = client.random.choice(["recurse", "recurse&stale", "keys&separator=/"])
        path = f"kv/config/{client.random.randrange(FOLDERS)}/?{query}"
        expect(path, len(await self.api(client).get(client, path)), KEYS_PER_FOLDER)

    async def write(self, client: Client) -> None:
        key = f"apps/{client.name}/{'state/' * client.random.randrange(6)}{client.random.randrange(40)}"
        expect(key, await self.api(client).put(client, f"kv/{key}", CORPUS[: client.size(200)]), True)

    async def transact(self, client: Client) -> None:
        api, prefix = self.api(client), f"apps/{client.name}/batch/"
        writes = [set_operation(f"{prefix}{n}", CORPUS[: client.size(100)]) for n in range(client.random.randint(2, 9))]
        results = (await api.put(client, "txn", writes))["Results"]
        expect("transaction results", len(results), len(writes))
        for outcome in (True, False):
            path = f"kv/{prefix}0?cas={results[0]['KV']['ModifyIndex']}"
            expect(path, await api.put(client, path, client.identifier().encode()), outcome)
        await api.send(client, "DELETE", f"kv/{prefix}?recurse")

    async def wake(self, client: Client, path: str, write_path: str, body: object, marker: str) -> None:
        """Checks that a write ends the blocking queries on all agents."""
        index = (await self.api(client).send(client, "GET", path)).headers["x-consul-index"]

        async def watch(node: str) -> None:
            api, seen = self.cluster.api(node, self.token), index
            with Client(node) as watcher:
                while marker.encode() not in (response := await api.send(watcher, "GET", f"{path}&index={seen}")).body:
                    seen = response.headers["x-consul-index"]

        async with asyncio.TaskGroup() as group:
            for node in self.cluster.ports:
                group.create_task(watch(node))
            # This round trip gives the queries time to block.
            await self.read(client)
            await self.cluster.api().put(client, write_path, body)

    async def watch_key(self, client: Client) -> None:
        key, value = f"kv/apps/{client.name}/watched", client.identifier()
        await self.api(client).put(client, key, b"pending")
        await self.wake(client, f"{key}?raw", key, value.encode(), value)

    async def lock(self, client: Client) -> None:
        api, key = self.api(client), f"kv/apps/{client.name}/leader"
        session = (await api.put(client, "session/create", {"Name": client.name, "TTL": "120s", "LockDelay": "0s"}))[
            "ID"
        ]
        for path in (f"{key}?acquire={session}", f"session/renew/{session}", f"{key}?release={session}"):
            expect(path, bool(await api.put(client, path)), True)
        await api.put(client, f"session/destroy/{session}")

    async def rejected(self, client: Client) -> None:
        requests = [("GET", "kv/secrets/key", 403), ("PUT", "kv/config/key", 403), ("PUT", "txn", 400)]
        requests += [("GET", "kv/config/missing", 404)] * 3 + [("GET", "kv/config/0?index=x", 400)]
        method, path, status = client.random.choice(requests)
        await self.api(client).send(client, method, path, b"{" if method == "PUT" else b"", status)

    async def run_job(self, client: Client) -> None:
        api, name, note = self.cluster.api(CLIENT, self.token), f"job-{client.name}", client.identifier()
        service = {"Name": name, "Port": 9000, "Tags": ["batch"], "Meta": {"run": note[:8]}, "Check": {"TTL": "10m"}}
        await api.put(client, "agent/service/register", service)
        update = {"Status": "passing", "Output": note}
        await self.wake(client, f"health/service/{name}?passing", f"agent/check/update/service:{name}", update, note)
        for _ in range(8):
            await api.put(client, f"agent/check/update/service:{name}", update)
        await api.put(client, f"agent/service/deregister/{name}")

    async def update_instance(self, client: Client) -> None:
        await self.register_instance(client, client.random.randrange(SERVICES), client.random.randrange(INSTANCES))

    async def discover(self, client: Client) -> None:
        queries = [("health/service/{}?" + query, INSTANCES) for query in ("passing", "passing&stale", "cached")]
        queries += [("catalog/service/{}", INSTANCES), ("health/checks/{}", INSTANCES)]
        queries += [("health/service/{}?passing&tag=replica", INSTANCES - 1)]
        queries += [("health/service/{}?filter=" + quote('Service.Meta.zone == "z1" and "http" in Service.Tags'), 1)]
        queries += [("catalog/service/{}?filter=" + quote('Node matches "^vm-[01]$"'), 2)]
        pattern, count = client.random.choice(queries)
        path = pattern.format(f"shop-{client.random.randrange(SERVICES)}")
        expect(path, len(await self.api(client).get(client, path)), count)

    async def inspect(self, client: Client) -> None:
        await self.cluster.api(client.random.choice([*SERVERS, CLIENT])).send(
            client, "GET", client.random.choice(STATUS_PATHS)
        )

    async def sign(self, client: Client) -> None:
        name = f"job-{client.identifier()[:8]}"
        expect(
            "leaf certificate", (await self.api(client).get(client, f"agent/connect/ca/leaf/{name}"))["Service"], name
        )

    async def resolve(self, client: Client) -> None:
        service = f"shop-{client.random.randrange(SERVICES)}"
        questions = [(f"{service}.service", DNS_A, 0)] * 10 + [(f"{service}.service.dc1", DNS_SRV, 0)] * 4
        questions += [(f"primary.{service}.service", DNS_A, 0), (f"_{service}._tcp.service", DNS_SRV, 0)]
        questions += [("vm-1.node", DNS_A, 0), ("missing.service", DNS_A, NXDOMAIN)]
        name, record_type, code = client.random.choice(questions)
        identifier, edns = client.random.getrandbits(16), client.random.getrandbits(1)
        query = struct.pack("!6H", identifier, 0x0100, 1, 0, 0, edns)
        query += b"".join(bytes([len(label)]) + label.encode() for label in f"{name}.consul.".split("."))
        query += struct.pack("!2H", record_type, 1) + edns * struct.pack("!BHHIH", 0, 41, 1232, 0, 0)
        with socket.socket(type=socket.SOCK_DGRAM) as udp:
            udp.setblocking(False)
            udp.connect((LOOPBACK, self.cluster.ports[client.random.choice([CLIENT, SERVERS[1]])]["dns"]))
            udp.send(query)
            response = await asyncio.get_running_loop().sock_recv(udp, 4096)
        echoed, flags, _, answers = struct.unpack_from("!4H", response)
        expect(f"DNS ID, code and answer for {name}", (echoed, flags & 15, answers > 0), (identifier, code, code == 0))

    async def run_commands(self, _: Client) -> None:
        for command, text in COMMANDS.items():
            expect(f"{text!r} in 'lictor {command}'", text in await self.cluster.command(*command.split()), True)

    async def restore(self, client: Client) -> None:
        api, key = self.cluster.api(SERVERS[0]), "kv/apps/restored"
        await api.put(client, key, b"1")
        await self.cluster.command("snapshot", "save", "backup.snap", node=SERVERS[0])
        await api.put(client, key, b"2")
        await self.cluster.command("snapshot", "restore", "backup.snap", node=SERVERS[0])

        async def check(node: str) -> None:
            expect(f"restored value on {node}", await self.cluster.api(node).get(client, f"{key}?raw&stale"), 1)

        for node in SERVERS:
            await eventually(partial(check, node))

    def mixes(self) -> dict[str, Mix]:
        return {
            "kv": Mix(
                48,
                {
                    self.read: 12_000,
                    self.write: 6000,
                    self.read_folder: 1200,
                    self.transact: 300,
                    self.watch_key: 250,
                    self.lock: 150,
                    self.rejected: 500,
                },
            ),
            "discovery": Mix(
                32,
                {
                    self.discover: 6000,
                    self.resolve: 8000,
                    self.update_instance: 600,
                    self.inspect: 400,
                    self.run_job: 100,
                    self.sign: 40,
                },
            ),
            "cli": Mix(2, {self.run_commands: 3}),
            "snapshot": Mix(1, {self.restore: 1}),
        }
