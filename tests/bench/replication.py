"""Measures the replication of intentions between the datacenters that bench-replication.sh has started.

A sample starts before a write to the primary's leader. It ends when a blocking query on a follower of the
secondary returns the new intention, or when a sidecar of the secondary rejects a new connection.
"""

import argparse
import http.client
import json
import math
import os
import socket
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

INTENTIONS = 10_000
DESTINATIONS = {"spread": 1_000, "single": 1}
# All measured writes go to this destination, which has the sidecar.
DESTINATION = "destination-0"
SIDECAR_PORT = 21000
FILL_CONNECTIONS = 32
TIMEOUT_SECONDS = 60
LICTOR_PAUSE_SECONDS = 0.02
# Consul replicates at most five times per second. With a shorter pause, samples would measure that rate limit.
CONSUL_PAUSE_SECONDS = 0.2
INTENTIONS_PATH = "/v1/connect/intentions"


class Agent:
    """One HTTP connection to an agent."""

    def __init__(self, address: str) -> None:
        self.address = address
        self.connection = http.client.HTTPConnection(address, 8500, timeout=TIMEOUT_SECONDS)
        self.index = "0"

    def send(self, method: str, path: str, body: object = None) -> None:
        self.connection.request(method, path, None if body is None else json.dumps(body, separators=(",", ":")).encode())

    def receive(self) -> Any:
        response = self.connection.getresponse()
        body = response.read()
        if response.status != 200:
            sys.exit(f"{self.address} responded with status {response.status}: {body[:500]!r}")
        self.index = response.headers.get("X-Consul-Index", "0")
        return json.loads(body)

    def request(self, method: str, path: str, body: object = None) -> Any:
        self.send(method, path, body)
        return self.receive()


@dataclass
class Samples:
    name: str
    # Takes one sample and returns it in seconds.
    take: Callable[[], float]
    pause: float
    # The nftables counter of the WAN traffic, if each sample is exactly one change.
    counter: str | None = None
    seconds: list[float] = field(default_factory=list)
    wan_bytes: int = 0

    def run_round(self, duration: float) -> None:
        before, end = self.read_counter(), time.monotonic() + duration
        while True:
            self.seconds.append(self.take())
            time.sleep(self.pause)
            if time.monotonic() >= end:
                break
        self.wan_bytes += self.read_counter() - before

    def read_counter(self) -> int:
        if self.counter is None:
            return 0
        listed = json.loads(nft(f"list counter inet replication {self.counter}", "--json"))
        return sum(item["counter"]["bytes"] for item in listed["nftables"] if "counter" in item)

    def row(self) -> str:
        ordered = sorted(self.seconds)
        times = [f"{ordered[math.ceil(len(ordered) * share) - 1] * 1000:.1f}" for share in (0.5, 0.99, 1)]
        per_change = f"{self.wan_bytes / len(ordered):,.0f}" if self.counter else ""
        return f"| {' | '.join([self.name, str(len(ordered)), *times, per_change])} |"


class Federation:
    """The primary's leader and a follower of the secondary."""

    def __init__(self, leader: str, follower: str) -> None:
        self.primary, self.secondary = Agent(leader), Agent(follower)
        self.created = 0

    def wait_for_copy(self) -> None:
        def is_complete() -> bool:
            time.sleep(0.5)
            return len(self.secondary.request("GET", f"{INTENTIONS_PATH}?stale")) == INTENTIONS

        wait_until(is_complete, f"{INTENTIONS} intentions on {self.secondary.address}")

    def time_new_intention(self) -> float:
        self.created += 1
        source = f"new-{self.created}"
        # A match by source keeps the response small in both shapes.
        match = f"{INTENTIONS_PATH}/match?by=source&name={source}&stale"
        self.secondary.request("GET", match)

        def watch() -> None:
            self.secondary.send("GET", f"{match}&index={self.secondary.index}&wait=10s")

        def is_replicated() -> bool:
            if self.secondary.receive()[source]:
                return True
            watch()
            return False

        watch()
        start = time.perf_counter()
        self.primary.send("PUT", exact_path(source), {"Action": "deny"})
        wait_until(is_replicated, f"the intention of {source} on {self.secondary.address}")
        elapsed = time.perf_counter() - start
        self.primary.receive()
        return elapsed


class Caller:
    """A service that connects to the secondary's sidecar with its own certificate."""

    def __init__(self, federation: Federation) -> None:
        self.primary, self.address = federation.primary, federation.secondary.address
        leaf = federation.secondary.request("GET", "/v1/agent/connect/ca/leaf/caller")
        roots = federation.secondary.request("GET", "/v1/agent/connect/ca/roots")["Roots"]
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        # A mesh certificate has a SPIFFE ID instead of a host name.
        self.tls.check_hostname = False
        self.tls.load_verify_locations(cadata="\n".join(root["RootCert"] for root in roots))
        with tempfile.TemporaryDirectory() as directory:
            file = Path(directory, "caller.pem")
            file.write_text(f"{leaf['CertPEM']}\n{leaf['PrivateKeyPEM']}")
            self.tls.load_cert_chain(file)

    def is_allowed(self) -> bool:
        try:
            with (
                socket.create_connection((self.address, SIDECAR_PORT), TIMEOUT_SECONDS) as tcp,
                self.tls.wrap_socket(tcp) as connection,
            ):
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                connection.sendall(b"GET / HTTP/1.1\r\nhost: app\r\n\r\n")
                return connection.recv(4096).startswith(b"HTTP/1.1 200")
        except (ConnectionError, ssl.SSLError):
            return False

    def time_denial(self) -> float:
        path = exact_path("caller")
        self.primary.request("PUT", path, {"Action": "allow"})
        wait_until(self.is_allowed, "the sidecar to accept a connection")
        # Lets the other servers finish the previous change.
        time.sleep(0.1)
        start = time.perf_counter()
        self.primary.send("PUT", path, {"Action": "deny"})
        wait_until(lambda: not self.is_allowed(), "the sidecar to reject a connection")
        elapsed = time.perf_counter() - start
        self.primary.receive()
        return elapsed


