"""Peers the clusters that bench-peering.sh has started, and measures a health change of one exported service.

A sample starts before the request that fails or passes a check in the exporter. It ends when a blocking query in the
importer returns the new status. For the importer's sidecar, it ends with the first response after a passed check,
or at the start of the first failed call.
"""

import argparse
import http.client
import json
import socket
import statistics
import sys
import threading
import time
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

from replication import DESTINATION, SIDECAR_PORT, Agent, Samples, wait_until

SERVICES = [DESTINATION, *(f"service-{number}" for number in range(1, 1_000))]
GRPC_TLS_PORT = 8503
# Lets the servers finish the previous change.
PAUSE_SECONDS = 0.1
# After the loss of its last instance, a sidecar holds calls for 5 seconds. A call that is held this long counts as failed.
CALL_TIMEOUT_SECONDS = 0.25


class Exporter(Agent):
    """Accepts the empty responses of the agent endpoints."""

    def receive(self) -> Any:
        try:
            return super().receive()
        except json.JSONDecodeError as error:
            if error.doc:
                raise
            return None


class Relay:
    """Forwards TCP connections to the exporter, and counts the bytes from it."""

    def __init__(self, exporter: str) -> None:
        self.exporter, self.exported_bytes = exporter, 0
        self.listener = socket.create_server((exporter, 0))
        self.address = f"{exporter}:{self.listener.getsockname()[1]}"
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            importer, exporter = self.listener.accept()[0], socket.create_connection((self.exporter, GRPC_TLS_PORT))
            for direction in ((importer, exporter, False), (exporter, importer, True)):
                threading.Thread(target=self.forward, args=direction, daemon=True).start()

    def forward(self, source: socket.socket, destination: socket.socket, is_counted: bool) -> None:
        with suppress(OSError):
            destination.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 16):
                if is_counted:
                    self.exported_bytes += len(data)
                destination.sendall(data)
        with suppress(OSError):
            destination.shutdown(socket.SHUT_RDWR)


@dataclass(kw_only=True)
class RelayedSamples(Samples):
    relay: Relay

    def read_counter(self) -> int:
        return self.relay.exported_bytes


class Peering:
    """An exporter, and an importer that dials it through a relay."""

    def __init__(self, exporter: str, importer: str) -> None:
        self.exporter, self.importer, self.relay = Exporter(exporter), Agent(importer), Relay(exporter)
        self.is_passing = True

    def register(self, node: str, service: dict[str, Any]) -> None:
        check = {"Name": service["Service"], "ServiceID": service["Service"], "Status": "passing"}
        body = {"Node": node, "Address": self.exporter.address, "Service": service, "Check": check}
        self.exporter.request("PUT", "/v1/catalog/register", body)

    def fill(self) -> None:
        sidecar = {"Port": SIDECAR_PORT, "Check": {"Name": "alias", "AliasService": DESTINATION}}
        check = {"CheckID": DESTINATION, "TTL": "1h", "Status": "passing"}
        measured = {"Name": DESTINATION, "Port": 28020, "Check": check, "Connect": {"SidecarService": sidecar}}
        self.exporter.request("PUT", "/v1/agent/service/register?replace-existing-checks=true", measured)
        for name in SERVICES[1:]:
            self.register(name, {"Service": name, "Port": 80})
            proxy = {"DestinationServiceName": name, "DestinationServiceID": name}
            self.register(name, {"Kind": "connect-proxy", "Service": f"{name}-sidecar-proxy", "Port": 20000, "Proxy": proxy})
        # Consul exports mesh endpoints only with a gateway. This one has the port of the measured service's sidecar.
        # A real gateway would reject calls to the failed service, even if the importer's sidecar had missed the change.
        self.register("gateway", {"Kind": "mesh-gateway", "Service": "gateway", "Port": SIDECAR_PORT})
        sources = [{"Name": "caller", "Peer": "importer", "Action": "allow"}]
        self.exporter.request("PUT", "/v1/config", {"Kind": "service-intentions", "Name": DESTINATION, "Sources": sources})

    def export(self) -> None:
        request = {"PeerName": "importer", "ServerExternalAddresses": [self.relay.address]}
        token = self.exporter.request("POST", "/v1/peering/token", request)
        services = [{"Name": name, "Consumers": [{"Peer": "importer"}]} for name in SERVICES]
        self.exporter.request("PUT", "/v1/config", {"Kind": "exported-services", "Name": "default", "Services": services})
        self.importer.request("POST", "/v1/peering/establish", {"PeerName": "exporter", **token})
        paths = [f"/v1/health/{view}/{name}?peer=exporter&passing" for view in ("service", "connect") for name in SERVICES]
        # Consul's import has a random order and can take a minute, so each step of it gets its own timeout.
        probes = paths[::100]
        for count in range(1, len(probes) + 1):
            wait_until(partial(self.has_imported, probes, count), f"more imported services on {self.importer.address}")
        for path in paths:
            wait_until(partial(self.has_imported, [path], 1), f"{path} on {self.importer.address}")

    def has_imported(self, paths: list[str], count: int) -> bool:
        if sum(bool(self.importer.request("GET", path)) for path in paths) >= count:
            return True
        # Frequent polls would slow the import.
        time.sleep(0.5)
        return False

    def send_change(self) -> None:
        self.is_passing = not self.is_passing
        self.exporter.send("PUT", f"/v1/agent/check/{'pass' if self.is_passing else 'fail'}/{DESTINATION}")

    def time_query(self) -> float:
        path = f"/v1/health/service/{DESTINATION}?peer=exporter"

        def is_current(rows: Any) -> bool:
            return [check["Status"] for row in rows for check in row["Checks"]] == ["passing" if self.is_passing else "critical"]

        def watch() -> None:
            self.importer.send("GET", f"{path}&index={self.importer.index}&wait=10s")

        def is_imported() -> bool:
            if is_current(self.importer.receive()):
                return True
            watch()
            return False

        wait_until(lambda: is_current(self.importer.request("GET", path)), f"the previous change on {self.importer.address}")
        watch()
        start = time.perf_counter()
        self.send_change()
        wait_until(is_imported, f"the health change on {self.importer.address}")
        elapsed = time.perf_counter() - start
        self.exporter.receive()
        return elapsed

    def time_sidecar(self, port: int) -> float:
        end = 0.0

        def is_current() -> bool:
            nonlocal end
            called = time.perf_counter()
            has_response = call(port)
            end = time.perf_counter() if has_response else called
            return has_response == self.is_passing

        wait_until(is_current, f"the sidecar's calls to {'succeed' if self.is_passing else 'fail'} before a change")
        start = time.perf_counter()
        self.send_change()
        wait_until(is_current, f"the sidecar's calls to {'succeed' if self.is_passing else 'fail'}")
        self.exporter.receive()
        return end - start


