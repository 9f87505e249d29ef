// What an operator can do with a node.

import { post } from "../api/http";
import type { NodeStatus } from "../api/types";
import type { Action } from "../components/Action";

interface Reloaded {
  changed: { kind: string; name: string; change: string }[];
  elsewhere: Reloaded["changed"];
}

export function nodeActions({ name, info }: NodeStatus, isDevelopment: boolean): (Action | false)[] {
  // The name of such a process is no target, and a drain would leave it running without its runner.
  if (info?.settings.node === "all") return [];

  const [target, kinds] = [{ node: isDevelopment ? undefined : name }, Object.keys(info?.nodes ?? {})];
  const list = (changes: Reloaded["changed"]) =>
    changes.map(({ kind, name, change }) => `${kind} ${name} ${change}`).join(", ");
  const reload: Action = {
    label: "Reload",
    description: `${name} reads its manifests again. If they are invalid, it continues with the old ones.`,
    target,
    rights: ["node.reload"],
    command: () => ({ verb: "node reload" }),
    run: async () => {
      const { changed, elsewhere } = await post<Reloaded>(["admin", "reload"], {}, target);
      const later = elsewhere.length > 0 ? ` Other nodes need a restart for: ${list(elsewhere)}.` : "";
      return `${changed.length > 0 ? `Active now: ${list(changed)}.` : "Nothing has changed for this node."}${later}`;
    },
  };
  const drain: Action = {
    label: "Drain",
    description: `${name} finishes its work in flight, and accepts no new work until you restart its process.`,
    target,
    rights: ["node.drain"],
    isDestructive: true,
    command: () => ({ verb: "node drain" }),
    run: async () => {
      const { clean, in_flight, waiting } = await post<Record<string, number>>(["admin", "drain"], {}, target);
      return `${clean ? "Drained" : "Not drained in time"}: ${in_flight} in flight, ${waiting} stored for later delivery.`;
    },
  };
  return [kinds.includes("runner") && reload, (kinds.includes("runner") || kinds.includes("projection")) && drain];
}