def wait_until(condition: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            sys.exit(f"Waited {TIMEOUT_SECONDS} s for {what}.")
        time.sleep(0.001)


def exact_path(source: str) -> str:
    return f"{INTENTIONS_PATH}/exact?source={source}&destination={DESTINATION}"


def fill(leader: str, destinations: int) -> None:
    sources = [{"Name": f"source-{number}", "Action": "allow"} for number in range(INTENTIONS // destinations)]
    entries = [{"Kind": "service-intentions", "Name": f"destination-{number}", "Sources": sources} for number in range(destinations)]
    write_all(leader, "PUT", "/v1/config", entries)


def write_all(address: str, method: str, path: str, bodies: list[Any]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS

    def write_share(first: int) -> None:
        agent = Agent(address)
        for body in bodies[first::FILL_CONNECTIONS]:
            if time.monotonic() > deadline:
                sys.exit(f"{address} did not store {INTENTIONS} intentions within {TIMEOUT_SECONDS} s.")
            agent.request(method, path, body)
        agent.connection.close()

    with ThreadPoolExecutor(FILL_CONNECTIONS) as pool:
        list(pool.map(write_share, range(FILL_CONNECTIONS)))


def nft(script: str, *options: str) -> str:
    return subprocess.run(["nft", *options, script], stdout=subprocess.PIPE, text=True, check=True).stdout


@contextmanager
def wan_counters(addresses: dict[str, str]) -> Iterator[None]:
    """Counts server RPC on the WAN link for each address's /24, in both directions and with TCP and IP headers."""
    nft("add table inet replication")
    try:
        for name in addresses:
            nft(f"add counter inet replication {name}")
        for hook, device in (("input", "iifname"), ("output", "oifname")):
            nft(f"add chain inet replication {hook} {{ type filter hook {hook} priority 0; }}")
            for name, address in addresses.items():
                rule = f"add rule inet replication {hook} {device} wan ip daddr {address}/24"
                for port in ("sport", "dport"):
                    nft(f"{rule} tcp {port} 8300 counter name {name}")
        yield
    finally:
        nft("delete table inet replication")


def measure(lictor: Federation, consul: Federation, rounds: int, seconds: float) -> list[Samples]:
    lictor.wait_for_copy()
    consul.wait_for_copy()
    rows = [
        Samples("lictor, blocking query", lictor.time_new_intention, LICTOR_PAUSE_SECONDS, "lictor"),
        Samples("Consul, blocking query", consul.time_new_intention, CONSUL_PAUSE_SECONDS, "consul"),
        Samples("lictor, sidecar", Caller(lictor).time_denial, 0),
    ]
    for samples in rows:
        # A discarded sample waits for the start-up work of the secondary and the sidecar.
        samples.take()
    with wan_counters({"lictor": lictor.primary.address, "consul": consul.primary.address}):
        for _ in range(rounds):
            for samples in rows:
                samples.run_round(seconds)
    return rows


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("shape", choices=DESTINATIONS)
    commands = parser.add_subparsers(dest="command", required=True)
    fill_options, measure_options = commands.add_parser("fill"), commands.add_parser("measure")
    for product in ("--lictor", "--consul"):
        fill_options.add_argument(product, required=True, metavar="PRIMARY_LEADER")
        measure_options.add_argument(product, nargs=2, required=True, metavar=("PRIMARY_LEADER", "SECONDARY_FOLLOWER"))
    measure_options.add_argument("--rounds", type=int, required=True)
    measure_options.add_argument("--seconds", type=float, required=True, help="duration of one row in one round")
    options = parser.parse_args()
    if not os.environ.get("IN_NETWORK"):
        sys.exit("replication.py changes firewall rules; start it with tests/bench/run.sh, which creates a network namespace")

    destinations = DESTINATIONS[options.shape]
    if options.command == "fill":
        fill(options.lictor, destinations)
        fill(options.consul, destinations)
        return
    rows = measure(Federation(*options.lictor), Federation(*options.consul), options.rounds, options.seconds)
    shape = f"{destinations:,} × {INTENTIONS // destinations:,} intentions"
    print(f"\n| {shape} | Samples | p50, ms | p99, ms | Maximum, ms | WAN bytes per change |")
    print("|---|---|---|---|---|---|")
    for samples in rows:
        print(samples.row())


if __name__ == "__main__":
    main()
