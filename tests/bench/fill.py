"""Fills a server over eight connections. Loopback only.

fill.py ADDRESS keys COUNT                 keys with 100 bytes; prints the seconds it took, as the next two do
fill.py ADDRESS catalog NODES INSTANCES    nodes, and instances with a check each; ten instances are one service
fill.py ADDRESS values COUNT               keys with 500 kB
fill.py CLIENT register COUNT SERVER       services with a TTL check on a client agent; prints how many per second the server's
                                           catalog came to have
fill.py ADDRESS wait COUNT PREFIX          waits until the catalog has COUNT services whose names begin with PREFIX
"""

import base64
import concurrent.futures
import json
import os
import socket
import sys
import time
import urllib.request

CONNECTIONS = 8
MAX_OPERATIONS = int(os.environ.get("MAX_OPERATIONS", 128))
WAIT_TIMEOUT = 300


class Connection:
    """A kept connection. http.client takes four times the CPU, which the agents on the same cores would miss."""

    def __init__(self, address):
        host, port = address.split(":")
        self.address = address
        self.socket = socket.create_connection((host, int(port)), timeout=60)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.responses = self.socket.makefile("rb")

    def send(self, method, path, body=b""):
        head = f"{method} {path} HTTP/1.1\r\nHost: {self.address}\r\nContent-Length: {len(body)}\r\n\r\n"
        self.socket.sendall(head.encode() + body)

    def request(self, method, path, body=b""):
        self.send(method, path, body)
        status, length = self.responses.readline(), 0
        is_chunked = False
        while (header := self.responses.readline().lower()).strip():
            if header.startswith(b"content-length:"):
                length = int(header.split(b":")[1])
            is_chunked |= header.startswith(b"transfer-encoding: chunked")
        text = self.responses.read(length)
        # Consul sends large responses in chunks.
        while is_chunked:
            size = int(self.responses.readline(), 16)
            text += self.responses.read(size + 2)[:size]
            is_chunked = size > 0
        if b" 200 " not in status:
            sys.exit(f"{method} {path}: {status.decode().strip()} {text[:300].decode()}")
        return text


def put_all(address, count, build):
    """Sends what `build` returns for 0 to count - 1, a path and a body; returns the seconds."""

    def work(first):
        connection = Connection(address)
        for number in range(first, count, CONNECTIONS):
            connection.request("PUT", *build(number))

    begun = time.monotonic()
    with concurrent.futures.ThreadPoolExecutor(CONNECTIONS) as pool:
        list(pool.map(work, range(CONNECTIONS)))
    return time.monotonic() - begun


def keys(address, count):
    def transaction(number):
        some = range(number * MAX_OPERATIONS, min((number + 1) * MAX_OPERATIONS, count))
        values = (base64.b64encode(os.urandom(100)).decode() for _ in some)
        operations = [{"KV": {"Verb": "set", "Key": f"keys/{key}", "Value": value}} for key, value in zip(some, values)]
        return "/v1/txn", json.dumps(operations).encode()

    return put_all(address, -(-count // MAX_OPERATIONS), transaction)


def catalog(address, nodes, instances):
    def transaction(number):
        node = f"node{number}"
        operations = [{"Node": {"Verb": "set", "Node": {"Node": node, "Address": f"10.0.{number >> 8}.{number & 255}"}}}]
        for instance in range(number, instances, nodes):
            service = {"ID": f"app{instance}", "Service": f"app{instance // 10}", "Port": 80}
            check = {"Node": node, "CheckID": f"app{instance}", "ServiceID": f"app{instance}", "Name": "app", "Status": "passing"}
            operations.append({"Service": {"Verb": "set", "Node": node, "Service": service}})
            operations.append({"Check": {"Verb": "set", "Check": check}})
        return "/v1/txn", json.dumps(operations).encode()

    return put_all(address, nodes, transaction)


def values(address, count):
    # Random, so that it cannot be compressed; one for all is enough, because gzip looks back 32 KiB only.
    value = os.urandom(500_000)
    return put_all(address, count, lambda number: (f"/v1/kv/values/{number}", value))


def service(number):
    definition = {"Name": f"http{number}", "Port": 80, "Check": {"TTL": "1h", "Status": "passing"}}
    return "/v1/agent/service/register", json.dumps(definition).encode()


def register(client, count, server):
    return count / (put_all(client, count, service) + wait(server, count, "http"))


def wait(address, count, prefix):
    begun = time.monotonic()
    # Consul sends large answers in chunks
    while urllib.request.urlopen(f"http://{address}/v1/catalog/services", timeout=10).read().count(f'"{prefix}'.encode()) < count:
        if time.monotonic() - begun > WAIT_TIMEOUT:
            sys.exit(f"the catalog does not have {count} services {prefix}* after {WAIT_TIMEOUT} s")
        time.sleep(0.01)
    return time.monotonic() - begun


if __name__ == "__main__":
    address, what, count, *rest = sys.argv[1:]
    fill = {"keys": keys, "catalog": catalog, "values": values, "register": register, "wait": wait}[what]
    print(f"{fill(address, int(count), *(int(text) if text.isdigit() else text for text in rest)):.2f}")
