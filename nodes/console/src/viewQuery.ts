// The query that the page of a view sends, and its totals as the bars of charts.

import type { TotalsGroup } from "./api/types";
import { textOf } from "./format";
import type { Route } from "./route";

const DAY_MS = 86_400_000;
const PERIOD = /^(day|week|month|quarter|year)\s*\(/;

/** The arguments of the request. Words become a part of the filter, and rank the rows unless these have a sort. */
export function viewQuery(
  { words, within = "", filter, sort, include, group, totals }: Route["parameters"],
  zone: string,
) {
  if (words) filter = `words(${within}).match(${JSON.stringify(words)})${filter ? ` && (${filter})` : ""}`;
  if (group || totals) return { filter, sort, group, totals, time_zone: group?.includes("(") ? zone : undefined };
  return { filter, sort: sort ?? (words ? "-rank()" : undefined), include };
}

export interface Bar {
  /** The first day of the period. */
  date: string;
  /** It grows by one with each period, so that empty periods leave gaps. */
  position: number;
  value: number;
  /** The exact value. */
  text: string;
}

function positionOf(date: string, period: string): number {
  const start = new Date(date);
  const [day, month] = [start.getTime() / DAY_MS, start.getUTCFullYear() * 12 + start.getUTCMonth()];
  return Math.floor({ week: day / 7, month, quarter: month / 3, year: month / 12 }[period] ?? day);
}

/** The bars of one total, for each combination of the keys beside the period. Only numbers with a period have a bar. */
export function barsOf(groups: TotalsGroup[], total: string): Map<string, Bar[]> {
  const series = new Map<string, Bar[]>();
  for (const { key, totals } of groups) {
    const label = Object.keys(key).find((label) => PERIOD.test(label)) ?? "";
    const { [label]: date, ...others } = key;
    const text = textOf(totals[total]);
    if (typeof date !== "string" || !/^-?\d+(\.\d+)?$/.test(text)) continue;
    const name = Object.entries(others)
      .map(([field, value]) => `${field}: ${JSON.stringify(value)}`)
      .join(", ");
    const bar = { date, position: positionOf(date, PERIOD.exec(label)?.[1] ?? ""), value: Number(text), text };
    series.set(name, [...(series.get(name) ?? []), bar]);
  }
  return series;
}
