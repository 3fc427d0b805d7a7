"""Seeded clients that run a mix of operations concurrently."""

import asyncio
import random
import ssl
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Self

from http1 import LOOPBACK, Message, read_message

# Seconds for any single operation or wait. Instrumented programs on a busy machine are slow.
DEADLINE = 60
CORPUS = random.Random(0).randbytes(1 << 20).hex().encode()

Stream = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Failure(Exception):
    pass


def expect(subject: str, actual: object, expected: object) -> None:
    if actual != expected:
        raise Failure(f"{subject}: expected {expected!r:.200}, got {actual!r:.200}")


async def eventually(attempt: Callable[[], Awaitable[object]]) -> None:
    """Repeats an operation until it succeeds."""
    deadline = time.monotonic() + DEADLINE
    while True:
        try:
            await asyncio.wait_for(attempt(), DEADLINE)
            return
        except (Failure, OSError, EOFError):
            if time.monotonic() > deadline:
                raise
        await asyncio.sleep(0.05)


@dataclass(frozen=True)
class Endpoint:
    port: int
    tls: ssl.SSLContext | None = None
    server_name: str | None = None

    async def connect(self) -> Stream:
        return await asyncio.open_connection(LOOPBACK, self.port, ssl=self.tls, server_hostname=self.server_name)


class Client:
    """Runs one operation at a time, with one keep-alive connection per endpoint."""

    def __init__(self, name: str) -> None:
        self.name, self.random = name, random.Random(name)
        self.idle: dict[Endpoint, Stream] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for _reader, writer in self.idle.values():
            writer.close()

    def size(self, median: int) -> int:
        """Returns a mostly small size, with a long tail."""
        return min(int(median * self.random.lognormvariate(0, 1.3)) + 1, 200_000)

    def identifier(self) -> str:
        return self.random.randbytes(16).hex()

    async def send(self, endpoint: Endpoint, request: Message, chunked: bool = False) -> Message:
        reader, writer = self.idle.pop(endpoint) if endpoint in self.idle else await endpoint.connect()
        try:
            writer.write(request.encode_request(chunked))
            response = await read_message(reader, has_body=not request.line.startswith("HEAD "))
        except BaseException:
            writer.close()
            raise
        if "close" in (request.headers.get("Connection"), response.headers.get("connection")):
            writer.close()
        else:
            self.idle[endpoint] = reader, writer
        return response


Operation = Callable[[Client], Awaitable[object]]


@dataclass(frozen=True)
class Mix:
    clients: int
    counts: dict[Operation, int]


async def run_mix(name: str, mix: Mix, scale: float) -> int:
    """Runs each operation at least once, and returns the number of operations."""
    operations = [operation for operation, count in mix.counts.items() for _ in range(max(1, round(count * scale)))]
    random.Random(name).shuffle(operations)

    async def run_client(number: int) -> None:
        with Client(f"{name.replace(' ', '-')}-{number}") as client:
            for operation in operations[number :: mix.clients]:
                async with asyncio.timeout(DEADLINE):
                    await operation(client)

    async with asyncio.TaskGroup() as group:
        for number in range(mix.clients):
            group.create_task(run_client(number))
    return len(operations)
