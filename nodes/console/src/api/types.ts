// The answers of the gateway, as far as the console reads them. Times are milliseconds since 1970, or RFC 3339.

import type { Remedy, Wait, WaitCause } from "./sagas";

export const SAGAS = ["admin", "runner", "sagas"];
export const EFFECTS = ["admin", "runner", "effects", "ledger"];
export const SCHEDULES = ["admin", "runner", "schedules"];
export const VIEWS = ["admin", "projection", "views"];
export const EVENTS = ["admin", "events"];
export const NODES = ["admin", "nodes"];

/** The aggregate type of the messages that claim unique values. It is in no manifest. */
export const CLAIMS = "cloudlysis-unique";

export interface Caller {
  application: string;
  development: boolean;
  /** The roles that a developer can act as. */
  can_act_as: string[];
  clock_ahead_ms: number;
  read_only: boolean;
  accepts_token: boolean;
  caller: string | null;
  /** `null` means all. */
  tenants: string[] | null;
  verbs: string[];
  commands: string[];
  views: string[];
}

export type PartKind =
  | "aggregate"
  | "command"
  | "event"
  | "view"
  | "saga"
  | "schedule"
  | "effect"
  | "webhook"
  | "view_read"
  | "aggregate_read";

export interface Box {
  kind: PartKind;
  name: string;
  aggregate?: string;
  x: number;
  y: number;
  width: number;
  height: number;
}

export interface Graph {
  width: number;
  height: number;
  boxes: Box[];
  edges: { from: number; to: number; path: string }[];
  /** Gateways of earlier releases do not send it. */
  sagas?: Partial<Record<string, Outline>>;
}

/** What the manifest of a saga can do. */
export interface Outline {
  /** What each step calls. */
  steps: Record<string, string>;
  reactions: Reaction[];
  /** The steps that compensate a step. */
  compensations: Record<string, string[]>;
}

/** What can follow a trigger. `kind` is that of a step in a timeline. */
export interface Reaction {
  trigger: string;
  kind: string;
  starts: boolean;
  steps: string[];
  timers: string[];
  completes: boolean;
}

export interface InstanceKey {
  tenant_id: string;
  saga: string;
  correlation: string;
}

/** A parent or a child. It has the tenant of the instance that names it. */
export interface Relative {
  saga: string;
  id: string;
}

export interface Parent extends Relative {
  /** The name and the id of the work item that has started the child. */
  work: string;
  command_id: string;
}

export interface ListedInstance extends InstanceKey {
  status: string;
  paused: boolean;
  quarantined: boolean;
  stuck?: boolean;
  step?: string;
  cause?: WaitCause;
  /** The values of its searchable fields. */
  fields?: Partial<Record<string, string>>;
  started_at?: number;
  ended_at?: number;
  /** From the second run on. */
  run?: number;
  /** The deployed version that has brought its definition. */
  version?: number;
  failing_effect?: { effect: string; parked: boolean };
}

export interface Cause {
  kind: string;
  detail: string;
}

export type Stage = "open" | "parked" | "settled";

export type JobStatus =
  { state: "waiting_for_slot" | "queued" | "backoff" } | { state: "leased"; worker: string; cancelled: boolean };

export interface AwaitedEffect {
  effect: string;
  stage: Stage;
  attempts: number;
  ambiguous: number;
  reason?: string | null;
  last?: string | null;
  unauthorized?: boolean;
  held_by?: string;
  job?: JobStatus;
}

export type WaitsFor =
  | { kind: "resume"; reason: string; since: number; held: number }
  | { kind: "operator"; key: string; position: number; cause: Cause; can: Remedy[] }
  | { kind: "cancel"; name: string; command_id: string; why: string }
  | { kind: "work"; name: string; command_id: string; compensates: boolean; effect?: AwaitedEffect; child?: Relative }
  | { kind: "timer"; name: string; due: number; overdue?: boolean; blocked_by?: string }
  | { kind: "event"; aggregate: string; event: string }
  | { kind: "signal"; signal: string }
  | { kind: "schedule"; schedule: string };

export interface Work {
  id: string;
  name: string;
  compensates: boolean;
  state: string;
  by_hand?: string;
  child?: Relative;
}

export interface Instance extends InstanceKey {
  status: string;
  paused: object | null;
  intervention: { verb: string; at: number; reason: string } | null;
  restarts: number;
  /** Runners of earlier releases send none of these four. */
  many_runs?: boolean;
  run?: number;
  waiting_starts?: { trigger: string; at: number | null }[];
  /** The messages that it has received, but not applied. */
  inbox?: { waits_for: string; total: number; messages: { trigger: string; for_next_run: boolean }[] };
  ignored_starts?: number;
  started_at?: number;
  ended_at: number | null;
  definition: { reacts_by: string; today: string | null; not_migrated?: string };
  state: unknown;
  result?: unknown;
  parent?: Parent;
  works: Work[];
  earlier_works: number;
  correlation_id: string;
  waits_for: WaitsFor[];
  /** Runners of earlier releases do not send them. */
  causes?: Wait[];
  still_open: WaitsFor[];
  quarantined: BlockedKey | null;
}

export interface WorkRequest {
  id: string | null;
  name: string;
  undoes?: string;
  command?: { aggregate: string; id: string; name: string; payload: unknown };
  effect?: { name: string; payload: unknown };
  saga?: { name: string; payload: unknown };
  /** The instance that `saga` has started. It is known only together with `id`. */
  child?: Relative;
  read?: Read;
}

