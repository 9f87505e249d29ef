// What needs an operator. Each check needs one right, and fails on its own.

import { effectBatches } from "./actions/batches";
import { repairOf, replayGroup } from "./actions/repairs";
import { isOfDefinition, loadGroups } from "./api/deadLetters";
import { get, onEachNode } from "./api/http";
import { loadAll, loadPage } from "./api/pages";
import { loadCauses, type WaitCause, type WaitingGroup } from "./api/sagas";
import { EFFECTS, NODES, SCHEDULES, VIEWS } from "./api/types";
import type { Effect, NodeStatus, Schedule, ViewVersion } from "./api/types";
import { clock } from "./clock";
import type { Action } from "./components/Action";
import { CAUSES, type Details } from "./components/Cause";
import { count, formatDuration, tenantName } from "./format";
import type { Parameters } from "./route";
import type { Session } from "./session";

const LAG_MS = 10_000;
const LATE_MS = 60_000;
const FULL = 0.8;

export interface Finding {
  /** Critical: a whole part does not work. Warning: some work waits for an operator. Notice: nothing is broken. */
  tone: "bad" | "warning" | "neutral";
  /** How many things it is about, if more than one is possible. The menu adds them. */
  count?: number;
  title: string;
  detail?: string;
  link: [string, Parameters?];
  facts?: Details;
  /** It repairs everything that the finding is about. */
  repair?: Action;
  /** The service that it is about. A finding without a count is left out if another one has the same service. */
  upstream?: string;
}

export function nodeFindings({ name, ready, reasons, warnings, catching_up, gauges }: NodeStatus): Finding[] {
  const findings: Finding[] = [];
  const add = (tone: Finding["tone"], title: string, detail: string, link: Finding["link"] = ["nodes"]) =>
    findings.push({ tone, title, detail, link });
  const hasOpenEffects = gauges.some(({ name, value }) => name === "effects_open" && value > 0);
  if (!ready) add("bad", `${name} is not ready`, reasons.join("; "));
  if (warnings.length + catching_up.length > 0)
    add("warning", `${name} has a warning`, [...warnings, ...catching_up].join("; "));
  for (const { name: metric, labels, value } of gauges) {
    if (metric === "outbox_oldest_age_seconds" && value * 1_000 > LATE_MS) {
      const advice = "Check that the runner reaches the gateway and the broker, and that it has the role `node`.";
      add("bad", `A message of ${name} has not been delivered for ${formatDuration(value * 1_000)}`, advice);
    }
    // A circuit stays open until the next call, also if the service has recovered.
    if (metric === "effect_circuit_state" && value > 0 && hasOpenEffects) {
      findings.push({
        tone: "bad",
        title: `The service ${labels.upstream} is failing`,
        detail: `Node ${name} has paused its calls to this service, so its effects wait.`,
        link: ["effects", { stage: "open" }],
        upstream: labels.upstream,
      });
    }
    const size = gauges.find((gauge) => gauge.name === "storage_map_size_bytes" && gauge.labels.node === labels.node);
    if (metric === "storage_map_used_bytes" && size?.value && value / size.value > FULL) {
      add(
        "warning",
        `The store of ${name} is ${Math.round((100 * value) / size.value)} % full`,
        "A full store stops its partition.",
      );
    }
  }
  return findings;
}

export function viewFinding({ view, version, state, bound, lag_ms, note }: ViewVersion): Finding | undefined {
  const finding = (tone: Finding["tone"], problem: string): Finding => ({
    tone,
    title: `Version ${version} of the view ${view} ${problem}`,
    detail: note ?? undefined,
    link: ["view", { view }],
  });
  if (state === "failed") return finding("bad", "has failed");
  if (state === "ready") return finding("neutral", "waits for its promotion");
  if (state !== "serving") return undefined;
  if (!bound) return finding("bad", "receives no events");
  return lag_ms !== null && lag_ms > LAG_MS ? finding("warning", `is ${formatDuration(lag_ms)} behind`) : undefined;
}

export function scheduleState({ paused, next_at }: Schedule, now: number): "paused" | "late" | "active" {
  if (paused) return "paused";
  return next_at !== null && now - Date.parse(next_at) > LATE_MS ? "late" : "active";
}

function scheduleFinding(row: Schedule): Finding | undefined {
  const { schedule, tenant_id, paused, error, counts } = row;
  // The last error is kept for ever, so it alone says nothing about now.
  const { fired = 0, triggered = 0, backfilled = 0, failed = 0 } = counts;
  const oftenFails = 2 * failed > fired + triggered + backfilled;
  const state = scheduleState(row, clock.now());
  if (state === "active" && !oftenFails) return undefined;
  return {
    tone: state === "paused" ? "neutral" : "warning",
    title: `The schedule ${schedule} of ${tenantName(tenant_id)} ${state === "active" ? "fails most of the time" : `is ${state}`}`,
    detail: paused?.reason ?? error ?? undefined,
    link: ["schedules", { tenant: tenant_id }],
  };
}

