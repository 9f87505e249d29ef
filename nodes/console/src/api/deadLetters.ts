// Dead letters are on runners and on projection nodes. These functions ask both kinds.

import { ApiError, get, onEachNode, unless, type Target } from "./http";
import { loadPage } from "./pages";
import type { BlockedKey, DeadLetter, FailedLine, Group } from "./types";

export const OWNERS = ["runner", "projection"];

/** Where a dead letter or a selection is stored. `of` is one of `OWNERS`. */
export interface Place extends Target {
  of: string;
}

export function dlq(of: string, ...rest: string[]): string[] {
  return ["admin", of, "dlq", ...rest];
}

export interface PlacedGroup extends Group {
  of: string;
  node?: string;
  /** The counts are lower bounds. */
  isPartial: boolean;
}

/** The groups of a node count all tenants. For one tenant, its first 1,000 keys are grouped here. */
export async function loadGroups(tenant: string | undefined, mayGroup: boolean): Promise<PlacedGroup[]> {
  const query = { limit: 1_000 };
  const ofOwner = async (of: string): Promise<PlacedGroup[]> => {
    if (tenant === undefined && mayGroup) {
      const { items } = await loadPage<Group>(dlq(of, "groups"), "groups", { query });
      return items.map((group) => ({ ...group, of, isPartial: false }));
    }
    const { items, next } = await loadPage<BlockedKey>(dlq(of), "keys", { tenant, query });
    const groups = new Map<string, PlacedGroup>();
    for (const { group, node, cause, messages, since } of items) {
      const first = { group, node, of, kind: cause.kind, example: cause.detail, keys: 0, messages: 0, since };
      const sum = groups.get(`${node} ${group}`) ?? { ...first, isPartial: next.length > 0 };
      const added = { keys: sum.keys + 1, messages: sum.messages + messages, since: Math.min(sum.since, since) };
      groups.set(`${node} ${group}`, { ...sum, ...added });
    }
    return [...groups.values()];
  };
  return (await Promise.all(OWNERS.map(ofOwner))).flat().sort((a, b) => b.keys - a.keys);
}

export interface Messages {
  place: Place;
  key: BlockedKey;
  failed_line?: FailedLine;
  messages: DeadLetter[];
  next: number | null;
}

/** The messages of a key, from the node that has it. */
export async function findKey(key: string, { of, node, tenant }: Partial<Place>, from = 0): Promise<Messages> {
  for (const owner of of === undefined ? OWNERS : [of]) {
    const ask = async (node?: string) => {
      const answer = await unless([404], get<Messages>(dlq(owner, "messages"), { tenant, node, query: { key, from } }));
      return answer && { ...answer, place: { of: owner, node, tenant } };
    };
    const found = node === undefined ? (await onEachNode(ask)).find(Boolean) : await ask(node);
    if (found) return found;
  }
  throw new ApiError(404, "not_blocked", "This key is not blocked. Its messages may have been replayed or discarded.");
}

/** The saga instance or the aggregate that a key belongs to. */
export function subjectOf(key: string): { page: "saga" | "aggregate"; name: string; id: string } | undefined {
  const instance = /^deadletter:(?:saga|outbox:s):[^:]+:([^:]+):([^:]+)$/.exec(key);
  const [, name, token] = instance ?? /:tenant\.[^.]+\.aggregate\.([^.]+)\.([^.]+)$/.exec(key) ?? [];
  if (name === undefined || token === undefined) return undefined;
  try {
    return { page: instance ? "saga" : "aggregate", name, id: decodeURIComponent(token.replaceAll("=", "%")) };
  } catch {
    // Other clients of the broker can publish to any subject.
    return undefined;
  }
}

/** What a key blocks, with the id as its user wrote it. A key has escapes in place of some characters. */
export function nameOfKey(key: string): string {
  const subject = subjectOf(key);
  return subject ? `${subject.name} ${subject.id}` : key;
}

/** An instance keeps its manifest. So its program fails again, until it is migrated to the corrected one. */
export function needsMigration({ key, cause }: BlockedKey): boolean {
  return key.startsWith("deadletter:saga:") && isOfDefinition(cause.kind);
}

/** Whether this kind of cause lies in the definition of a saga or a view. */
export function isOfDefinition(kind: string): boolean {
  return kind.startsWith("program_") || kind === "field_removed";
}

/** Whether a key of a selection needs migration. If its group is known, any key of that is as good. */
export async function selectionNeedsMigration(place: Place, selection: string, group?: string): Promise<boolean> {
  const { items } = await loadPage<BlockedKey>(dlq(place.of), "keys", { ...place, query: { group, limit: 1_000 } });
  return items.some((key) => (group !== undefined || key.selection === selection) && needsMigration(key));
}

/** Of the entries of the outbox, only a command that failed can be edited. */
export function isEditable(key: string, { cause }: DeadLetter): boolean {
  return !key.startsWith("deadletter:outbox:") || cause?.kind === "command_failed";
}

/** What a dead letter is, as a manifest names it: `signal.approve`, `charge.succeeded`. */
export function messageName({ subject, payload }: DeadLetter): string {
  const { happened, work_ended, timer_fired, undoing, body } = (payload ?? {}) as {
    happened?: { event?: { type?: string } };
    work_ended?: { saga?: { work?: string }; outcome?: string };
    timer_fired?: { timer?: string };
    undoing?: unknown;
    body?: { command?: { aggregate?: string; name?: string } };
  };
  if (happened?.event?.type) return happened.event.type;
  if (work_ended) return `${work_ended.saga?.work}.${work_ended.outcome}`;
  if (timer_fired) return `${timer_fired.timer}.fired`;
  if (body?.command) return `command ${body.command.aggregate}.${body.command.name}`;
  return undoing ? "a step of the compensation" : subject;
}
