"""Measurements of a cluster that wrk cannot make. Loopback only.

watchers ADDRESS COUNT PID      COUNT blocked queries on one key: from the write to the last answer, and memory per query
failover KILLS PIDS              kill -9 of the leader: until a write through another server is accepted
recovery PIDS                    rows of docs/performance.md: a leader that falls silent, a follower that restarts while others write, and one
                                 that comes back 500 MB behind; two minutes each at most
views SERVER CLIENT              a row of docs/performance.md: what a client agent receives for one change in a catalog of fill.py
"""

import http.client
import json
import os
import re
import select
import signal
import socket
import statistics
import subprocess
import sys
import time

import fill

PORT = 28500
# Seconds after which `recovery` begins no other round.
BUDGET = 100


def rss_kib(pid):
    with open(f"/proc/{pid}/status") as status:
        return int(re.search(r"VmRSS:\s+(\d+)", status.read()).group(1))


def request(address, method, path, body=None, timeout=10):
    connection = http.client.HTTPConnection(address, timeout=timeout)
    try:
        connection.request(method, path, body)
        answer = connection.getresponse()
        return answer.status, answer.headers, answer.read()
    finally:
        connection.close()


def watchers(address, count, pid):
    host, port = address.split(":")
    request(address, "PUT", "/v1/kv/watched", b"0")
    rounds, before = [], rss_kib(pid)
    poll, sockets, buffer = select.epoll(), {}, bytearray(4096)
    for _ in range(count):
        watcher = socket.create_connection((host, int(port)))
        sockets[watcher.fileno()] = watcher
        poll.register(watcher, select.EPOLLIN)
    memory = None
    for number in range(1, 6):
        index = request(address, "GET", "/v1/kv/watched")[1]["X-Consul-Index"]
        query = f"GET /v1/kv/watched?index={index}&wait=60s HTTP/1.1\r\nHost: {address}\r\n\r\n".encode()
        for watcher in sockets.values():
            watcher.sendall(query)
        time.sleep(2)
        memory = memory or (rss_kib(pid) - before) / count
        begun = time.monotonic()
        request(address, "PUT", "/v1/kv/watched", str(number).encode())
        waiting = set(sockets)
        while waiting:
            ready = poll.poll(30)
            if not ready:
                sys.exit(f"{len(waiting)} watchers were not woken")
            for descriptor, _ in ready:
                # into one buffer: what this program itself does counts, too
                if sockets[descriptor].recv_into(buffer) and descriptor in waiting:
                    waiting.discard(descriptor)
        rounds.append((time.monotonic() - begun) * 1000)
        time.sleep(0.3)
    for watcher in sockets.values():
        watcher.close()
    rounds.sort()
    print(
        f"{count} blocked queries: last answer after {statistics.median(rounds):.0f} ms"
        f" ({rounds[0]:.0f} to {rounds[-1]:.0f}), {memory:.1f} KiB each"
    )


