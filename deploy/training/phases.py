"""Runs lictor and lictor-sidecar on loopback under a fixed workload, for profile-guided optimization."""

import argparse
import asyncio
import math
import signal
import sys
import tempfile
import time
import traceback
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

from agent_traffic import AgentTraffic
from cluster import Cluster
from load import Failure, run_mix
from mesh import Mesh
from mesh_traffic import MeshTraffic
from processes import Processes


class Training:
    def __init__(self, processes: Processes, scale: float) -> None:
        self.processes, self.scale, self.phase = processes, scale, "setup"

    async def run_phase(self, name: str, work: Callable[[], Awaitable[int | None]]) -> None:
        self.phase, started = name, time.monotonic()
        operations = await work()
        suffix = f" {operations:7} operations" if operations else ""
        print(f"{name:14} {time.monotonic() - started:5.1f} s{suffix}", flush=True)

    async def run_phases(self) -> None:
        cluster = Cluster(self.processes)
        mesh = Mesh(cluster)
        agent_traffic, mesh_traffic = AgentTraffic(cluster), MeshTraffic(mesh)
        async with asyncio.TaskGroup() as group:
            monitor = group.create_task(self.processes.monitor())
            await self.run_phase("start cluster", cluster.start)
            await self.run_phase("start mesh", mesh.start)
            await self.run_phase("await routes", mesh_traffic.await_routes)
            await self.run_phase("load data", agent_traffic.load_data)
            for name, mix in (mesh_traffic.mixes() | agent_traffic.mixes()).items():
                await self.run_phase(name, partial(run_mix, name, mix, self.scale))
            monitor.cancel()

    async def run(self) -> int:
        workload = asyncio.create_task(self.run_phases())
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            asyncio.get_running_loop().add_signal_handler(number, workload.cancel)
        try:
            await workload
            await self.run_phase("stop", self.stop)
        except asyncio.CancelledError:
            print(f"Interrupted in phase '{self.phase}'.", file=sys.stderr)
            return 1
        except Exception as error:  # noqa: BLE001 - every error needs the phase and the logs
            self.report(error)
            return 1
        finally:
            self.processes.stop()
            # Python 3.11 logs a traceback for each connection handler that is canceled before it starts.
            asyncio.get_running_loop().set_exception_handler(lambda _loop, _context: None)
        return 0

    async def stop(self) -> None:
        if problems := self.processes.stop():
            raise Failure("; ".join(problems))

    def report(self, error: Exception) -> None:
        while isinstance(error, ExceptionGroup):
            error = error.exceptions[0]
        print(self.processes.log_tails(), file=sys.stderr)
        if not isinstance(error, Failure):
            traceback.print_exception(error)
        print(f"Phase '{self.phase}' failed: {str(error) or type(error).__name__}", file=sys.stderr)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python3 deploy/training", description=__doc__)
    parser.add_argument("binaries", metavar="BIN_DIR", type=Path, help="directory with lictor and lictor-sidecar")
    parser.add_argument("--scale", metavar="FACTOR", type=float, default=1, help="traffic multiplier; 1 by default")
    options = parser.parse_args()
    if not 0 < options.scale < math.inf:
        parser.error("--scale must be a positive number")
    for program in ("lictor", "lictor-sidecar"):
        if not (options.binaries / program).is_file():
            parser.error(f"{options.binaries / program} does not exist")
    with tempfile.TemporaryDirectory(prefix="lictor-training-") as directory:
        return asyncio.run(Training(Processes(options.binaries.resolve(), Path(directory)), options.scale).run())
