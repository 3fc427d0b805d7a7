"""Requests to the API server, whose address is the first argument of each program."""

import http.client
import json
import sys
import threading
import time
from collections.abc import Callable, Container, Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

SERVER = sys.argv[1]
local = threading.local()
T = TypeVar("T")


def request(
    method: str, path: str, body: object = None, kind: str = "application/json", accept: Container[int] = ()
) -> str:
    """Sends a request to the API server. An error status ends the program, unless it is in `accept`."""
    if not hasattr(local, "connection"):
        local.connection = http.client.HTTPConnection(SERVER, timeout=60)
    text = None if body is None else json.dumps(body)
    local.connection.request(method, path, text, {"Content-Type": kind})
    response = local.connection.getresponse()
    answer: str = response.read().decode()
    if response.status >= 300 and response.status not in accept:
        sys.exit(f"{method} {path}: {response.status} {answer[:500]}")
    return answer


def merge(path: str, body: object) -> str:
    return request("PATCH", path, body, "application/merge-patch+json")


def in_parallel(work: Callable[[T], object], items: Iterable[T], workers: int = 16) -> None:
    with ThreadPoolExecutor(workers) as pool:
        list(pool.map(work, items))


def until(what: str, seconds: float, check: Callable[[], T | None], pause: float = 0.02) -> T:
    """Waits until `check` returns something, and returns it."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        if found := check():
            return found
        time.sleep(pause)
    sys.exit(f"not within {seconds} s: {what}")