export type Read = { aggregate: string; id: string } | { view: string; id: string };

export interface Step {
  at: number;
  kind: string;
  name: string;
  detail: string | null;
  failed: boolean;
  work_id: string | null;
  event: { aggregate_type?: string; aggregate_id?: string; version?: number; parent?: Parent; payload: unknown } | null;
  requests: WorkRequest[];
  timers: Record<string, number>;
  ended_timers?: string[];
  status: string | null;
}

/** Whether a finished instance has ignored this start event. No other event or occurrence has a detail. */
export function isIgnored({ kind, detail }: Step): boolean {
  return (kind === "event" || kind === "schedule") && detail !== null;
}

export interface Timeline {
  truncated: boolean;
  steps: Step[];
}

export interface Effect extends AwaitedEffect {
  tenant_id: string;
  command_id: string;
  outcome: string | null;
  in_doubt: boolean;
  since: string;
  saga: { saga: string; correlation: string; work: string } | null;
  intervention: { verb: string; at: string; reason: string } | null;
  abandoned?: string | null;
  needs_may_repeat?: boolean;
  failures?: { attempt: number; at: number | null; error: string }[];
  payload?: unknown;
  progress?: unknown;
  /** Lists, and runners of earlier releases, have none of these four. */
  idempotency_key?: string;
  request?: EffectRequest | null;
  response?: unknown;
  requested_by?: { saga: string; correlation: string } | null;
}

export interface EffectRequest {
  method: string | null;
  target: string;
  /** Only their names. */
  headers: string[];
  body: unknown;
}

export interface Schedule {
  schedule: string;
  tenant_id: string;
  when: string | null;
  overlap: string | null;
  next_at: string | null;
  fired: { due_at: string; at: string } | null;
  running: { kind: "instance"; saga: string; correlation: string } | { kind: "work"; id: string } | null;
  paused: { since: string; reason: string } | null;
  backfill: { next_at: string; to: string } | null;
  asked: { at: string; reason: string; what: string }[];
  counts: Record<string, number>;
  error: string | null;
}

export interface ViewVersion {
  view: string;
  version: number;
  state: string;
  bound: boolean;
  consumer: string;
  lag_messages: number | null;
  lag_ms: number | null;
  percent: number | null;
  remaining_ms: number | null;
  blocked: number;
  indexes: Record<string, string>;
  note: string | null;
}

export interface Row {
  id: string;
  row: unknown;
  included?: Record<string, Row | null>;
}

export interface TotalsGroup {
  key: Record<string, unknown>;
  totals: Record<string, unknown>;
}

export interface ViewTotals {
  groups: TotalsGroup[];
  group_count: number;
  incomplete?: boolean;
  includes_erased?: boolean;
}

export type EventRecord = {
  seq: number;
  stored_at: string;
  tenant_id: string | null;
  aggregate: string | null;
  id: string | null;
  caller?: string;
} & (
  | { kind: "events"; version: number; command_id: string | null; events: { event_type: string; payload: unknown }[] }
  | { kind: "refused"; version: number; command_id: string | null; code: string; message: string }
  | { kind: "gaps_accepted"; version: number; reason: string }
  | { kind: "unreadable"; error: string }
);

export interface Aggregate {
  version: number;
  state: unknown;
  is_erased: boolean;
  problem: string | null;
  has_gap: boolean;
}

export interface BlockedKey {
  key: string;
  tenant_id: string | null;
  messages: number;
  since: number;
  cause: Cause;
  group: string;
  selection?: string;
}

/** Where a program has failed. `text` is the whole line, if the manifest still has the expression there. */
export interface FailedLine {
  file: string;
  line: number;
  expression: string | null;
  text: string | null;
}

export interface Group {
  group: string;
  kind: string;
  example: string;
  keys: number;
  messages: number;
  since: number;
}

export interface DeadLetter {
  position: number;
  subject: string;
  parked_at: number;
  cause?: Cause;
  edited?: { reason: string };
  payload: unknown;
}

export interface Selection {
  selection: string;
  tenant_id?: string;
  reason: string;
  selected_at: number;
  state: "waiting" | "replaying" | "discarding" | "ended";
  keys: number;
  left: number;
  released: number;
  failed: number;
  given_back: number;
  /** Messages that were sent again, and have no result yet. Nodes of earlier releases do not send it. */
  in_flight?: number;
  applied: number;
  superseded: number;
  discarded: number;
  by_hand: number;
}

export interface Gauge {
  name: string;
  labels: Partial<Record<string, string>>;
  value: number;
}

export interface NodeStatus {
  name: string;
  ready: boolean;
  reasons: string[];
  warnings: string[];
  catching_up: string[];
  uptime_s: number | null;
  info: {
    version: string;
    nodes: Record<string, { partition?: number; mode?: string }>;
    /** Those of which a runner with its journals in streams has a store. */
    partitions?: { partition: number; role: string; lag: number; takeovers: number; tenants: string | null }[];
    settings: { node?: string; settings?: { name: string; value: unknown; origin: string; renamed_to?: string }[] };
  } | null;
  gauges: Gauge[];
}

export interface NodeSamples {
  name: string;
  samples: { at: number; values: Record<string, number> }[];
  error: string | null;
}
