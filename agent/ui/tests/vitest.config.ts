import { defineConfig } from 'vitest/config';

// One file after the other: the agents and the browser share the machine.
export default defineConfig({
  test: {
    include: [process.env.UI_README ? 'tests/readme-screenshots.ts' : 'tests/*.test.ts'],
    exclude: process.env.UI_ALL ? [] : ['tests/scale.test.ts'],
    fileParallelism: false,
    testTimeout: 120_000,
    hookTimeout: 60_000,
  },
});
