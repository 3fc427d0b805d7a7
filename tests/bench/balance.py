"""Calls services with one bad instance through lictor, Envoy and HAProxy, and prints table rows.

Each balancer has its own instances for each fault. All run at the same time, and get the same
random arrivals. A good instance responds in 100 ms. The fault begins after a warm-up, together with
the measurement, so the figures include the time to detect it.
"""

import argparse
import asyncio
import contextlib
import itertools
import random
import resource
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from enum import Enum
from functools import partial

from balance_proxies import (
    Service,
    configure_envoy,
    configure_haproxy,
    configure_lictor,
)
from http_config import LOOPBACK, Agent

BALANCERS = ("lictor", "Envoy", "HAProxy")
REQUESTS_PER_SECOND = 40
RESPONSE_SECONDS = 0.1
SLOWDOWN = 10
COLD_SECONDS = 15
CLIENT_TIMEOUT_SECONDS = 2
WARM_UP_SECONDS = 20
START_TIMEOUT_SECONDS = 120
TIMED_OUT = 504
# The ports above an application's are those of its sidecar.
FIRST_INSTANCE_PORT, FIRST_CALLER_PORT, FIRST_UPSTREAM_PORT = 20000, 20900, 23000

Stream = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Fault(Enum):
    SLOW = "is ten times slower"
    FAILING = "returns 503 at once"
    HUNG = "hangs"
    COLD = "joins, and is cold for 15 s"
    NONE = "is as good as the others"


@dataclass(frozen=True)
class Call:
    status: int
    seconds: float