class Cluster:
    """The three servers that bench-cluster.sh has started, by address. What it starts itself ends with it."""

    def __init__(self, pids):
        self.pids = {f"127.0.0.{number}": int(pid) for number, pid in zip((2, 3, 4), pids)}
        self.commands, self.started, self.silent = {}, [], None
        for address, pid in self.pids.items():
            with open(f"/proc/{pid}/cmdline", "rb") as command:
                self.commands[address] = command.read().split(b"\0")[:-1]

    def __enter__(self):
        return self

    def __exit__(self, *_):
        if self.silent:
            os.kill(self.pids[self.silent], signal.SIGCONT)
        for process in self.started:
            process.kill()
            process.wait()

    def ask(self, address, method, path, body=None):
        """Status and body; 0 while nobody answers."""
        try:
            status, _, answer = request(f"{address}:{PORT}", method, path, body)
            return status, answer
        except (OSError, http.client.HTTPException):
            return 0, b""

    def settle(self):
        """Waits until all are ready and name the same leader, and then a moment; the leader and the others."""
        deadline = time.monotonic() + 60
        while time.monotonic() < deadline:
            named = {self.ask(address, "GET", "/v1/status/leader") for address in self.pids}
            ready = all(self.ask(address, "GET", "/v1/agent/ready")[0] == 200 for address in self.pids)
            leader = named.pop()[1].decode().strip('"\n').split(":")[0]
            if ready and not named and leader in self.pids:
                time.sleep(1)
                return leader, [address for address in self.pids if address != leader]
            time.sleep(0.05)
        sys.exit("the servers do not agree on a leader within a minute")

    def term(self, address):
        return json.loads(self.ask(address, "GET", "/v1/agent/self")[1])["Stats"]["raft"]["term"]

    def kill(self, address):
        """Returns when its last thread has ended: until then it has its ports, though /proc calls it a zombie."""
        process = os.pidfd_open(self.pids[address])
        signal.pidfd_send_signal(process, signal.SIGKILL)
        has_ended = select.select([process], [], [], 60)[0]
        os.close(process)
        if not has_ended:
            sys.exit(f"the server on {address} has not ended a minute after SIGKILL")

    def start(self, address):
        self.started.append(subprocess.Popen(self.commands[address], stdout=subprocess.DEVNULL))
        self.pids[address] = self.started[-1].pid

    def silence(self, address):
        """As if its machine had lost power: it says nothing more, closes nothing, and refuses no connection."""
        self.silent = address
        os.kill(self.pids[address], signal.SIGSTOP)
        nft(hook("silent", f"ip daddr {address} drop", f"ip saddr {address} drop"))

    def wake(self):
        nft("delete table inet silent\n")
        os.kill(self.pids[self.silent], signal.SIGCONT)
        self.silent = None


def nft(script):
    subprocess.run(["nft", "-f", "-"], input=script, text=True, check=True)


def hook(table, *rules):
    """A table with rules for what arrives."""
    lines = [f"table inet {table} {{", "chain input {", "type filter hook input priority 0", *rules, "}", "}", ""]
    return "\n".join(lines)


def failover(cluster, kills, is_silent=False):
    """Until a write through another server is accepted after the leader is gone, or only silent."""
    gaps, budget = [], time.monotonic() + BUDGET
    name = "silent" if is_silent else "failover"
    while len(gaps) < kills and (not is_silent or time.monotonic() < budget):
        leader, others = cluster.settle()
        begun = time.monotonic()
        if is_silent:
            cluster.silence(leader)
        else:
            cluster.kill(leader)
        while cluster.ask(others[len(gaps) % 2], "PUT", f"/v1/kv/{name}/{len(gaps)}", b"x")[0] != 200:
            pass
        gaps.append(time.monotonic() - begun)
        if is_silent:
            cluster.wake()
        else:
            cluster.start(leader)
    leader, _ = cluster.settle()
    lost = [number for number in range(len(gaps)) if cluster.ask(leader, "GET", f"/v1/kv/{name}/{number}")[0] != 200]
    gaps.sort()
    p95 = gaps[min(len(gaps) - 1, int(len(gaps) * 0.95))]
    times = f"p50 {statistics.median(gaps):.2f} s, p95 {p95:.2f} s, max {gaps[-1]:.2f} s"
    return len(gaps), f"{times}; {len(lost)} acknowledged writes lost"


def restarts(cluster, reads):
    """Default reads at a follower that is killed and started again and again, each right after a write, while others write too."""
    leader, (follower, _) = cluster.settle()
    busy = ["wrk", "-t1", "-c16", f"-d{BUDGET + 60}", "-s", "put.lua", f"http://{leader}:{PORT}"]
    busy = subprocess.Popen(busy, stdout=subprocess.DEVNULL)
    done, old, count, written, budget = 0, 0, 0, 0, time.monotonic() + BUDGET
    try:
        while done < reads and time.monotonic() < budget:
            if done >= count * reads / 10:
                cluster.kill(follower)
                cluster.start(follower)
                count += 1
            written += 1
            if cluster.ask(leader, "PUT", "/v1/kv/written", str(written).encode())[0] != 200:
                continue
            status, answer = cluster.ask(follower, "GET", "/v1/kv/written?raw")
            if status in (200, 404):
                done += 1
                old += status == 404 or int(answer) < written
    finally:
        busy.kill()
        busy.wait()
    return count, done, old


