"""Writes many http-route entries, requests each route, or times route changes.

The step `change` prints p50 and p99 in milliseconds. A sample lasts from the start of the write
until the response of the route's new service. With fewer than 100 samples, p99 is the maximum.
"""

import argparse
import http.client
import json
import socket
import ssl
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace

from gateway_config import CERTIFICATE_FILE, HOSTS, http_route, service_name
from http_config import LOOPBACK, Agent, Json

WRITERS = 4
TIMEOUT_SECONDS = 10
CHANGE_PAUSE_SECONDS = 0.2
# Polling without a pause would take CPU time from the agent and the gateway.
POLL_PAUSE_SECONDS = 0.001


@dataclass(frozen=True)
class Route:
    name: str
    host: str
    prefix: str
    service: str

    def entry(self) -> Json:
        return http_route(self.name, self.host, [(self.prefix, self.service)])


def make_routes(shape: str, count: int, services: int) -> list[Route]:
    routes = []
    for number in range(count):
        host, prefix = (f"host-{number}.bench.test", "/") if shape == "hosts" else (HOSTS[0], f"/route/{number}/")
        routes.append(Route(f"route-{number}", host, prefix, service_name(number % services)))
    return routes


class Gateway:
    """One TLS connection to the gateway."""

    def __init__(self, port: int) -> None:
        tls = ssl.create_default_context(cafile=CERTIFICATE_FILE)
        stream = socket.create_connection((LOOPBACK, port), TIMEOUT_SECONDS)
        self.connection = http.client.HTTPConnection(LOOPBACK, port)
        self.connection.sock = tls.wrap_socket(stream, server_hostname=HOSTS[0])
        # A closed connection is a failure, and a new one would have no TLS.
        self.connection.auto_open = 0

    def responding_service(self, route: Route) -> str:
        self.connection.request("GET", f"{route.prefix}service", headers={"host": route.host})
        response = self.connection.getresponse()
        body = response.read().decode()
        if response.status != 200:
            sys.exit(f"A request to {route.host}{route.prefix} failed with status {response.status}: {body}")
        return body

    def check(self, route: Route) -> None:
        service = self.responding_service(route)
        if service != route.service:
            sys.exit(f"A request to {route.host}{route.prefix} reached {service} instead of {route.service}.")


def time_change(agent: Agent, gateway: Gateway, route: Route) -> float:
    """Writes the route, and returns the seconds until it takes effect."""
    body = json.dumps(route.entry())
    write = http.client.HTTPConnection(LOOPBACK, agent.port, timeout=TIMEOUT_SECONDS)
    write.connect()
    start = time.perf_counter()
    # The response is read last, because the change may take effect before it arrives.
    write.request("PUT", "/v1/config", body)
    while gateway.responding_service(route) != route.service and time.perf_counter() - start < TIMEOUT_SECONDS:
        time.sleep(POLL_PAUSE_SECONDS)
    elapsed = time.perf_counter() - start
    response = write.getresponse()
    text = response.read().decode()
    write.close()
    if response.status != 200:
        sys.exit(f"The write of {route.name} failed with status {response.status}: {text}")
    if elapsed >= TIMEOUT_SECONDS:
        sys.exit(f"The change of {route.name} did not take effect within {TIMEOUT_SECONDS} s.")
    return elapsed


def time_changes(agent: Agent, gateway: Gateway, routes: list[Route], services: int, count: int) -> list[float]:
    """Moves evenly spread routes to the next service, one at a time."""
    samples = []
    for change in range(count):
        number = change * len(routes) // count
        time.sleep(CHANGE_PAUSE_SECONDS)
        gateway.check(routes[number])
        routes[number] = replace(routes[number], service=service_name((number + 1) % services))
        samples.append(time_change(agent, gateway, routes[number]))
    return samples


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("step", choices=("write", "request", "change"))
    parser.add_argument("--shape", choices=("hosts", "paths"), required=True)
    for name in ("agent-port", "gateway-port", "routes", "services", "changes"):
        parser.add_argument(f"--{name}", type=int, required=True)
    options = parser.parse_args()
    if not 1 <= options.changes <= options.routes:
        parser.error(f"--changes is {options.changes}; use 1 to {options.routes}, the number of routes")

    agent = Agent(options.agent_port)
    routes = make_routes(options.shape, options.routes, options.services)
    if options.step == "write":
        with ThreadPoolExecutor(WRITERS) as writers:
            list(writers.map(lambda route: agent.request("PUT", "/v1/config", route.entry()), routes))
        return
    gateway = Gateway(options.gateway_port)
    if options.step == "request":
        for route in routes:
            gateway.check(route)
    else:
        samples = sorted(time_changes(agent, gateway, routes, options.services, options.changes))
        print(*(f"{samples[int(len(samples) * share)] * 1e3:.1f}" for share in (0.5, 0.99)))


if __name__ == "__main__":
    main()
