"""Measures revocations in the federations that bench-revocation.sh has started."""

import http.client
import json
import ssl
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from statistics import median
from typing import Any

HANDSHAKES = 1000
FILL_CONNECTIONS = 8


class Site:
    def __init__(self, number: int) -> None:
        self.api = http.client.HTTPConnection(f"127.0.{number}.1", 8500, timeout=60)
        self.sidecar = (f"127.0.{number}.2", 21000 + number)

    def request(self, method: str, path: str, body: bytes | None = None, token: str = "root") -> Any:
        self.api.request(method, f"/v1/{path}", body, {"X-Consul-Token": token})
        response = self.api.getresponse()
        if response.status != 200:
            sys.exit(f"{method} {path}: {response.read()!r}")
        return json.load(response)

    def issue(self) -> tuple[str, str]:
        """Returns the path of a new token, and its certificate with the key."""
        token = self.request("PUT", "acl/token", b'{"ServiceIdentities": [{"ServiceName": "web"}]}')
        leaf = self.request("GET", "agent/connect/ca/leaf/web", token=token["SecretID"])
        return f"acl/token/{token['AccessorID']}", leaf["CertPEM"] + leaf["PrivateKeyPEM"]

    def fill(self, count: int) -> None:
        for _ in range(count):
            self.request("DELETE", self.issue()[0])

    def call(self, context: ssl.SSLContext) -> http.client.HTTPSConnection:
        connection = http.client.HTTPSConnection(*self.sidecar, context=context, timeout=10)
        connection.request("GET", "/")
        if connection.getresponse().read() != b"db":
            sys.exit("the sidecar has refused a valid certificate")
        return connection

    def measure(self, pid: str) -> tuple[float, float]:
        """Returns the sidecar's microseconds per connection, and the milliseconds until a revoked one closes."""
        path, pem = self.issue()
        Path("leaf.pem").write_text(pem)
        context = ssl._create_unverified_context(certfile="leaf.pem")
        before = cpu_nanoseconds(pid)
        for _ in range(HANDSHAKES):
            self.call(context).close()
        cost = (cpu_nanoseconds(pid) - before) / HANDSHAKES / 1000
        connection, started = self.call(context), time.perf_counter()
        self.request("DELETE", path)
        with suppress(ConnectionError, ssl.SSLError):
            connection.sock.recv(1)
        return cost, (time.perf_counter() - started) * 1000


def cpu_nanoseconds(pid: str) -> int:
    return sum(int(path.read_text().split()[0]) for path in Path(f"/proc/{pid}/task").glob("*/schedstat"))


def main() -> None:
    count, rounds, pids = int(sys.argv[1]), int(sys.argv[2]), sys.argv[3:]
    with ThreadPoolExecutor(FILL_CONNECTIONS) as pool:
        list(pool.map(lambda _: Site(2).fill(count // FILL_CONNECTIONS), range(FILL_CONNECTIONS)))
    sites = [Site(1), Site(2)]
    totals = [site.request("GET", "connect/ca/revocations")["Total"] for site in sites]
    samples = [[site.measure(pid) for site, pid in zip(sites, pids, strict=True)] for _ in range(rounds)]
    for total, results in zip(totals, zip(*samples, strict=True), strict=True):
        costs, delays = zip(*results, strict=True)
        print(f"{total} revocations: {median(costs):.0f} us per connection, closed after {median(delays):.0f} ms (at most {max(delays):.0f})")
    print(f"ratio of the CPU time: {median(full[0] / empty[0] for empty, full in samples):.3f}")


if __name__ == "__main__":
    main()
