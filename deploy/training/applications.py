"""The applications behind the sidecars. Each request describes the response that it expects."""

import asyncio
import contextlib
import struct
import zlib
from collections.abc import Awaitable, Callable
from http import HTTPStatus

from http1 import LOOPBACK, Message, read_message
from load import CORPUS, Endpoint

# The sizes of a TCP request and of its response.
TCP_HEADER = struct.Struct("!II")
RESPONSE_HEADERS = {
    "Content-Type": "application/json; charset=utf-8",
    "Date": "Mon, 05 Jan 2026 10:00:00 GMT",
    "Cache-Control": "private, max-age=0",
    "Vary": "Accept-Encoding",
    "ETag": 'W/"5e1f-18c2a7d9b40"',
    "Set-Cookie": "cart=7f3a9c; Path=/; HttpOnly; SameSite=Lax",
}

Handler = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]


def checksum(data: bytes) -> str:
    return str(zlib.crc32(data))


def grpc_message(size: int) -> bytes:
    return struct.pack("!BI", 0, size) + CORPUS[:size]


async def listen(handler: Handler) -> int:
    """Serves connections until the workload exits, and returns the port."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError, EOFError, asyncio.CancelledError):
            while True:
                await handler(reader, writer)
                await writer.drain()

    server = await asyncio.start_server(serve, LOOPBACK, 0, backlog=1024)
    return int(server.sockets[0].getsockname()[1])


async def answer_tcp(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    request_size, response_size = TCP_HEADER.unpack(await reader.readexactly(TCP_HEADER.size))
    if await reader.readexactly(request_size) != CORPUS[:request_size]:
        raise ConnectionAbortedError("corrupt request")
    writer.write(CORPUS[:response_size])


async def answer_unavailable(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    await read_message(reader)
    writer.write(Message("HTTP/1.1 503 Service Unavailable", {}, b"").encode())


async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.closing(writer), contextlib.suppress(OSError):
        while data := await reader.read(1 << 16):
            writer.write(data)
            await writer.drain()


async def relay(target: Endpoint, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    target_reader, target_writer = await target.connect()
    await asyncio.gather(copy(reader, target_writer), copy(target_reader, writer))
    raise EOFError  # Otherwise `listen` would call this handler again on the closed connection.


class HttpApplication:
    def __init__(self) -> None:
        self.failed: set[str] = set()

    async def answer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        request = await read_message(reader)
        method, path, _ = request.line.split()
        if path.startswith("/slow"):
            await reader.read()
            return
        # Health checks send no description.
        status, size, header_count, chunked = map(int, request.headers.get("x-reply", "200 2 1 0").split())
        if path.startswith("/flaky") and path not in self.failed:
            self.failed.add(path)
            status = 503
        headers = dict(list(RESPONSE_HEADERS.items())[:header_count]) | {"X-Checksum": checksum(request.body)}
        response = Message(f"HTTP/1.1 {status} {HTTPStatus(status).phrase}", headers, CORPUS[:size])
        if request.headers.get("content-type") == "application/grpc":
            response.headers |= {"Content-Type": "application/grpc", "Trailer": "grpc-status"}
            response.body, response.trailers = grpc_message(size), {"grpc-status": "0" if status == 200 else "5"}
            response.line = "HTTP/1.1 200 OK"
        data = response.encode(bool(chunked or response.trailers))
        writer.write(data[: data.index(b"\r\n\r\n") + 4] if method == "HEAD" else data)
