// What an operator can do with a version of a view.

import { get, post } from "../api/http";
import type { OnNode } from "../api/pages";
import { VIEWS, type ViewVersion } from "../api/types";
import { REASON, type Action, type Field } from "../components/Action";

interface Diff {
  from: number;
  to: number;
  same: number;
  changed: number;
  added: number;
  removed: number;
  complete: boolean;
}

const FORCE: Field = { name: "force", label: "Even if it has more dead letters", kind: "switch" };

export function versionActions({ view, version, state, node }: OnNode<ViewVersion>, mayCompare: boolean): Action[] {
  const [target, tenants] = [{ node }, node ? `the tenants of ${node}` : "all tenants"];
  const action = (verb: string, label: string, description: string, result: string): Action => {
    const [dropped, mayForce] = [verb === "drop" ? version : undefined, verb === "promote" || verb === "rollback"];
    return {
      label,
      description,
      target,
      rights: [`view.${verb}`],
      isDestructive: verb === "drop",
      fields: mayForce ? [REASON, FORCE] : [REASON],
      command: (value) => ({
        verb: `view ${verb}`,
        arguments: [view, dropped],
        options: { force: !!value("force"), reason: value("reason") },
      }),
      run: async (value) => {
        // The node chooses the version by its state, which may have changed since the dialog was opened.
        const { versions } = await get<{ versions: ViewVersion[] }>(VIEWS, target);
        if (mayForce && !versions.some((now) => now.view === view && now.version === version && now.state === state)) {
          throw new Error(`Nothing was done: version ${version} is no longer ${state}.`);
        }
        const body = { reason: value("reason"), force: !!value("force"), version: dropped };
        return `Version ${(await post<{ version: number }>([...VIEWS, view, verb], body, target)).version} ${result}.`;
      },
    };
  };
  const compare = async () => {
    const { from, to, same, changed, added, removed, complete } = await get<Diff>([...VIEWS, view, "diff"], target);
    const rows = `${changed} changed, ${added} added, ${removed} removed, ${same} equal`;
    return `Rows from version ${from} to ${to}${complete ? "" : ", in a sample"}: ${rows}.`;
  };
  const rebuild = action(
    "rebuild",
    "Rebuild",
    `A new version of ${view} is built from the first event, for ${tenants}.`,
    "is being built",
  );
  const drop = action("drop", "Drop", `Version ${version} of ${view} is deleted with its rows.`, "is being deleted");
  const answers = `Version ${version} of ${view} serves the queries of ${tenants}.`;
  const promote = {
    ...action("promote", "Promote", answers, "serves queries"),
    preview: mayCompare ? compare : undefined,
  };
  const rollback = action("rollback", "Roll back", answers, "serves queries");
  return (
    { serving: [rebuild], ready: [promote, drop], retired: [rollback, drop], failed: [rebuild, drop] }[state] ?? [drop]
  );
}
