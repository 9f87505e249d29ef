// Many saga instances at once: their totals, and the causes for which they wait.

import { get, onEachNode } from "./http";

export type WaitCause =
  | "dead_letter"
  | "not_rebuilt"
  | "recovery"
  | "stuck"
  | "parked_effect"
  | "command_denied"
  | "broker_unavailable"
  | "command_failing"
  | "effect_unauthorized"
  | "circuit_open"
  | "effect_failing"
  | "paused"
  | "timer_overdue"
  | "throttled"
  | "no_worker"
  | "in_progress"
  | "child_saga"
  | "timer"
  | "message";

export type RemedyAction =
  | "resume_saga"
  | "retry_saga"
  | "cancel_saga"
  | "kill_saga"
  | "replay_dead_letter"
  | "migrate_and_replay_dead_letter"
  | "skip_dead_letter"
  | "retry_effect"
  | "retry_effect_in_batch"
  | "settle_effect";

export interface Remedy {
  /** Runners of earlier releases do not send it. */
  action?: RemedyAction;
  outcome: string;
}

interface CauseDetails {
  cause: WaitCause;
  description: string;
  /** `null` if such waiting is normal. */
  advice: string | null;
  step: string | null;
  effect: string | null;
  upstream: string | null;
  error: string | null;
  since: number | null;
  next_attempt_at: number | null;
}

/** One reason for which an instance waits. */
export interface Wait extends CauseDetails {
  /** The blocked key. For a child saga, that of the child or of one of its children. */
  dead_letter?: string | null;
  command_id: string | null;
  remedies: Remedy[];
}

export interface SomeTenants {
  tenants: string[];
  has_more_tenants: boolean;
}

export interface WaitingGroup extends CauseDetails, SomeTenants {
  saga: string;
  instances: number;
}

export interface Total {
  saga: string;
  status: string;
  paused: boolean;
  stuck: boolean;
  step: string | null;
  instances: number;
}

export interface Totals extends SomeTenants {
  totals: Total[];
  /** False while a runner builds its index. */
  complete: boolean;
  searchable: Partial<Record<string, string[]>>;
}

function allTenants(parts: SomeTenants[]): SomeTenants {
  return {
    tenants: [...new Set(parts.flatMap(({ tenants }) => tenants))],
    has_more_tenants: parts.some(({ has_more_tenants }) => has_more_tenants),
  };
}

/** The totals of all partitions. The same saga, status and step can appear once for each. */
export async function loadTotals(tenant: string | undefined): Promise<Totals> {
  const parts = await onEachNode((node) => get<Totals>(["admin", "runner", "saga-totals"], { tenant, node }));
  return {
    ...allTenants(parts),
    totals: parts.flatMap(({ totals }) => totals),
    complete: parts.every(({ complete }) => complete),
    searchable: Object.fromEntries(parts.flatMap(({ searchable }) => Object.entries(searchable))),
  };
}

function earliest(times: (number | null)[]): number | null {
  const known = times.filter((time) => time !== null);
  return known.length > 0 ? Math.min(...known) : null;
}

/** The unusual causes in all partitions. Equal ones are added up. */
export async function loadCauses(tenant: string | undefined): Promise<{ groups: WaitingGroup[]; isPartial: boolean }> {
  const parts = await onEachNode((node) =>
    get<{ causes: WaitingGroup[]; complete: boolean }>(["admin", "runner", "saga-causes"], { tenant, node }),
  );

  const byKey = new Map<string, WaitingGroup>();
  for (const group of parts.flatMap(({ causes }) => causes)) {
    const key = JSON.stringify([group.cause, group.saga, group.step, group.effect]);
    const known = byKey.get(key);
    byKey.set(key, known ? merged(known, group) : group);
  }
  return { groups: [...byKey.values()], isPartial: parts.some(({ complete }) => !complete) };
}

function merged(one: WaitingGroup, other: WaitingGroup): WaitingGroup {
  return {
    ...one,
    ...allTenants([one, other]),
    instances: one.instances + other.instances,
    since: earliest([one.since, other.since]),
    next_attempt_at: earliest([one.next_attempt_at, other.next_attempt_at]),
  };
}

/** Whether the instances of a total have a status of the list's filter. */
export function hasStatus({ status, paused, stuck }: Total, wanted: string): boolean {
  const isOpen = status === "running" || status === "compensating";
  const others: Partial<Record<string, boolean>> = { all: true, open: isOpen, finished: !isOpen, paused, stuck };
  return others[wanted] ?? status === wanted;
}