def behind(cluster, megabytes):
    """From the start of a follower that has missed so much until it has all of it; how many elections there were."""
    took, elections, begun = [], 0, time.monotonic()
    # A round takes as long as the disk needs for three times the size.
    while not took or (time.monotonic() - begun) * (1 + 1 / len(took)) < BUDGET:
        leader, (follower, _) = cluster.settle()
        term, last = cluster.term(leader), f"/v1/kv/behind/{len(took)}"
        cluster.kill(follower)
        fill.values(f"{leader}:{PORT}", megabytes * 2)
        if cluster.ask(leader, "PUT", last, b"x")[0] != 200:
            sys.exit("the last write is not accepted")
        started = time.monotonic()
        cluster.start(follower)
        while cluster.ask(follower, "GET", f"{last}?stale")[0] != 200:
            if time.monotonic() - started > BUDGET:
                sys.exit(f"a follower has not caught up after {BUDGET} s")
            time.sleep(0.02)
        took.append(time.monotonic() - started)
        elections += int(cluster.term(leader)) - int(term)
    return took, elections


def recovery(cluster):
    row("what", "measured", "wanted")
    row("---", "---", "---")
    count, gaps = failover(cluster, 30, is_silent=True)
    what = "the leader silent without closing a connection, until a write through another server is accepted"
    row(f"{what}, {count} times", gaps, "p95 1.5 s")
    count, reads, old = restarts(cluster, 10_000)
    what = f"default reads at a follower that is killed and started {count} times while others write"
    row(f"{what}, each after a write", f"{old} of {reads:,} are old", "0 of 10,000")
    took, elections = behind(cluster, 500)
    what = "a follower that was away while 500 MB were written, from its start until it has them"
    row(f"{what}, {len(took)} times", f"{spread(took, 1)} s; {elections} elections", "30 s; 0")


def row(*cells):
    print(f"| {' | '.join(cells)} |", flush=True)


def spread(values, digits=0):
    return f"{statistics.median(values):.{digits}f} ({min(values):.{digits}f} to {max(values):.{digits}f})"


def views(server, client):
    """Bytes from server RPC to the client agent, headers of TCP included, per change of a check's status."""
    nft(hook("views", "tcp sport 8300 counter"))

    def received():
        table = subprocess.run(["nft", "list", "table", "inet", "views"], capture_output=True, text=True, check=True)
        return int(re.search(r"bytes (\d+)", table.stdout).group(1))

    def change(instance, status):
        check = {"CheckID": f"app{instance}", "ServiceID": f"app{instance}", "Name": "app", "Status": status}
        body = {"Node": f"node{instance}", "Address": f"10.0.0.{instance}", "Check": check}
        if request(server, "PUT", "/v1/catalog/register", json.dumps(body))[0] != 200:
            sys.exit("a check is not registered")

    def is_seen(status):
        rows = json.loads(request(client, "GET", "/v1/health/service/app0?cached")[2])
        return any(check["CheckID"] == "app0" and check["Status"] == status for row in rows for check in row["Checks"])

    services = len(json.loads(request(server, "GET", "/v1/catalog/services")[2])) - 1
    # fill.py gives app0 the instances 0 to 9, and app1 those from 10 on.
    for what, instance in (("a service that it follows", 0), ("another one", 10)):
        rounds = []
        for _ in range(5):
            before = received()
            for number in range(20):
                status = ("critical", "passing")[number % 2]
                change(instance, status)
                while instance == 0 and not is_seen(status):
                    time.sleep(0.001)
            time.sleep(0.2)
            rounds.append((received() - before) / 20)
        row(f"bytes that a client agent receives for one change of {what}, of {services:,} services", spread(rounds), "5,000")


if __name__ == "__main__":
    if not os.environ.get("IN_NETWORK"):
        sys.exit("cluster.py changes firewall rules; start it with tests/bench/run.sh, which creates a network namespace")
    what, *rest = sys.argv[1:]
    if what == "watchers":
        watchers(rest[0], int(rest[1]), int(rest[2]))
    elif what == "views":
        views(*rest)
    elif what == "recovery":
        with Cluster(rest) as cluster:
            recovery(cluster)
    else:
        with Cluster(rest[1:]) as cluster:
            count, gaps = failover(cluster, int(rest[0]))
            print(f"{count} leaders killed: first accepted write after {gaps}")
