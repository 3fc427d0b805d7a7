"""Creates, uses and deletes uniquely named objects in the cluster that bench-churn.sh has started.

Each name has a service with a sidecar process, an external node and service, a policy, a token, a session with a lock,
a resolver, two intentions and an HTTP route. One request crosses the API gateway, and one the terminating gateway.
One TLS handshake crosses the mesh gateway. The run fails if any of them does not succeed.
"""

import argparse
import http.client
import json
import ssl
import subprocess
import sys
import time
from contextlib import ExitStack, closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from socket import create_connection
from typing import Any

from http_config import LOOPBACK, Json
from replication import TIMEOUT_SECONDS, wait_until

APP_PORT = 28020
CLIENT_PORT = 28502
MESH_GATEWAY_PORT = 28601
API_GATEWAY_PORT = 28602
FIRST_SIDECAR_PORT = 21000
FIRST_UPSTREAM_PORT = 22000
# Number of names that exist at once.
BATCH = 50


def responds(port: int, host: str) -> bool:
    with closing(http.client.HTTPConnection(LOOPBACK, port, timeout=TIMEOUT_SECONDS)) as connection:
        try:
            connection.request("GET", "/", headers={"Host": host})
            return connection.getresponse().status == http.client.OK
        except (OSError, http.client.HTTPException):
            return False


def completes_handshake(server_name: str) -> bool:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    try:
        with create_connection((LOOPBACK, MESH_GATEWAY_PORT), TIMEOUT_SECONDS) as connection:
            context.wrap_socket(connection, server_hostname=server_name).close()
    except OSError:
        return False
    return True


