"""Child processes, with their environment, ports and logs."""

import asyncio
import os
import random
import socket
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

from http1 import LOOPBACK
from load import DEADLINE, Failure

# These settings could point a child at a real cluster, state directory or service manager.
HIDDEN_VARIABLES = ("CONSUL_", "LICTOR_", "CONNECT_", "VAULT_", "STATE_DIRECTORY", "NOTIFY_SOCKET", "POD_IP")
# Below the ephemeral range, so that no outgoing connection takes a port before its listener starts.
PORTS = range(10_000, 32_768)


@dataclass
class Child:
    name: str
    process: subprocess.Popen[bytes]
    stop_order: int


class Processes:
    def __init__(self, binaries: Path, directory: Path) -> None:
        self.binaries, self.directory = binaries, directory
        self.children: list[Child] = []
        self.daemons: list[Child] = []
        self.ports = random.SystemRandom().sample(PORTS, len(PORTS))
        self.environment = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(HIDDEN_VARIABLES) and not name.lower().endswith("_proxy")
        }
        # Children run in the temporary directory, where a profile with a relative path would be lost.
        if profile := self.environment.get("LLVM_PROFILE_FILE"):
            self.environment["LLVM_PROFILE_FILE"] = os.path.abspath(profile)

    def free_port(self) -> int:
        while True:
            port = self.ports.pop()
            with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
                try:
                    tcp.bind((LOOPBACK, port))
                    udp.bind((LOOPBACK, port))
                except OSError:
                    continue
            return port

    def log(self, name: str) -> Path:
        return self.directory / f"{name}.log"

    def spawn(self, name: str, command: list[str], folder: str, stop_order: int, **variables: str) -> Child:
        with self.log(name).open("wb") as log:
            # A separate process group keeps Ctrl-C from bypassing the stop order.
            process = subprocess.Popen(
                [self.binaries / command[0], *command[1:]],
                cwd=self.directory / folder,
                env=self.environment | variables,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self.children.append(Child(name, process, stop_order))
        return self.children[-1]

    def start(self, name: str, command: list[str], folder: str = ".", stop_order: int = 0, **variables: str) -> None:
        self.daemons.append(self.spawn(name, command, folder, stop_order, **variables))

    async def run(self, *arguments: str, **variables: str) -> str:
        """Runs a lictor command and returns its output."""
        child = self.spawn(f"command-{len(self.children)}", ["lictor", *arguments], ".", 0, **variables)
        status = await asyncio.to_thread(child.process.wait, DEADLINE)
        output = self.log(child.name).read_text(errors="replace")
        if status != 0:
            raise Failure(f"'lictor {' '.join(arguments)}' exited with status {status}: {output[-2000:]}")
        return output

    async def monitor(self) -> None:
        while True:
            for child in self.daemons:
                if child.process.poll() is not None:
                    raise Failure(f"{child.name} exited early with status {child.process.returncode}")
            await asyncio.sleep(0.2)

    def stop(self) -> list[str]:
        """Stops all children and returns the abnormal exits, each of which loses a profile."""
        problems = []
        for order in sorted({child.stop_order for child in self.children}):
            group = [child for child in self.children if child.stop_order == order]
            for child in group:
                child.process.terminate()
            deadline = time.monotonic() + DEADLINE
            for child in group:
                try:
                    if status := child.process.wait(max(0, deadline - time.monotonic())):
                        problems.append(f"{child.name} exited with status {status}")
                except subprocess.TimeoutExpired:
                    child.process.kill()
                    child.process.wait()
                    problems.append(f"{child.name} was killed {DEADLINE} s after SIGTERM")
        return problems

    def log_tails(self) -> str:
        lines = []
        for child in self.daemons:
            length = 30 if child.process.returncode else 5
            tail = self.log(child.name).read_text(errors="replace").splitlines()[-length:]
            lines += [f"--- log of {child.name}", *tail]
        return "\n".join(lines)
