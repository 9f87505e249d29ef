// A bar for each period. The page must also have the values as text.

import { axisEnd } from "../samples";
import type { Bar } from "../viewQuery";
import { Id } from "./values";

const [WIDTH, HEIGHT, LEFT, TOP, BOTTOM] = [440, 170, 48, 8, 150];
const DATES_MAX = 5;
const DATE_WIDTH = 68;

interface Props {
  title: string;
  series: string;
  bars: Bar[];
  /** The bars of all charts that share their axes. */
  all: Bar[];
}

export function BarChart({ title, series, bars, all }: Props) {
  const [values, positions] = [all.map((bar) => bar.value), all.map((bar) => bar.position)];
  const [lowest, first] = [Math.min(...values), Math.min(...positions)];
  const [bottom, top] = [lowest < 0 ? -axisEnd(-lowest) : 0, axisEnd(Math.max(...values))];
  const periods = Math.max(...positions) - first + 1;
  const step = (WIDTH - LEFT) / Math.max(periods, DATES_MAX);
  const x = ({ position }: Bar) => LEFT + (position - first + 0.5) * step;
  const y = (value: number) => BOTTOM - ((value - bottom) / (top - bottom)) * (BOTTOM - TOP);
  const dateX = (bar: Bar) => Math.min(x(bar), WIDTH - DATE_WIDTH / 2);
  // Labels that would overlap are left out.
  const ticks = [0, ...[bottom, top].filter((value) => Math.abs(y(value) - y(0)) > 12)];
  const dated: Bar[] = [];
  for (const bar of all.toSorted((a, b) => a.position - b.position)) {
    if (dated.every((other) => dateX(bar) - dateX(other) > DATE_WIDTH)) dated.push(bar);
  }
  return (
    <figure class="chart bars">
      <figcaption>
        <strong>{title}</strong> <Id>{series}</Id>
      </figcaption>
      <svg viewBox={`0 0 ${WIDTH} ${HEIGHT}`} aria-hidden="true">
        {ticks.map((value) => (
          <g key={value}>
            <path class="grid" d={`M${LEFT} ${y(value)}H${WIDTH}`} />
            <text x={LEFT - 6} y={y(value) + 4} text-anchor="end">
              {value.toLocaleString("en-US", { notation: "compact" })}
            </text>
          </g>
        ))}
        {bars.map((bar) => (
          <rect
            key={bar.date}
            x={x(bar) - step * 0.35}
            y={y(Math.max(bar.value, 0))}
            width={Math.max(step * 0.7, 1)}
            height={Math.max(Math.abs(y(bar.value) - y(0)), 1)}
          >
            <title>{`${bar.date}: ${bar.text}`}</title>
          </rect>
        ))}
        {dated.map((bar) => (
          <text key={bar.date} x={dateX(bar)} y={HEIGHT - 3} text-anchor="middle">
            {bar.date}
          </text>
        ))}
      </svg>
    </figure>
  );
}
