// A broken time axis: long waits get most of the width, and the short stretches between them stay visible.
//
// A gap between two moments is long if it is much longer than all stretches together. The stretches have one scale.
// Positions are between 0 and 1.

import { formatDuration } from "./format";

const GAPS_MAX = 4;
/** The width of all long gaps together, and the least of each. They share the rest by their lengths. */
const GAPS_WIDTH = 0.75;
const GAP_WIDTH_MIN = 0.1;
/** A gap is long if it is so many times longer than the rest, and lasts at least `GAP_MIN_MS`. */
const GAP_FACTOR = 4;
const GAP_MIN_MS = 2_000;
/** The room that the label of a tick needs. */
const TICK_DISTANCE = 0.1;

const SECONDS = [1, 2, 5, 10, 30, 60, 120, 300, 600, 1_800, 3_600, 7_200, 21_600, 43_200];
const DAYS = [1, 2, 5, 10, 30, 100, 365, 3_650];
const TICKS_MS = [1, 2, 5, 10, 20, 50, 100, 200, 500].concat(
  SECONDS.map((seconds) => seconds * 1_000),
  DAYS.map((days) => days * 86_400_000),
);

interface Period {
  from: number;
  to: number;
}

/** A period, and where it is drawn. */
export interface Segment extends Period {
  left: number;
  width: number;
  isGap: boolean;
}

export interface TimeAxis {
  /** In order, and without room between them. */
  segments: Segment[];
  position: (at: number) => number;
  /** Each label is the time since the start of its stretch. */
  ticks: { left: number; label: string }[];
}

const length = ({ from, to }: Period) => to - from;
const sum = (periods: Period[]) => periods.reduce((sum, period) => sum + length(period), 0);

/** The long ones of these gaps, in order of time. */
function longGaps(gaps: Period[]): Period[] {
  const longestFirst = gaps.toSorted((a, b) => length(b) - length(a));
  for (let count = GAPS_MAX; count > 0; count--) {
    const shortest = longestFirst[count - 1];
    const rest = sum(longestFirst.slice(count));
    if (shortest && rest > 0 && length(shortest) >= Math.max(GAP_FACTOR * rest, GAP_MIN_MS)) {
      return longestFirst.slice(0, count).sort((a, b) => a.from - b.from);
    }
  }
  return [];
}

function ticksOf({ from, to, left }: Segment, scale: number): TimeAxis["ticks"] {
  const step = TICKS_MS.find((ms) => ms * scale >= TICK_DISTANCE) ?? Infinity;
  const ticks = [];
  for (let ms = 0; (to - from - ms) * scale >= TICK_DISTANCE * 0.7; ms += step) {
    ticks.push({ left: left + ms * scale, label: ms === 0 ? "0" : `+${formatDuration(ms)}` });
  }
  return ticks;
}

/** The axis from the first to the last of these moments. There must be at least one. */
export function timeAxis(moments: number[]): TimeAxis {
  const sorted = moments.toSorted((a, b) => a - b);
  const start = sorted[0] ?? 0;
  const whole = { from: start, to: Math.max(sorted.at(-1) ?? 0, start + 1) };
  const gaps = longGaps(sorted.slice(1).map((to, at) => ({ from: sorted[at] ?? to, to })));
  const scale = (gaps.length > 0 ? 1 - GAPS_WIDTH : 1) / (length(whole) - sum(gaps));
  const widthOfGap = (ms: number) => GAP_WIDTH_MIN + ((GAPS_WIDTH - gaps.length * GAP_WIDTH_MIN) * ms) / sum(gaps);

  const segments: Segment[] = [];
  const extendTo = (to: number, isGap: boolean) => {
    const { to: from, left, width } = segments.at(-1) ?? { to: start, left: 0, width: 0 };
    if (to > from)
      segments.push({
        from,
        to,
        left: left + width,
        width: isGap ? widthOfGap(to - from) : (to - from) * scale,
        isGap,
      });
  };
  for (const gap of gaps) {
    extendTo(gap.from, false);
    extendTo(gap.to, true);
  }
  extendTo(whole.to, false);

  const position = (at: number) => {
    const segment = segments.find(({ to }) => at <= to);
    return segment ? segment.left + (Math.max(at - segment.from, 0) / length(segment)) * segment.width : 1;
  };
  return { segments, position, ticks: segments.flatMap((segment) => (segment.isGap ? [] : ticksOf(segment, scale))) };
}
