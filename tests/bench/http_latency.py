"""Sends evenly spaced HTTP/1.1 requests to a loopback port. Prints p50 and p99 in microseconds.

Latency counts from the time at which a request was due, so a stall also counts against the requests
that it delays. `h2load --rps` cannot replace this script: it sends bursts and omits those delays.
"""

import argparse
import gc
import select
import socket
import ssl
import sys
import time
from collections import deque
from dataclasses import dataclass

CONNECTIONS = 32
WARM_UP_SECONDS = 0.25
TIMEOUT_SECONDS = 10


@dataclass(frozen=True)
class Target:
    port: int
    host: str
    path: str
    tls: ssl.SSLContext | None


class Connection:
    def __init__(self, target: Target) -> None:
        self.socket = socket.create_connection(("127.0.0.1", target.port))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if target.tls:
            # After select reports a session ticket, a read still waits for the response.
            self.socket.settimeout(TIMEOUT_SECONDS)
            self.socket = target.tls.wrap_socket(self.socket, server_hostname=target.host)
        self.request = f"GET {target.path} HTTP/1.1\r\nhost: {target.host}\r\n\r\n".encode()
        self.fileno = self.socket.fileno
        self.request_number = 0
        self.received = b""

    def send_request(self, number: int) -> None:
        self.request_number = number
        self.received = b""
        self.socket.sendall(self.request)

    def read_response(self, body_bytes: int) -> bool:
        """Reads the available bytes, and returns whether the response is complete."""
        data = self.socket.recv(65536)
        if not data:
            sys.exit("The connection closed before the end of the response.")
        self.received += data
        head, separator, body = self.received.partition(b"\r\n\r\n")
        if separator and (not head.startswith(b"HTTP/1.1 200 ") or len(body) > body_bytes):
            sys.exit(f"Unexpected response: {self.received[:500]!r}")
        return len(body) == body_bytes


def measure_latencies(target: Target, rate: float, count: int, body_bytes: int) -> list[float]:
    """Returns the latency of each request in seconds, in the order of sending."""
    idle = deque(Connection(target) for _ in range(CONNECTIONS))
    busy: list[Connection] = []
    latencies = [0.0] * count
    sent = 0
    start = time.perf_counter()
    while sent < count or busy:
        can_send = bool(idle) and sent < count
        wait = start + sent / rate - time.perf_counter() if can_send else TIMEOUT_SECONDS
        if wait <= 0:
            busy.append(idle.popleft())
            busy[-1].send_request(sent)
            sent += 1
            continue
        # Unlike epoll, select accepts timeouts below one millisecond.
        readable, _, _ = select.select(busy, [], [], wait)
        if not readable and not can_send:
            sys.exit(f"No response within {TIMEOUT_SECONDS} s.")
        for connection in readable:
            if connection.read_response(body_bytes):
                number = connection.request_number
                latencies[number] = time.perf_counter() - (start + number / rate)
                busy.remove(connection)
                idle.append(connection)
    return latencies


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--port", type=int, required=True)
    parser.add_argument("--rate", type=float, required=True, help="requests per second")
    parser.add_argument("--seconds", type=float, required=True)
    parser.add_argument("--body-bytes", type=int, required=True, help="expected size of a response body")
    parser.add_argument("--host", default="api")
    parser.add_argument("--path", default="/body")
    parser.add_argument("--ca-file", help="enables TLS")
    options = parser.parse_args()
    tls = ssl.create_default_context(cafile=options.ca_file) if options.ca_file else None
    target = Target(options.port, options.host, options.path, tls)

    # A garbage collection would appear as latency.
    gc.disable()
    warm_up = int(options.rate * WARM_UP_SECONDS)
    count = warm_up + max(1, int(options.rate * options.seconds))
    latencies = sorted(measure_latencies(target, options.rate, count, options.body_bytes)[warm_up:])
    print(*(round(latencies[int(len(latencies) * share)] * 1e6) for share in (0.5, 0.99)))


if __name__ == "__main__":
    main()
