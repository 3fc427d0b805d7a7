"""Sends requests over kept-alive connections until its output closes, and prints each result.

Unlike curl and browsers, it never repeats a request on a connection that the server has closed.
usage: keep_alive.py ADDRESS
"""

import sys
import time
from http.client import HTTPConnection, HTTPException
from itertools import cycle

CONNECTIONS = 16


def main() -> None:
    for connection in cycle([HTTPConnection(sys.argv[1], timeout=10) for _ in range(CONNECTIONS)]):
        try:
            connection.request("GET", "/")
            response = connection.getresponse()
            result = f"{response.read().decode().strip()} {response.status}"
        except (OSError, HTTPException) as error:
            result = repr(error)
            connection.close()
        print(result, flush=True)
        time.sleep(0.02)


if __name__ == "__main__":
    main()
