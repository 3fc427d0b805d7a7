"""Slow and distant clients for bench-gateway.sh. Reads public.pem from the current directory."""

import argparse
import asyncio
import socket
import ssl
import time
from collections import Counter
from contextlib import suppress

from gateway_config import CERTIFICATE_FILE, HOSTS, PREFIXES
from http_config import LOOPBACK

FILE_BYTES = 2 << 20
READ_BYTES = 32_000
ROUND_TRIP = 0.3


class Download:
    """Reads READ_BYTES per call, from its own address and with small buffers."""

    def __init__(self, context: ssl.SSLContext, port: int, number: int) -> None:
        plain = socket.socket()
        plain.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, READ_BYTES)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1460)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        plain.settimeout(5)
        plain.bind((f"127.1.{number // 200}.{number % 200 + 1}", 0))
        plain.connect((LOOPBACK, port))
        self.socket = context.wrap_socket(plain, server_hostname=HOSTS[-1])
        self.socket.sendall(f"GET {PREFIXES[-1]}file HTTP/1.1\r\nhost: {HOSTS[-1]}\r\n\r\n".encode())
        self.socket.setblocking(False)
        self.left: int | None = None

    def read(self) -> str | None:
        """Returns the result once the download has ended."""
        wanted = READ_BYTES
        while wanted > 0 and self.left != 0:
            try:
                data = self.socket.recv(wanted)
            except ssl.SSLWantReadError:
                break
            except OSError:
                data = b""
            if self.left is None:
                if not data.startswith(b"HTTP/1.1 200"):
                    return "refused"
                self.left = FILE_BYTES + data.index(b"\r\n\r\n") + 4
            if not data:
                return "cut"
            self.left -= len(data)
            wanted -= len(data)
        return "complete" if self.left == 0 else None


def download(port: int, count: int, arrivals: int) -> None:
    """Prints the numbers of complete, refused and cut downloads. A hung download counts as cut."""
    context = ssl.create_default_context(cafile=CERTIFICATE_FILE)
    results: Counter[str] = Counter()
    # Each tenth of a second serves one group.
    groups: list[list[Download]] = [[] for _ in range(10)]
    deadline, tick = time.monotonic() + count / arrivals + 3 * FILE_BYTES / READ_BYTES, 0
    while results.total() < count and (began := time.monotonic()) < deadline:
        group = groups[tick % 10]
        for running in group[:]:
            if result := running.read():
                results[result] += 1
                running.socket.close()
                group.remove(running)
        for number in range(tick * arrivals // 10, min((tick + 1) * arrivals // 10, count)):
            try:
                group.append(Download(context, port, number))
            except OSError:
                results["refused"] += 1
        tick += 1
        time.sleep(max(0, began + 0.1 - time.monotonic()))
    print(results["complete"], results["refused"], count - results["complete"] - results["refused"])


async def delay(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
    loop = asyncio.get_running_loop()
    with suppress(OSError):
        while data := await source.read(1 << 20):
            loop.call_later(ROUND_TRIP / 2, target.write, data)
    loop.call_later(ROUND_TRIP / 2, target.close)


async def relay(port: int, own_port: int) -> None:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        gateway_reader, gateway_writer = await asyncio.open_connection(LOOPBACK, port)
        await asyncio.gather(delay(reader, gateway_writer), delay(gateway_reader, writer))

    await (await asyncio.start_server(serve, LOOPBACK, own_port)).serve_forever()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("port", type=int, help="the gateway's port")
    mode = parser.add_mutually_exclusive_group(required=True)
    mode.add_argument("--downloads", type=int, help="number of slow downloads")
    mode.add_argument("--relay-port", type=int, help="forward this port with a delay")
    parser.add_argument("--arrivals", type=int, default=100, help="new downloads per second")
    options = parser.parse_args()
    if options.downloads:
        download(options.port, options.downloads, options.arrivals)
    else:
        asyncio.run(relay(options.port, options.relay_port))


if __name__ == "__main__":
    main()
