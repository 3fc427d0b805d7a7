// Places the graph's boxes with dagre, and routes the lines between them.
//
// All boxes of a column have the same width, and dagre reserves a lane in each column that a line crosses.
// A line is horizontal in its lanes and bends only between columns, so it never passes behind a box.

import { Graph, layout } from '@dagrejs/dagre';

import type { Curve, Point } from './edge-labels';
import { keyOf } from './format';

export type Call = { from: string; to: string };

export type GraphShape = { boxes: { name: string; height: number }[]; calls: Call[]; rowGap: number };

/** The part of a layout that does not depend on the screen's width. */
export type Columns = {
  boxes: Map<string, { column: number; top: number }>;
  /** The vertical position of each call in the columns between its ends, keyed by `callKey`. */
  lanes: Map<string, number[]>;
  count: number;
  height: number;
};

export type Layout = {
  /** The top left corner of each box. */
  corners: Map<string, Point>;
  width: number;
  height: number;
  /** Returns the line of a call. `start` and `end` are distances from the tops of its two boxes. */
  route: (call: Call, start: number, end: number) => Curve[];
};

/** Width in pixels of a line from a box to itself. The gap between columns must be wider. */
export const LOOP_WIDTH = 28;
const ARROW_LENGTH = 5;
const LANE_GAP = 12;

/** dagre blocks the page. The calls limit the cost of its ranking, and the slots that of its later phases.
    Each box takes one slot, and each call takes one in every column and gap that it crosses. */
const MAX_CALLS = 600;
const MAX_SLOTS = 1500;

class TooDenseError extends Error {}

const callKey = ({ from, to }: Call) => keyOf(from, to);
const reverseKey = ({ from, to }: Call) => keyOf(to, from);

/** Puts callers to the left of their destinations. Returns `undefined` if the graph is too dense. */
export function assignColumns({ boxes, calls, rowGap }: GraphShape): Columns | undefined {
  // The two directions of a pair share their lanes.
  const pairs = new Map<string, Call>();
  for (const call of calls) if (call.from !== call.to && !pairs.has(reverseKey(call))) pairs.set(callKey(call), call);
  if (!boxes.length || pairs.size > MAX_CALLS) return undefined;
  // dagre uses IDs as object keys, which is unsafe for a service name such as `constructor`.
  const ids = new Map(boxes.map(({ name }, index) => [name, `box${index}`]));
  const graph = new Graph().setGraph({ rankdir: 'LR', nodesep: rowGap, edgesep: LANE_GAP });
  for (const { name, height } of boxes) graph.setNode(ids.get(name)!, { width: 100, height });
  for (const { from, to } of pairs.values()) graph.setEdge(ids.get(from)!, ids.get(to)!, {});
  if (!runDagre(graph)) return undefined;

  const placed = boxes.map((box) => ({ ...(graph.node(ids.get(box.name)!) as Point), ...box }));
  const centers = [...new Set(placed.map(({ x }) => x))].sort((a, b) => a - b);
  const lanes = new Map<string, number[]>();
  for (const call of pairs.values()) {
    const points: Point[] = graph.edge(ids.get(call.from)!, ids.get(call.to)!).points;
    const positions = points.slice(1, -1).filter(({ x }) => centers.includes(x)).map(({ y }) => y);
    lanes.set(callKey(call), positions).set(reverseKey(call), positions.map((y) => y + LANE_GAP / 3).reverse());
  }
  // dagre's own bounds omit the lanes.
  const extents = [...placed.flatMap(({ y, height }) => [y - height / 2, y + height / 2]), ...[...lanes.values()].flat()];
  const origin = Math.min(...extents);
  return {
    boxes: new Map(placed.map(({ name, x, y, height }) => [name, { column: centers.indexOf(x), top: y - height / 2 - origin }])),
    lanes: new Map([...lanes].map(([key, positions]) => [key, positions.map((y) => y - origin)])),
    count: centers.length,
    height: Math.max(...extents) - origin,
  };
}

/** The slots are known only after the ranking, and only an exception stops dagre at that point. */
function runDagre(graph: Graph) {
  try {
    layout(graph, {
      useDynamic: false,
      customOrder(ranked, order) {
        if (ranked.nodeCount() > MAX_SLOTS) throw new TooDenseError();
        order(ranked, {});
      },
    });
    return true;
  } catch (error) {
    if (error instanceof TooDenseError) return false;
    throw error;
  }
}

/** Returns a curve that is horizontal at both ends. */
const bend = (start: Point, end: Point, x = (start.x + end.x) / 2): Curve => [start, { x, y: start.y }, { x, y: end.y }, end];

export function columnLayout({ boxes, lanes, count, height }: Columns, boxWidth: number, gap: number): Layout {
  const step = boxWidth + gap;
  function route(call: Call, start: number, end: number) {
    const [from, to] = [boxes.get(call.from)!, boxes.get(call.to)!];
    const direction = to.column < from.column ? -1 : 1;
    const exit = from.column * step + (direction > 0 ? boxWidth : 0);
    if (from === to) return [bend({ x: exit, y: from.top + start - 8 }, { x: exit + ARROW_LENGTH, y: from.top + start + 8 }, exit + LOOP_WIDTH)];
    // A backward line runs lower, so that it does not cover the forward line of the same pair.
    const shift = direction < 0 ? 7 : 0;
    const points = [{ x: exit, y: from.top + start + shift }];
    const advance = (distance: number, y: number) => points.push({ x: points.at(-1)!.x + direction * distance, y });
    for (const y of lanes.get(callKey(call))!) {
      advance(gap, y);
      advance(boxWidth, y);
    }
    advance(gap - ARROW_LENGTH, to.top + end + shift);
    return points.slice(1).map((point, index) => bend(points[index]!, point));
  }
  const corners = new Map([...boxes].map(([name, { column, top }]) => [name, { x: column * step, y: top }]));
  return { corners, width: count * step - gap, height, route };
}

/** Stacks the boxes in their given order, with all lines in a gutter on the right. It takes linear time. */
export function stackLayout(boxes: GraphShape['boxes'], boxWidth: number, gutter: number, rowGap: number): Layout {
  const corners = new Map<string, Point>();
  let top = 0;
  for (const { name, height } of boxes) {
    corners.set(name, { x: 0, y: top });
    top += height + rowGap;
  }
  function route({ from, to }: Call, start: number, end: number) {
    // Lines leave lower than they arrive, so that the two directions do not overlap.
    const [exit, entry] = [corners.get(from)!.y + start + 7, corners.get(to)!.y + end - 7];
    const distance = Math.abs(exit - entry);
    const apex = boxWidth + (1.3 * gutter * distance) / (0.6 * gutter + distance);
    return [bend({ x: boxWidth, y: exit }, { x: boxWidth + ARROW_LENGTH, y: entry }, apex)];
  }
  return { corners, width: boxWidth + gutter, height: Math.max(0, top - rowGap), route };
}
