"""The client and the backend of the mesh gateway benchmark.

The client sends a ClientHello, and the backend confirms it with one byte. If the client then sends
a byte, the backend sends data until the connection closes.

serve     runs the backend
download  prints the received gigabytes and the elapsed seconds
hold      opens idle connections, and prints the RSS of --measure-pid in MiB while they are open
"""

import argparse
import contextlib
import os
import socket
import ssl
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from http_config import LOOPBACK

CHUNK_BYTES = 1 << 20
RECORD_HEADER_BYTES = 5
TIMEOUT_SECONDS = 10


def respond(connection: socket.socket, data_fd: int) -> None:
    # A download ends with a reset.
    with connection, contextlib.suppress(ConnectionError):
        header = connection.recv(RECORD_HEADER_BYTES, socket.MSG_WAITALL)
        connection.recv(int.from_bytes(header[3:], "big"), socket.MSG_WAITALL)
        connection.sendall(b"+")
        if connection.recv(1):
            # sendfile copies nothing, so the backend needs less CPU than a gateway.
            while True:
                os.sendfile(connection.fileno(), data_fd, 0, CHUNK_BYTES)


def serve(port: int) -> None:
    data_fd = os.memfd_create("data")
    os.write(data_fd, os.urandom(CHUNK_BYTES))
    with socket.create_server((LOOPBACK, port), backlog=4096) as listener:
        while True:
            threading.Thread(target=respond, args=(listener.accept()[0], data_fd), daemon=True).start()


def connect(context: ssl.SSLContext, port: int, server_name: str) -> socket.socket:
    # Each connection needs its own ClientHello, because lictor treats a duplicate as a routing loop.
    hello = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), hello, server_hostname=server_name).do_handshake()
    connection = socket.create_connection((LOOPBACK, port), TIMEOUT_SECONDS)
    connection.sendall(hello.read())
    if connection.recv(1) != b"+":
        raise ConnectionError(f"the gateway on port {port} did not forward the ClientHello")
    return connection


def download(connection: socket.socket, deadline: float) -> int:
    buffer, total = bytearray(CHUNK_BYTES), 0
    connection.sendall(b"+")
    while time.monotonic() < deadline:
        # MSG_TRUNC discards the bytes without a copy.
        received = connection.recv_into(buffer, CHUNK_BYTES, socket.MSG_TRUNC)
        if not received:
            raise ConnectionError("the download ended early")
        total += received
    return total


def rss_mib(pid: int) -> float:
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("VmRSS:")) / 1024


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("mode", choices=["serve", "download", "hold"])
    parser.add_argument("--port", type=int, required=True)
    parser.add_argument("--name", help="the server name in the ClientHello")
    parser.add_argument("--connections", type=int, default=1)
    parser.add_argument("--seconds", type=float, default=1)
    parser.add_argument("--measure-pid", type=int)
    options = parser.parse_args()

    if options.mode == "serve":
        serve(options.port)
        return
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    connections = [connect(context, options.port, options.name) for _ in range(options.connections)]
    if options.mode == "download":
        start = time.monotonic()
        with ThreadPoolExecutor(len(connections)) as pool:
            total = sum(pool.map(lambda connection: download(connection, start + options.seconds), connections))
        print(total / 1e9, time.monotonic() - start)
    elif options.measure_pid:
        print(rss_mib(options.measure_pid))


if __name__ == "__main__":
    main()