const atLeast = (isPartial: boolean) => (isPartial ? "at least " : "");

/** The checks of dead letters and effects report these, also where no saga waits. */
const REPORTED_ELSEWHERE: WaitCause[] = ["dead_letter", "parked_effect"];
/** These are normal for a moment. */
const TRANSIENT: WaitCause[] = ["effect_failing", "command_failing"];

function causeFinding(group: WaitingGroup, isPartial: boolean): Finding | undefined {
  const { cause, saga, step, instances, upstream, description, advice, since } = group;
  const isBrief = TRANSIENT.includes(cause) && clock.now() - (since ?? 0) < LAG_MS;
  if (advice === null || isBrief || REPORTED_ELSEWHERE.includes(cause)) return undefined;

  const [name, tone] = CAUSES[cause];
  const problem = cause === "circuit_open" ? `The service ${upstream} is failing` : capitalised(name);
  const place = step === null ? saga : `${saga} at \`${step}\``;
  const filter = cause === "stuck" || cause === "paused" ? { status: cause } : { cause };
  return {
    tone: tone === "bad" || tone === "warning" ? tone : "neutral",
    count: instances,
    title: `${problem}: ${atLeast(isPartial)}${count(instances, "saga instance")}`,
    detail: `In ${place}, ${description}. ${advice}`,
    link: ["sagas", { saga, ...filter, step: cause === "stuck" ? step : undefined }],
    facts: group,
    repair: repairOf(group),
    upstream: upstream ?? undefined,
  };
}

function capitalised(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

async function waitingInstances({ tenant }: Session): Promise<(Finding | undefined)[]> {
  const { groups, isPartial } = await loadCauses(tenant);
  return groups.map((group) => causeFinding(group, isPartial));
}

/** What is checked, the right for it, and the check. */
export const CHECKS: [string, string, (session: Session) => Promise<(Finding | undefined)[]>][] = [
  ["nodes", "node.list", async () => (await get<{ nodes: NodeStatus[] }>(NODES)).nodes.flatMap(nodeFindings)],
  [
    "dead letters",
    "dlq.list",
    async ({ tenant, may }) =>
      (await loadGroups(tenant, may("dlq.groups"))).map(({ group, of, node, keys, kind, example, isPartial }) => ({
        tone: "warning",
        count: keys,
        title: `Dead letters block ${atLeast(isPartial)}${count(keys, "key")}: ${kind}`,
        detail: example,
        link: ["group", { id: group, of, node }],
        repair: replayGroup({ of, node, tenant }, group, isOfDefinition(kind)),
      })),
  ],
  [
    "effects",
    "effect.list",
    async ({ tenant }) => {
      const { items, next } = await loadPage<Effect>(EFFECTS, "effects", {
        tenant,
        query: { stage: "parked", limit: 1_000 },
      });
      return [...new Set(items.map(({ effect }) => effect))].map((effect) => {
        const same = items.filter((item) => item.effect === effect);
        const tenants = [...new Set(same.map(({ tenant_id }) => tenant_id))];
        const batches = effectBatches(tenants, { effect, stage: "parked" });
        return {
          tone: "warning",
          count: same.length,
          title: `${effect} is parked: ${atLeast(next.length > 0)}${count(same.length, "effect")}`,
          detail: [same[0]?.reason, same[0]?.last].filter(Boolean).join("; "),
          link: ["effects", { effect, stage: "parked" }],
          // A retry is refused for an at-most-once effect that may have been carried out.
          repair: same.every(({ needs_may_repeat }) => needs_may_repeat) ? batches.settle : batches.retry,
        };
      });
    },
  ],
  [
    "failing calls",
    "effect.list",
    async ({ tenant, may }) => {
      // The nodes and the sagas report failing services, which costs less.
      if (may("node.list") || may("saga.list")) return [];
      const query = { stage: "open", newest_first: true };
      const pages = await onEachNode((node) => get<{ effects: Effect[] }>(EFFECTS, { tenant, node, query }));
      const slow = pages
        .flatMap(({ effects }) => effects)
        .filter(({ last, since }) => last || clock.now() - Date.parse(since) > LAG_MS);
      return [...new Set(slow.map(({ effect }) => effect))].map((effect) => ({
        tone: "warning",
        title: `Calls of ${effect} are failing or waiting`,
        detail: slow.find((item) => item.effect === effect && item.last)?.last ?? undefined,
        link: ["effects", { effect, stage: "open" }],
      }));
    },
  ],
  ["waiting sagas", "saga.list", waitingInstances],
  ["views", "view.list", async () => (await loadAll<ViewVersion>(VIEWS, "versions")).map(viewFinding)],
  [
    "schedules",
    "schedule.list",
    async ({ tenant }) => {
      const { items, next } = await loadPage<Schedule>(SCHEDULES, "schedules", { tenant, query: { limit: 1_000 } });
      const rest: Finding = { tone: "neutral", title: "Only 1,000 schedules were checked", link: ["schedules"] };
      return [...items.map(scheduleFinding), next.length > 0 ? rest : undefined];
    },
  ],
];
