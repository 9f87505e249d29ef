// Lists in pages, also across partitions: each node has its own cursor.

import { get, onEachNode, type Options } from "./http";
import { SAGAS, type ListedInstance } from "./types";

export const PAGE_SIZE = 100;
/** A node ends a page when it has read many rows. So many requests are sent to fill one. */
const REQUESTS_MAX = 4;

export type Cursor = { node?: string; after?: string | number }[];
export type OnNode<T> = T & { node?: string };

export interface Page<T> {
  items: OnNode<T>[];
  /** Empty after the last page. */
  next: Cursor;
  /** The items are rows of a view that lacks events. */
  isIncomplete: boolean;
  /** They are rows of a view that still includes erased events. */
  includesErased: boolean;
}

/** Loads a page. `field` is the field of the answer that has the items. */
export async function loadPage<T>(path: string[], field: string, options: Options, cursor?: Cursor): Promise<Page<T>> {
  const limit = options.query?.limit === undefined ? PAGE_SIZE : Number(options.query.limit);
  let isIncomplete = false;
  let includesErased = false;
  const fromNode = async ({ node, after }: Cursor[number]) => {
    const items: OnNode<T>[] = [];
    for (let sent = 0; sent < REQUESTS_MAX && items.length < limit; sent++) {
      // A cursor replaces the start time of a list of events.
      const start = after === undefined ? {} : { after, since_ms: undefined };
      const query = { ...options.query, ...start, limit: limit - items.length };
      const answer = await get<Record<string, unknown>>(path, { ...options, node, query });
      items.push(...(answer[field] as T[]).map((item) => ({ ...item, node })));
      isIncomplete ||= answer.incomplete === true;
      includesErased ||= answer.includes_erased === true;
      if (answer.next == null) return { items, next: [] };
      after = answer.next as string | number;
    }
    return { items, next: [{ node, after }] };
  };
  const start = cursor ?? (options.node === undefined ? undefined : [{ node: options.node }]);
  const pages = await (start ? Promise.all(start.map(fromNode)) : onEachNode((node) => fromNode({ node })));
  const items = pages.flatMap((page) => page.items);
  return { items, next: pages.flatMap((page) => page.next), isIncomplete, includesErased };
}

/** A list that has no pages, from each node. */
export async function loadAll<T>(path: string[], field: string, options: Options = {}): Promise<OnNode<T>[]> {
  const fromNode = async (node?: string) => {
    const answer = await get<Record<string, T[]>>(path, { ...options, node });
    return (answer[field] ?? []).map((item) => ({ ...item, node }));
  };
  return (await onEachNode(fromNode)).flat();
}

/** One request to each node, so that a search reads a limited number of instances. */
export async function findInstances(tenant: string | undefined, query: Options["query"]) {
  const pages = await onEachNode((node) =>
    get<{ instances: ListedInstance[]; next: string | null }>(SAGAS, { tenant, node, query }),
  );
  return { instances: pages.flatMap((page) => page.instances), isPartial: pages.some(({ next }) => next !== null) };
}
