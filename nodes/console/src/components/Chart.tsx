// A line chart of one hour. Lines differ in their dashes as well as their colours. The legend has the values as text.

import { useState } from "preact/hooks";
import { clock } from "../clock";
import { formatNumber, formatTime } from "../format";
import { axisEnd, SAMPLE_MS, type Point } from "../samples";
import { timeZone, useStore } from "../store";

const [WIDTH, HEIGHT, LEFT, TOP, BOTTOM] = [360, 150, 48, 8, 130];
const SPAN_MS = 3_600_000;

interface Props {
  title: string;
  unit: string;
  points: Point[];
  /** The label of each figure. */
  lines: Record<string, string>;
}

export function Chart({ title, unit, points: all, lines }: Props) {
  const isUtc = useStore(timeZone) === "utc";
  const [pointedAt, setPointedAt] = useState<number>();
  const names = Object.keys(lines);
  const end = all.at(-1)?.at ?? clock.now();
  const start = end - SPAN_MS;
  const points = all.filter(({ at }) => at >= start);
  const highest = (name: string) => Math.max(...points.map(({ values }) => values[name] ?? -Infinity));
  const top = axisEnd(Math.max(0, ...names.map(highest)));
  const x = (at: number) => LEFT + ((at - start) / (end - start)) * (WIDTH - LEFT - 4);
  const y = (value: number) => BOTTOM - (value / top) * (BOTTOM - TOP);
  const timeOfDay = (at: number) => formatTime(at, isUtc).slice(11);
  const path = (name: string, onlyDots: boolean) =>
    points.map(({ at, values: { [name]: value } }, index) => {
      if (value === undefined) return "";
      const joins = (other?: Point) => other?.values[name] !== undefined && Math.abs(at - other.at) <= 2 * SAMPLE_MS;
      const [before, after] = [joins(points[index - 1]), joins(points[index + 1])];
      const position = `${x(at).toFixed(1)} ${y(value).toFixed(1)}`;
      // A value without neighbours is a dot.
      if (onlyDots) return before || after ? "" : `M${position}h0.1`;
      return `${before ? "L" : "M"}${position}`;
    });
  const shown = points.find(({ at }) => at >= (pointedAt ?? end) - SAMPLE_MS / 2);
  const point = (event: PointerEvent) => {
    const { left, width } = (event.currentTarget as Element).getBoundingClientRect();
    setPointedAt(start + ((((event.clientX - left) / width) * WIDTH - LEFT) / (WIDTH - LEFT - 4)) * (end - start));
  };
  const text = (value?: number) => (value === undefined || value < 0 ? "–" : formatNumber(value));
  return (
    <figure class="chart">
      <figcaption>
        <strong>{title}</strong> <span class="quiet">{unit}</span>
      </figcaption>
      <svg
        viewBox={`0 0 ${WIDTH} ${HEIGHT}`}
        aria-hidden="true"
        onPointerMove={point}
        onPointerLeave={() => setPointedAt(undefined)}
      >
        {[0, top / 2, top].map((value) => (
          <g key={value}>
            <path class="grid" d={`M${LEFT} ${y(value)}H${WIDTH}`} />
            <text class="measured" x={LEFT - 6} y={y(value) + 4} text-anchor="end">
              {value.toLocaleString("en-US", { notation: "compact" })}
            </text>
          </g>
        ))}
        <text x={LEFT} y={HEIGHT - 3}>
          {timeOfDay(start)}
        </text>
        <text x={x(end - SPAN_MS / 2)} y={HEIGHT - 3} text-anchor="middle">
          {timeOfDay(end - SPAN_MS / 2)}
        </text>
        <text x={WIDTH} y={HEIGHT - 3} text-anchor="end">
          {timeOfDay(end)}
        </text>
        {pointedAt !== undefined && shown && <path class="grid" d={`M${x(shown.at)} ${TOP}V${BOTTOM}`} />}
        {names.map((name, index) => (
          <g key={name} class="measured">
            <path class={`line line-${index}`} d={path(name, false).join("")} />
            <path class={`line line-${index} dots`} d={path(name, true).join("")} />
          </g>
        ))}
      </svg>
      <table>
        <thead>
          <tr>
            <td />
            <th>{shown ? timeOfDay(shown.at) : "no data yet"}</th>
            <th>highest</th>
          </tr>
        </thead>
        <tbody>
          {names.map((name, index) => (
            <tr key={name}>
              <th scope="row">
                <svg width="28" height="8" aria-hidden="true">
                  <path class={`line line-${index}`} d="M1 4H27" />
                </svg>{" "}
                {lines[name]}
              </th>
              <td class="measured">{text(shown?.values[name])}</td>
              <td class="measured">{text(highest(name))}</td>
            </tr>
          ))}
        </tbody>
      </table>
    </figure>
  );
}