@dataclass
class Trial:
    """The instances and the calls of one balancer with one fault."""

    fault: Fault
    service: Service
    is_loaded: bool
    fault_start: float | None = None
    calls: list[Call] = field(default_factory=list)
    calls_to_first: int = 0
    running: dict[int, int] = field(default_factory=dict)
    idle: dict[int, list[Stream]] = field(default_factory=dict)

    def slowdown(self, fault: Fault) -> float:
        if fault == Fault.COLD and self.fault_start is not None:
            return max(1, SLOWDOWN - (SLOWDOWN - 1) * (time.monotonic() - self.fault_start) / COLD_SECONDS)
        return SLOWDOWN if fault == Fault.SLOW else 1

    async def respond(self, number: int, is_check: bool) -> int:
        """Returns the status of a response from the instance `number`."""
        is_first = number == 0 and self.fault_start is not None
        if is_check:
            return 503 if number == 0 and self.fault == Fault.COLD and not is_first else 200
        self.calls_to_first += is_first
        fault = self.fault if is_first else Fault.NONE
        if fault == Fault.FAILING:
            return 503
        running = self.running.get(number, 0)
        self.running[number] = running + 1
        seconds = RESPONSE_SECONDS * self.slowdown(fault) * (1 + running / 2 if self.is_loaded else 1)
        await asyncio.sleep(2 * CLIENT_TIMEOUT_SECONDS if fault == Fault.HUNG else seconds)
        self.running[number] -= 1
        return 200

    async def serve(self, number: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError, EOFError, asyncio.CancelledError):
            while True:
                head = await reader.readuntil(b"\r\n\r\n")
                status = await self.respond(number, head.startswith(b"GET /ready"))
                writer.write(b"HTTP/1.1 %d Done\r\ncontent-length: 0\r\n\r\n" % status)

    async def call(self, port: int) -> Call:
        start, idle = time.monotonic(), self.idle.setdefault(port, [])
        reader, writer = idle.pop() if idle else await asyncio.open_connection(LOOPBACK, port)
        writer.write(b"GET / HTTP/1.1\r\nhost: api\r\n\r\n")
        try:
            head = await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), CLIENT_TIMEOUT_SECONDS)
            status = int(head.split()[1])
        except TimeoutError:
            status = TIMED_OUT
        if status == 200:
            idle.append((reader, writer))
        else:
            writer.close()
        return Call(status, time.monotonic() - start)

    async def wait_until_ready(self) -> None:
        for port in self.service.caller_ports:
            while True:
                with contextlib.suppress(OSError, EOFError):
                    if (await self.call(port)).status == 200:
                        break
                await asyncio.sleep(0.2)

    async def send_load(self, seconds: float) -> None:
        arrivals, calls = random.Random(f"{self.fault} {seconds}"), []
        start = due = time.monotonic()
        while (due := due + arrivals.expovariate(REQUESTS_PER_SECOND)) < start + seconds:
            await asyncio.sleep(due - time.monotonic())
            calls.append(asyncio.create_task(self.call(arrivals.choice(self.service.caller_ports))))
        self.calls = await asyncio.gather(*calls)

    def count(self, status: int) -> float:
        return sum(call.status == status for call in self.calls)

    def percentile_ms(self, percent: int) -> float:
        return 1000 * sorted(call.seconds for call in self.calls)[len(self.calls) * percent // 100]


P99 = ("p99, ms", lambda trial: trial.percentile_ms(99))
SHARE = ("Calls to it", lambda trial: trial.calls_to_first)
MEASUREMENTS: dict[Fault, list[tuple[str, Callable[[Trial], float]]]] = {
    Fault.SLOW: [P99, SHARE],
    Fault.FAILING: [("Errors", lambda trial: trial.count(503))],
    Fault.HUNG: [("Timeouts", lambda trial: trial.count(TIMED_OUT))],
    Fault.COLD: [P99],
    Fault.NONE: [P99, SHARE],
}
Trials = dict[str, dict[Fault, Trial]]


def plan_trials(options: argparse.Namespace) -> Trials:
    instance_ports, upstream_ports = itertools.count(FIRST_INSTANCE_PORT), itertools.count(FIRST_UPSTREAM_PORT)

    def trial(fault: Fault) -> Trial:
        instances = list(itertools.islice(instance_ports, options.instances))
        callers = list(itertools.islice(upstream_ports, options.callers))
        return Trial(fault, Service(fault.name.lower(), instances, callers, fault == Fault.COLD), options.loaded)

    return {balancer: {fault: trial(fault) for fault in Fault} for balancer in BALANCERS}


@contextlib.contextmanager
def running_proxies(options: argparse.Namespace, trials: Trials) -> Iterator[None]:
    lictor, envoy, haproxy = ([trial.service for trial in trials[balancer].values()] for balancer in BALANCERS)
    sidecar = [options.sidecar, "--threads=1", f"--server=http://{LOOPBACK}:{options.agent_port}", "--log-level=error"]
    instances = configure_lictor(Agent(options.agent_port), lictor, FIRST_CALLER_PORT)
    configure_envoy(envoy)
    configure_haproxy(haproxy)
    commands = [[*sidecar, "--sidecar-for", instance] for instance in instances]
    commands.append([options.envoy, "--concurrency", "1", "-c", "balance-envoy.json", "--disable-hot-restart"])
    commands.append(["haproxy", "-db", "-f", "haproxy-balance.cfg"])
    with contextlib.ExitStack() as stack:
        log = stack.enter_context(open("log", "a"))
        for command in commands:
            stack.callback(stack.enter_context(subprocess.Popen(command, stdout=log, stderr=log)).kill)
        yield


async def measure(options: argparse.Namespace, trials: Trials) -> None:
    everyone = [trial for by_fault in trials.values() for trial in by_fault.values()]
    for trial in everyone:
        for number, port in enumerate(trial.service.instance_ports):
            await asyncio.start_server(partial(trial.serve, number), LOOPBACK, port)
    with running_proxies(options, trials):
        async with asyncio.timeout(START_TIMEOUT_SECONDS):
            await asyncio.gather(*(trial.wait_until_ready() for trial in everyone))
        await asyncio.gather(*(trial.send_load(WARM_UP_SECONDS) for trial in everyone))
        Agent(options.agent_port).request("PUT", f"/v1/agent/check/pass/{trials['lictor'][Fault.COLD].service.name}-0")
        for trial in everyone:
            trial.fault_start = time.monotonic()
        await asyncio.gather(*(trial.send_load(options.seconds) for trial in everyone))


def print_rows(label: str, trials: Trials) -> None:
    for balancer, by_fault in trials.items():
        if by_fault[Fault.NONE].count(200) < len(by_fault[Fault.NONE].calls):
            sys.exit(f"Calls through {balancer} failed without a fault.")
    for fault, measurements in MEASUREMENTS.items():
        for name, read in measurements:
            figures = [read(trials[balancer][fault]) for balancer in BALANCERS]
            best = min(figures[1:])
            ratio = f"{figures[0] / best:.2f}" if best else "n/a"
            cells = [label, fault.value, name, *(f"{figure:,.0f}" for figure in figures), ratio]
            print(f"| {' | '.join(cells)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("label", "sidecar", "envoy"):
        parser.add_argument(f"--{name}", required=True)
    parser.add_argument("--agent-port", type=int, required=True)
    parser.add_argument("--seconds", type=float, required=True)
    parser.add_argument("--instances", type=int, default=5)
    parser.add_argument("--callers", type=int, default=1)
    parser.add_argument("--loaded", action="store_true", help="each running request adds half a response time")
    options = parser.parse_args()
    most_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    trials = plan_trials(options)
    asyncio.run(measure(options, trials))
    print_rows(options.label, trials)


if __name__ == "__main__":
    main()
