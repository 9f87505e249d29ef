// Combines the samples of several nodes for the charts.

import type { NodeSamples } from "./api/types";

export const SAMPLE_MS = 10_000;

export interface Point {
  at: number;
  values: Partial<Record<string, number>>;
}

/** Rates and lags are added. Percentiles cannot be added, so the slowest node counts. */
export function mergeSamples(nodes: NodeSamples[]): Point[] {
  const points = new Map<number, Point["values"]>();
  for (const { at, values } of nodes.flatMap((node) => node.samples)) {
    const sums = points.get(at) ?? {};
    for (const [name, value] of Object.entries(values)) {
      sums[name] = name.endsWith("_ms") ? Math.max(sums[name] ?? 0, value) : (sums[name] ?? 0) + value;
    }
    points.set(at, sums);
  }
  // Nodes take their samples at different moments. The newest point would lack some nodes, and look like a drop.
  const ends = nodes.flatMap((node) => node.samples.at(-1)?.at ?? []);
  const complete = Math.max(Math.min(...ends), Math.max(...ends) - SAMPLE_MS);
  const all = [...points].map(([at, values]) => ({ at, values }));
  return all.filter(({ at }) => at <= complete).sort((a, b) => a.at - b.at);
}

/** The smallest of 1, 2, 5, 10, 20, … that is not less than the value. */
export function axisEnd(value: number): number {
  const power = 10 ** Math.floor(Math.log10(Math.max(value, 1)));
  return power * ([1, 2, 5].find((factor) => factor * power >= value) ?? 10);
}
