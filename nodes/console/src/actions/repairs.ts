// The one action that repairs everything with the same cause. The overview offers it.

import { dlq, type Place } from "../api/deadLetters";
import { post, unless } from "../api/http";
import type { WaitingGroup } from "../api/sagas";
import type { Selection } from "../api/types";
import { REASON, type Action } from "../components/Action";
import { navigate } from "../route";
import { effectBatches, instanceBatches } from "./batches";
import { migrateFields, scope } from "./deadLetters";

/** `undefined` if the instances continue by themselves once the cause is gone. */
export function repairOf(group: WaitingGroup): Action | undefined {
  const repair = repairOfNamedTenants(group);
  if (!repair || !group.has_more_tenants) return repair;

  const limit = `It is for the first ${group.tenants.length} tenants. Repeat it for the others.`;
  return { ...repair, description: `${repair.description} ${limit}` };
}

function repairOfNamedTenants({ cause, saga, step, effect, tenants }: WaitingGroup): Action | undefined {
  const instances = (filter: Record<string, string | undefined>) =>
    instanceBatches({ tenants, filter, options: filter });

  if (cause === "stuck") return instances({ saga, status: "stuck", step: step ?? undefined }).retry;
  if (cause === "recovery") return instances({ saga, cause }).resume;
  if (cause === "not_rebuilt") return undefined;
  if (cause === "paused") return instances({ saga, status: "paused" }).resume;
  return effect === null ? undefined : effectBatches(tenants, { effect, stage: "open" }).retry;
}

/** Selects and replays all keys of a group. It needs several selections if one cannot hold them. */
export function replayGroup(place: Place, group: string, needsMigration: boolean): Action {
  return {
    label: "Replay all",
    description: `The dead letters of ${scope(place.tenant)} with this cause are applied in order. Remove the cause first: usually you correct a manifest, and deploy it.`,
    target: place,
    rights: ["dlq.select", "dlq.replay"],
    fields: [REASON, ...migrateFields(place, needsMigration)],
    command: (value) => ({
      verb: "dlq replay",
      options: { group, of: place.of, migrate: !!value("migrate"), reason: value("reason") },
    }),
    run: async (value) => {
      const select = (after?: string) =>
        post<{ selection: Selection; next: string | null }>(
          dlq(place.of, "selections"),
          { group, after, reason: value("reason") },
          place,
        );

      let page: Awaited<ReturnType<typeof select>> | undefined = await select();
      const first = page.selection.selection;
      while (page) {
        await post(
          dlq(place.of, "selections", page.selection.selection, "replay"),
          { migrate: !!value("migrate") },
          place,
        );
        page = page.next === null ? undefined : await unless([404], select(page.next));
      }

      navigate("selection", { ...place, id: first, group });
      return "The replay has started. The page shows the progress and the result.";
    },
  };
}
