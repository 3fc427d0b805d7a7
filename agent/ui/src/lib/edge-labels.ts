// Places labels on the graph's edges, so that they cover neither services nor each other.

export type Point = { x: number; y: number };
/** `x` and `y` are the center. */
export type Box = Point & { width: number; height: number };
/** The control points of a cubic Bézier curve. */
export type Curve = [Point, Point, Point, Point];

/** A required label is placed even if it has to overlap something. */
export type LabelRequest = { key: string; line: Curve[]; isRequired: boolean };

/** All labels reserve the same size, so that changing figures do not move them. */
export const LABEL_SIZE = { width: 76, height: 29 };

/** Candidate positions along a curve, best first. */
const POSITIONS = [0.5, 0.6, 0.4, 0.7, 0.3, 0.8, 0.2, 0.87, 0.13, 0.93, 0.07];

const coordinates = (points: Point[]) => points.map(({ x, y }) => `${x} ${y}`).join(' ');

export const linePath = (line: Curve[]) => `M${coordinates([line[0]![0]])}${line.map((curve) => `C${coordinates(curve.slice(1))}`).join('')}`;

export function pointAt([a, b, c, d]: Curve, t: number): Point {
  const s = 1 - t;
  const mix = (axis: 'x' | 'y') => s ** 3 * a[axis] + 3 * s * s * t * b[axis] + 3 * s * t * t * c[axis] + t ** 3 * d[axis];
  return { x: mix('x'), y: mix('y') };
}

const overlaps = (a: Box, b: Box) => 2 * Math.abs(a.x - b.x) < a.width + b.width && 2 * Math.abs(a.y - b.y) < a.height + b.height;

/** Returns the center of each label that has room. Centers stay between `minX` and `maxX`. */
export function placeLabels(requests: LabelRequest[], obstacles: Box[], { minX = -Infinity, maxX = Infinity } = {}) {
  const occupied = [...obstacles];
  const centers = new Map<string, Point>();
  for (const { key, line, isRequired } of [...requests].sort((a, b) => Number(b.isRequired) - Number(a.isRequired))) {
    const candidates = POSITIONS.flatMap((t) => line.map((curve) => pointAt(curve, t))).map(({ x, y }) => ({ x: Math.min(maxX, Math.max(minX, x)), y, ...LABEL_SIZE }));
    const box = candidates.find((candidate) => !occupied.some((other) => overlaps(candidate, other))) ?? (isRequired ? candidates[0] : undefined);
    if (!box) continue;
    occupied.push(box);
    centers.set(key, { x: box.x, y: box.y });
  }
  return centers;
}
