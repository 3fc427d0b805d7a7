// Places services in columns, each to the right of those that call it, so that calls are read from
// left to right. Pure: names and calls in, coordinates out.
//
// As Sugiyama's method: calls that close a cycle are turned around, the longest path decides the
// column, and a few sweeps put each service near the middle of its neighbors.

export type Call = { from: string; to: string };

export type Layout = {
  /** The middle of the left side of each service. */
  places: Map<string, { x: number; y: number }>;
  width: number;
  height: number;
};

/** `most` is how many services a column holds; more stand side by side. */
export type Size = { width: number; height: number; across: number; down: number; most?: number };

const SWEEPS = 8;

/** `extraHeight` extends a service's box downward. Its place stays at the middle of the regular box. */
export function layout(names: string[], calls: Call[], size: Size, extraHeight = (_name: string) => 0): Layout {
  const known = new Set(names);
  const inside = calls.filter(({ from, to }) => from !== to && known.has(from) && known.has(to));
  const columns = order(names, levels(names, inside), inside).flatMap((column) => fold(column, size.most));
  const step = (name: string) => size.height + extraHeight(name) + size.down;
  const heights = columns.map((column) => column.reduce((sum, name) => sum + step(name), -size.down));
  const height = Math.max(size.height, ...heights);
  const places = new Map<string, { x: number; y: number }>();
  columns.forEach((column, index) => {
    let top = (height - heights[index]!) / 2;
    for (const name of column) {
      places.set(name, { x: index * (size.width + size.across), y: top + size.height / 2 });
      top += step(name);
    }
  });
  return { places, width: Math.max(1, columns.length) * (size.width + size.across) - size.across, height };
}

/** Moves the columns apart to fill `available` pixels, up to a gap of `maxGap`. */
export function widen(plan: Layout, size: Size, available: number, maxGap: number): Layout {
  const step = size.width + size.across;
  const gaps = (plan.width - size.width) / step;
  if (!gaps || available <= plan.width) return plan;
  const extra = Math.min(maxGap - size.across, Math.floor((available - plan.width) / gaps));
  const places = new Map([...plan.places].map(([name, { x, y }]) => [name, { x: x + (x / step) * extra, y }]));
  return { places, width: plan.width + gaps * extra, height: plan.height };
}

/** Rearranges a layout into a single column for narrow screens. Callers stay above the services they call. */
export function singleColumn(wide: Layout, size: Size, extraHeight = (_name: string) => 0): Layout {
  const places = new Map<string, { x: number; y: number }>();
  let top = 0;
  for (const [name] of [...wide.places].sort(([, a], [, b]) => a.x - b.x || a.y - b.y)) {
    places.set(name, { x: 0, y: top + size.height / 2 });
    top += size.height + extraHeight(name) + size.down;
  }
  return { places, width: size.width + size.across, height: Math.max(size.height, top - size.down) };
}

/** Deals a column that is too tall into several, each from top to bottom. */
function fold(column: string[], most = Infinity): string[][] {
  const count = Math.ceil(column.length / most) || 1;
  return Array.from({ length: count }, (_, part) => column.filter((_, at) => at % count === part));
}

/** The column of each service: the length of the longest way to it. */
function levels(names: string[], calls: Call[]): Map<string, number> {
  const out = group(calls, 'from');
  const level = new Map<string, number>();
  const finished: string[] = [];
  const state = new Map<string, 'open' | 'done'>();
  const back = new Set<Call>();
  // Services that none calls come first: else a cycle would begin in the middle.
  const called = new Set(calls.map((call) => call.to));
  const starts = [...names.filter((name) => !called.has(name)), ...names];
  for (const start of starts) {
    if (state.has(start)) continue;
    const stack = [{ name: start, at: 0 }];
    state.set(start, 'open');
    while (stack.length) {
      const top = stack.at(-1)!;
      const call = out.get(top.name)?.[top.at];
      top.at += 1;
      if (!call) {
        state.set(top.name, 'done');
        finished.push(top.name);
        stack.pop();
      } else if (state.get(call.to) === 'open') {
        back.add(call);
      } else if (!state.has(call.to)) {
        state.set(call.to, 'open');
        stack.push({ name: call.to, at: 0 });
      }
    }
  }
  for (const name of finished.reverse()) {
    const own = level.get(name) ?? 0;
    level.set(name, own);
    for (const call of out.get(name) ?? []) {
      if (!back.has(call)) level.set(call.to, Math.max(level.get(call.to) ?? 0, own + 1));
    }
  }
  return level;
}

/** The services of each column from top to bottom. */
function order(names: string[], level: Map<string, number>, calls: Call[]): string[][] {
  const columns: string[][] = [];
  for (const name of names) (columns[level.get(name) ?? 0] ??= []).push(name);
  const [out, into] = [group(calls, 'from'), group(calls, 'to')];
  const place = new Map<string, number>();
  const number = (column: string[]) => {
    column.forEach((name, at) => place.set(name, (at + 0.5) / column.length));
  };
  columns.forEach(number);
  for (let sweep = 0; sweep < SWEEPS; sweep += 1) {
    const isForward = sweep % 2 === 0;
    for (const column of isForward ? columns : [...columns].reverse()) {
      const wanted = new Map(
        column.map((name) => {
          const near = isForward
            ? (into.get(name) ?? []).map((call) => call.from)
            : (out.get(name) ?? []).map((call) => call.to);
          const sum = near.reduce((sum, other) => sum + place.get(other)!, 0);
          return [name, near.length ? sum / near.length : place.get(name)!];
        }),
      );
      column.sort((a, b) => wanted.get(a)! - wanted.get(b)! || (a < b ? -1 : 1));
      number(column);
    }
  }
  return columns;
}

function group(calls: Call[], by: 'from' | 'to') {
  const groups = new Map<string, Call[]>();
  for (const call of calls) {
    const calls = groups.get(call[by]);
    if (calls) calls.push(call);
    else groups.set(call[by], [call]);
  }
  return groups;
}
