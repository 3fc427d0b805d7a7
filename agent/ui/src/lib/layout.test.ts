import { expect, test } from 'vitest';

import { pointAt } from './edge-labels';
import { assignColumns, columnLayout, stackLayout, type GraphShape, type Layout } from './layout';

const WIDTH = 130;
const GAP = 44;

function shapeOf(pairs: string[][]): GraphShape {
  const boxes = [...new Set(pairs.flat())].map((name, index) => ({ name, height: [20, 44, 90][index % 3]! }));
  return { boxes, calls: pairs.map(([from, to]) => ({ from: from!, to: to! })), rowGap: 5 };
}

/** The calls include cycles, loops and duplicates. */
function randomShape(seed: number, services: number, calls: number) {
  const name = () => `s${(seed = (seed * 48271) % 2147483647) % services}`;
  return shapeOf(Array.from({ length: calls }, () => [name(), name()]));
}

function violations({ boxes, calls }: GraphShape, { corners, route, height }: Layout) {
  const rectangles = boxes.map((box) => ({ ...box, ...corners.get(box.name)! }));
  const boxesAt = (x: number, y: number, margin: number) =>
    rectangles.filter((box) => x > box.x - margin && x < box.x + WIDTH + margin && y > box.y - 1 && y < box.y + box.height + 1).map((box) => box.name);
  const found = rectangles.filter(({ x, y }) => boxesAt(x, y, 1).length > 1).map(({ name }) => `${name} overlaps a box`);
  for (const call of calls) {
    const points = route(call, 10, 10).flatMap((curve) => Array.from({ length: 21 }, (_, step) => pointAt(curve, step / 20)));
    const [first, last] = [points[0]!, points.at(-1)!];
    const label = `${call.from} to ${call.to}`;
    if (boxesAt(first.x, first.y, 1)[0] !== call.from || boxesAt(last.x, last.y, 6)[0] !== call.to) found.push(`${label} misses an end`);
    if (points.some(({ x, y }) => boxesAt(x, y, -0.01).length)) found.push(`${label} passes behind a box`);
    if (points.some(({ y }) => y < -1 || y > height + 1)) found.push(`${label} leaves the picture`);
  }
  return found;
}

test('callers are left of their destinations, whatever their names', () => {
  const { boxes } = assignColumns(shapeOf([['web', 'constructor'], ['constructor', '__proto__'], ['web', '__proto__'], ['__proto__', 'constructor']]))!;
  expect(['web', 'constructor', '__proto__'].map((name) => boxes.get(name)!.column)).toEqual([0, 1, 2]);
});

test('no line passes behind a box', () => {
  const hub = shapeOf(Array.from({ length: 300 }, (_, index) => [`s${index}`, 'db']));
  const small = Array.from({ length: 40 }, (_, index) => randomShape(index + 1, 3 + index, 12 + index));
  for (const shape of [...small, hub, randomShape(7, 300, 280), randomShape(8, 12, 80)]) {
    expect(violations(shape, columnLayout(assignColumns(shape)!, WIDTH, GAP))).toEqual([]);
    expect(violations(shape, stackLayout(shape.boxes, WIDTH, 96, 6))).toEqual([]);
  }
}, 60_000);

test('a graph with too many calls or too long lines gets no columns', () => {
  const shallow = shapeOf(Array.from({ length: 625 }, (_, index) => [`a${index % 25}`, `b${Math.floor(index / 25)}`]));
  expect(assignColumns(shallow)).toBeUndefined();
  expect(assignColumns(randomShape(1, 60, 300))).toBeUndefined();
}, 60_000);
