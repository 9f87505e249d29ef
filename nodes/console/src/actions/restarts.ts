// What the restarts of one instance and of many have in common.

import type { Field, Values } from "../components/Action";

export const STEP_FIELDS: Field[] = [
  { name: "from", label: "Step, such as send, or think:30 for its 30th request", kind: "text", isRequired: true },
  { name: "despite", label: "Accepted leftovers, with commas (the dry run lists them)", kind: "text" },
];

/** The fields of the request. */
export function stepBody(value: Values): { from: string; despite: string[] } {
  const despite = value("despite")
    .split(",")
    .map((name) => name.trim());
  return { from: value("from").trim(), despite: despite.filter((name) => name !== "") };
}

/** The same as options of the command line. */
export function stepOptions(value: Values): { from: string; despite?: string } {
  const { from, despite } = stepBody(value);
  return { from, despite: despite.join(",") || undefined };
}

export interface Restarted {
  status: string;
  changed: boolean;
  asks: string[];
  keeps?: string[];
  leftovers?: { name: string; detail: string; accepted: boolean }[];
}

export function describeDryRun({ asks, keeps = [], leftovers = [] }: Restarted): string {
  const unnamed = leftovers.filter(({ accepted }) => !accepted).map(({ name }) => name);
  const sentences = [
    `It would first request: ${asks.join(", ") || "nothing"}.`,
    ...(keeps.length > 0 ? [`It keeps: ${keeps.join(", ")}.`] : []),
    ...leftovers.map(({ name, detail }) => `\`${name}\` ${detail}.`),
    ...(unnamed.length > 0
      ? [`The restart is refused, unless you accept \`${[...new Set(unnamed)].join(",")}\`.`]
      : []),
  ];
  return sentences.join(" ");
}