def call(port: int) -> bool:
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=CALL_TIMEOUT_SECONDS)) as connection:
        try:
            connection.request("GET", "/")
            response = connection.getresponse()
            response.read()
        except (OSError, http.client.HTTPException):
            return False
        return response.status == http.client.OK


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for product in ("--lictor", "--consul"):
        parser.add_argument(product, nargs=2, required=True, metavar=("EXPORTER", "IMPORTER"))
    parser.add_argument("--upstream-port", type=int, required=True, help="port of the upstream in lictor's importer")
    parser.add_argument("--rounds", type=int, required=True)
    parser.add_argument("--seconds", type=float, required=True, help="duration of one row in one round")
    options = parser.parse_args()

    lictor, consul = Peering(*options.lictor), Peering(*options.consul)
    # Consul is first, so that lictor's connections do not idle during its slow import.
    for peering in (consul, lictor):
        peering.fill()
        peering.export()
    time_sidecar = partial(lictor.time_sidecar, options.upstream_port)
    rows = [
        RelayedSamples("lictor, blocking query", lictor.time_query, PAUSE_SECONDS, "lictor", relay=lictor.relay),
        RelayedSamples("Consul, blocking query", consul.time_query, PAUSE_SECONDS, "consul", relay=consul.relay),
        RelayedSamples("lictor, sidecar", time_sidecar, PAUSE_SECONDS, "lictor", relay=lictor.relay),
    ]
    for samples in rows:
        # Two discarded samples prove both changes, and wait for the start-up work.
        for _ in range(2):
            samples.take()
            time.sleep(PAUSE_SECONDS)
    for _ in range(options.rounds):
        for samples in rows:
            samples.run_round(options.seconds)
    if not all(samples.wan_bytes for samples in rows):
        sys.exit("A peering stream bypassed its relay.")

    print(f"\n| Health change, {len(SERVICES):,} exported services | Samples | p50, ms | p99, ms | Maximum, ms | Bytes per change |")
    print("|---|---|---|---|---|---|")
    for samples in rows:
        print(samples.row())
    ours, peer = rows[:2]
    time_ratio = statistics.median(ours.seconds) / statistics.median(peer.seconds)
    bytes_ratio = (ours.wan_bytes / len(ours.seconds)) / (peer.wan_bytes / len(peer.seconds))
    print(f"\nBlocking query, lictor divided by Consul: median time {time_ratio:.2f}, bytes {bytes_ratio:.2f}")


if __name__ == "__main__":
    main()
