// Allocates loopback ports in the same blocks as tests/harness/ports.rs.
// The kernel could give an ephemeral port to another socket before the agent binds it.

import { createServer, type Server } from 'node:net';

const FIRST_PORT = 22_000;
const LAST_PORT = 32_000;
const PORTS_PER_BLOCK = 1000;

function listen(port: number): Promise<Server | undefined> {
  return new Promise((resolve) => {
    const server = createServer().once('error', () => resolve(undefined));
    server.listen(port, '127.0.0.1', () => resolve(server));
  });
}

/** Listens on a block's first port until the process exits. */
async function reserveBlock(): Promise<number> {
  for (let base = FIRST_PORT; base < LAST_PORT; base += PORTS_PER_BLOCK) {
    if ((await listen(base))?.unref()) return base;
  }
  throw new Error('no block of ports is free');
}

let block: Promise<number> | undefined;
let nextOffset = 1;

/** Returns a free port that no other test will get. */
export async function free(): Promise<number> {
  const base = await (block ??= reserveBlock());
  while (nextOffset < PORTS_PER_BLOCK) {
    const port = base + nextOffset++;
    const server = await listen(port);
    if (server) return new Promise((resolve) => server.close(() => resolve(port)));
  }
  throw new Error(`this test process has used up its ${PORTS_PER_BLOCK} ports`);
}
