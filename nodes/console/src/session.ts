// Who the caller is, which tenant is chosen, and what the caller may do there.

import { createContext } from "preact";
import { useContext } from "preact/hooks";
import { get } from "./api/http";
import type { Caller, Graph, PartKind } from "./api/types";
import { clock } from "./clock";
import { token } from "./store";

export interface Session {
  me: Caller;
  /** `undefined` means all tenants. */
  tenant?: string;
  /** Missing without the right `openapi`. */
  graph?: Graph;
  may: (verb: string) => boolean;
  /** The names of the application's parts of one kind. */
  names: (kind: PartKind) => string[];
}

export async function loadSession(requested?: string): Promise<Session> {
  const me = await get<Caller>(["me"], { tenant: requested });
  clock.aheadMs = me.clock_ahead_ms;
  const first = me.tenants?.[0];
  if (requested === undefined && first !== undefined) return loadSession(first);
  const may = (verb: string) => me.verbs.includes(verb);
  const graph = may("openapi") ? await get<Graph>(["graph"]) : undefined;
  const names = (kind: PartKind) => graph?.boxes.filter((box) => box.kind === kind).map((box) => box.name) ?? [];
  return { me, tenant: requested, graph, may, names };
}

export const SessionContext = createContext<Session | undefined>(undefined);

export function useSession(): Session {
  const session = useContext(SessionContext);
  if (!session) throw new Error("Pages are shown only in a session.");
  return session;
}

/** The tenants that lists have shown. No node has a list of all tenants, so these are offered for choice. */
export const seenTenants = new Set<string>();
token.subscribe(() => seenTenants.clear());
