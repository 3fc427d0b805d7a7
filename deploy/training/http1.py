"""HTTP/1.1 messages with chunked bodies and trailers, for both clients and applications."""

import asyncio
from dataclasses import dataclass, field

LOOPBACK = "127.0.0.1"
CHUNK_BYTES = 6000

Headers = dict[str, str]


@dataclass
class Message:
    line: str
    headers: Headers
    body: bytes = b""
    trailers: Headers = field(default_factory=dict)

    @property
    def status(self) -> int:
        return int(self.line.split()[1])

    def encode(self, chunked: bool = False) -> bytes:
        if not chunked:
            return encode_block(self.line, self.headers | {"Content-Length": str(len(self.body))}) + self.body
        head = encode_block(self.line, self.headers | {"Transfer-Encoding": "chunked"})
        chunks = (self.body[start : start + CHUNK_BYTES] for start in range(0, len(self.body), CHUNK_BYTES))
        body = b"".join(b"%x\r\n%b\r\n" % (len(chunk), chunk) for chunk in chunks)
        return head + body + encode_block("0", self.trailers)

    def encode_request(self, chunked: bool = False) -> bytes:
        return self.encode(chunked) if self.body or chunked else encode_block(self.line, self.headers)


def encode_block(line: str, fields: Headers) -> bytes:
    return "\r\n".join([line, *(f"{name}: {value}" for name, value in fields.items()), "\r\n"]).encode()


def parse_fields(lines: list[str]) -> Headers:
    return {name.lower(): value.strip() for name, _, value in (line.partition(":") for line in lines)}


async def read_message(reader: asyncio.StreamReader, has_body: bool = True) -> Message:
    line, *fields = (await reader.readuntil(b"\r\n\r\n"))[:-4].decode().split("\r\n")
    message = Message(line, parse_fields(fields))
    if has_body and message.headers.get("transfer-encoding") == "chunked":
        chunks, trailers = [], []
        while size := int(await reader.readuntil(b"\r\n"), 16):
            chunks.append((await reader.readexactly(size + 2))[:-2])
        while trailer := (await reader.readuntil(b"\r\n")).strip():
            trailers.append(trailer.decode())
        message.body, message.trailers = b"".join(chunks), parse_fields(trailers)
    elif has_body:
        message.body = await reader.readexactly(int(message.headers.get("content-length", 0)))
    return message