@dataclass(frozen=True)
class Cluster:
    token: str
    sidecar: str

    def request(self, method: str, path: str, body: Json | None = None, port: int = CLIENT_PORT) -> bytes:
        with closing(http.client.HTTPConnection(LOOPBACK, port, timeout=TIMEOUT_SECONDS)) as connection:
            connection.request(method, path, json.dumps(body) if body else None, {"X-Consul-Token": self.token})
            response = connection.getresponse()
            content = response.read()
        if response.status != http.client.OK:
            sys.exit(f"{method} {path} failed with status {response.status}: {content.decode()}")
        return content

    def put(self, path: str, **fields: Any) -> Any:
        return json.loads(self.request("PUT", f"/v1/{path}", fields) or "null")

    def create(self, name: str, slot: int, cleanup: ExitStack) -> None:
        def delete_later(path: str) -> None:
            cleanup.callback(self.request, "DELETE", f"/v1/{path}")

        def write_entry(kind: str, entry: str, **fields: Any) -> None:
            self.put("config", Kind=kind, Name=entry, **fields)
            delete_later(f"config/{kind}/{entry}")

        external = f"{name}-external"
        policy = self.put("acl/policy", Name=name, Rules=f'key "{name}" {{ policy = "write" }}')["ID"]
        delete_later(f"acl/policy/{policy}")
        token = self.put("acl/token", Policies=[{"ID": policy}], ServiceIdentities=[{"ServiceName": name}])
        delete_later(f"acl/token/{token['AccessorID']}")
        self.put("catalog/register", Node=name, Address=LOOPBACK, Service={"Service": external, "Port": APP_PORT})
        cleanup.callback(self.put, "catalog/deregister", Node=name)
        session = self.put("session/create", Node=name, NodeChecks=[], TTL="1h", Behavior="delete")["ID"]
        cleanup.callback(self.put, f"session/destroy/{session}")
        self.put(f"kv/{name}?acquire={session}")
        sidecar = {
            "Port": FIRST_SIDECAR_PORT + slot,
            "Checks": [{"TTL": "1h", "Status": "passing"}],
            "Proxy": {"Upstreams": [{"DestinationName": external, "LocalBindPort": FIRST_UPSTREAM_PORT + slot}]},
        }
        self.put("agent/service/register", Name=name, Port=APP_PORT, Connect={"SidecarService": sidecar})
        cleanup.callback(self.put, f"agent/service/deregister/{name}")
        write_entry("service-resolver", name, ConnectTimeout="3s")
        write_entry("service-intentions", name, Sources=[{"Name": "api-gateway", "Action": "allow"}])
        write_entry("service-intentions", external, Sources=[{"Name": name, "Action": "allow"}])
        rules = [{"Services": [{"Name": name}]}]
        write_entry("http-route", name, Parents=[{"Name": "api-gateway"}], Hostnames=[f"{name}.test"], Rules=rules)
        self.request("GET", f"/v1/health/service/{name}?cached")
        self.request("GET", f"/v1/agent/connect/ca/leaf/{name}")
        options = f"--server http://{LOOPBACK}:{CLIENT_PORT} --sidecar-for {name} --threads 1 --drain 0s -l off"
        process = subprocess.Popen([self.sidecar, *options.split()], env={"CONSUL_HTTP_TOKEN": token["SecretID"]})
        cleanup.enter_context(process)
        cleanup.callback(process.terminate)

    def churn(self, names: list[str]) -> None:
        domain = json.loads(self.request("GET", "/v1/agent/connect/ca/roots"))["TrustDomain"]
        link = partial(self.put, "config", Kind="terminating-gateway", Name="terminating-gateway")
        with ExitStack() as cleanup:
            link(Services=[{"Name": f"{name}-external"} for name in names])
            cleanup.callback(link, Services=[])
            for slot, name in enumerate(names):
                self.create(name, slot, cleanup)
            for slot, name in enumerate(names):
                wait_until(partial(responds, FIRST_UPSTREAM_PORT + slot, name), f"the upstream of {name}")
                wait_until(partial(completes_handshake, f"{name}.default.dc1.internal.{domain}"), f"TLS to {name}")
                wait_until(partial(responds, API_GATEWAY_PORT, f"{name}.test"), f"the route of {name}")

    def measure(self, name: str, pid: str, port: str) -> str:
        path = "/metrics" if name.endswith("gateway") else "/v1/agent/metrics?format=prometheus"
        series = sum(line[:1].isalpha() for line in self.request("GET", path, port=int(port)).splitlines())
        kibibytes = int(Path(f"/proc/{pid}/status").read_text().split("RssAnon:")[1].split()[0])
        return f"{kibibytes / 1024:.1f} / {len(list(Path(f'/proc/{pid}/fd').iterdir()))} / {series}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for option in ("sidecar", "token"):
        parser.add_argument(f"--{option}", required=True)
    for option in ("names", "rows", "idle-seconds"):
        parser.add_argument(f"--{option}", type=int, required=True)
    parser.add_argument("--process", nargs=3, action="append", required=True, metavar=("NAME", "PID", "PORT"))
    options = parser.parse_args()
    cluster, start = Cluster(options.token, options.sidecar), time.monotonic()
    cluster.put("config", Kind="proxy-defaults", Name="global", Config={"protocol": "http"})
    listener = {"Name": "http", "Port": API_GATEWAY_PORT, "Protocol": "http"}
    cluster.put("config", Kind="api-gateway", Name="api-gateway", Listeners=[listener])

    def print_row(names: int) -> None:
        cells = " | ".join(cluster.measure(*process) for process in options.process)
        snapshot = len(cluster.request("GET", "/v1/snapshot")) / 1000
        print(f"| {names} | {time.monotonic() - start:.0f} | {cells} | {snapshot:.0f} |", flush=True)

    print("\nEach process shows anonymous memory in MiB / file descriptors / metric series.\n")
    print(f"| Names | Seconds | {' | '.join(name for name, _, _ in options.process)} | Snapshot, kB |")
    print("|---" * (len(options.process) + 3) + "|")
    done = 0
    for row in range(options.rows + 1):
        while done < options.names * row / options.rows:
            cluster.churn([f"name-{done + slot}" for slot in range(BATCH)])
            done += BATCH
        print_row(done)
    time.sleep(options.idle_seconds)
    print_row(done)


if __name__ == "__main__":
    main()
