"""Prints the anonymous memory, in KiB, that a proxy keeps for each idle HTTP/1.1 connection.

Each connection first downloads /large, so the figure includes any buffers that the proxy retains.
"""

import argparse
import sys
import time
from http.client import HTTPConnection
from pathlib import Path

CONNECTIONS = 500
WARM_UP_CONNECTIONS = 20
# The proxies' allocators return freed memory to the kernel after a delay.
SETTLE_SECONDS = 3
TIMEOUT_SECONDS = 10


def open_idle_connection(port: int) -> HTTPConnection:
    connection = HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_SECONDS)
    connection.request("GET", "/large")
    response = connection.getresponse()
    response.read()
    if response.status != 200 or response.will_close:
        sys.exit(f"expected status 200 on an open connection, got status {response.status}")
    return connection


def settled_memory_kib(process: int) -> int:
    time.sleep(SETTLE_SECONDS)
    lines = Path(f"/proc/{process}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("RssAnon:"))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--port", type=int, required=True)
    parser.add_argument("--process", type=int, required=True)
    arguments = parser.parse_args()
    connections = [open_idle_connection(arguments.port) for _ in range(WARM_UP_CONNECTIONS)]
    before = settled_memory_kib(arguments.process)
    connections += [open_idle_connection(arguments.port) for _ in range(CONNECTIONS)]
    print((settled_memory_kib(arguments.process) - before) / CONNECTIONS)


if __name__ == "__main__":
    main()
