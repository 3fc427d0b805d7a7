"""Measures the failover between the datacenters that bench-datacenters.sh has started.

A sample starts before the request that fails the check of the only local instance. It ends with the first response
from the other datacenter. Each request to the upstream uses a new connection.
"""

import argparse
import http.client
import statistics
import sys
import time
from dataclasses import dataclass, field

from replication import TIMEOUT_SECONDS, wait_until

CHECK_ID = "api"
# Lets the servers finish the previous change.
PAUSE_SECONDS = 0.3


@dataclass
class Upstream:
    name: str
    # The address of the agent that has the local instance.
    agent: str
    port: int
    seconds: list[float] = field(default_factory=list)

    def responding_datacenter(self) -> str | None:
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT_SECONDS)
        try:
            connection.request("GET", "/")
            return connection.getresponse().read().decode()
        except (OSError, http.client.HTTPException):
            return None
        finally:
            connection.close()

    def time_switch(self, update: str, datacenter: str) -> float:
        """Updates the check, and returns the seconds until `datacenter` responds."""
        agent = http.client.HTTPConnection(self.agent, 8500, timeout=TIMEOUT_SECONDS)
        agent.connect()
        start = time.perf_counter()
        agent.request("PUT", f"/v1/agent/check/{update}/{CHECK_ID}")
        wait_until(lambda: self.responding_datacenter() == datacenter, f"a response from {datacenter} ({self.name})")
        elapsed = time.perf_counter() - start
        status = agent.getresponse().status
        agent.close()
        if status != http.client.OK:
            sys.exit(f"{self.agent} responded to the check update with status {status}")
        return elapsed

    def time_failover(self) -> float:
        self.time_switch("pass", "dc1")
        time.sleep(PAUSE_SECONDS)
        return self.time_switch("fail", "dc2")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, required=True)
    parser.add_argument("--upstream", nargs=3, action="append", required=True, metavar=("NAME", "AGENT", "PORT"))
    options = parser.parse_args()
    upstreams = [Upstream(name, agent, int(port)) for name, agent, port in options.upstream]
    for upstream in upstreams:
        # A discarded sample waits for the start of the sidecars.
        upstream.time_failover()
    for _ in range(options.rounds):
        for upstream in upstreams:
            upstream.seconds.append(upstream.time_failover())

    print("\n| Failover to another datacenter | Samples | Median, ms | Maximum, ms |")
    print("|---|---|---|---|")
    for upstream in upstreams:
        median, maximum = statistics.median(upstream.seconds) * 1000, max(upstream.seconds) * 1000
        print(f"| {upstream.name} | {len(upstream.seconds)} | {median:.1f} | {maximum:.1f} |")


if __name__ == "__main__":
    main()
