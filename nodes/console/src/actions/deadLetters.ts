// What an operator can do with dead letters. Several keys are always selected first, so that the operator sees how many.

import { dlq, findKey, type Place } from "../api/deadLetters";
import { post } from "../api/http";
import type { DeadLetter, Selection } from "../api/types";
import { REASON, type Action, type Field } from "../components/Action";
import { count, showControls, tenantName } from "../format";
import { navigate } from "../route";

interface Changed {
  selection: Selection;
  next: string | null;
}

/** Only runners have saga instances. */
export function migrateFields({ of }: Place, needsMigration: boolean): Field[] {
  const label = "First migrate saga instances to the current manifest";
  return of === "runner" ? [{ name: "migrate", label, kind: "switch", initial: needsMigration ? "on" : "" }] : [];
}

export function scope(tenant: string | undefined): string {
  return tenant === undefined ? "all tenants" : `tenant ${tenantName(tenant)}`;
}

/** `after` continues behind an earlier selection, which could not hold all keys. */
export function selectGroup(place: Place, group: string, after?: string): Action {
  return {
    label: after ? "Select the next keys" : "Select to replay or discard",
    description: `The keys of ${scope(place.tenant)} that are blocked for this cause now become a selection. You then decide to replay or discard it.`,
    target: place,
    rights: ["dlq.select"],
    fields: [REASON],
    command: (value) => ({ verb: "dlq select", options: { group, of: place.of, reason: value("reason") } }),
    run: async (value) => {
      const { selection, next } = await post<Changed>(
        dlq(place.of, "selections"),
        { group, after, reason: value("reason") },
        place,
      );
      navigate("selection", { ...place, id: selection.selection, group, next });
      return `Selected: ${count(selection.keys, "key")}.${next ? " More keys have this cause." : ""}`;
    },
  };
}

export function selectionActions(
  place: Place,
  { selection, state, left, tenant_id }: Selection,
  needsMigration: boolean,
): Action[] {
  const keys = `${count(left, "selected key")} of ${scope(tenant_id)}`;
  const action = (verb: string, label: string, description: string, right = verb): Action => ({
    label,
    description,
    target: place,
    rights: [`dlq.${right}`],
    command: () => ({ verb: `dlq ${verb}`, arguments: [selection], options: { of: place.of } }),
    run: async () => {
      await post(dlq(place.of, "selections", selection, verb), {}, place);
      return "The node has accepted the request. The page shows the progress and the result.";
    },
  });
  const replay: Action = {
    ...action(
      "replay",
      "Replay",
      `The messages of ${keys} are applied in order. If one fails again, its key stays blocked.`,
    ),
    fields: [
      { name: "rate", label: "Messages in a second (1 to 1000)", kind: "text", initial: "100", isRequired: true },
      ...migrateFields(place, needsMigration),
    ],
    command: (value) => ({
      verb: "dlq replay",
      arguments: [selection],
      options: { of: place.of, "per-second": value("rate"), migrate: !!value("migrate") },
    }),
    run: async (value) => {
      if (!/^\d{1,9}$/.test(value("rate").trim())) throw new Error("Messages in a second: expected an integer.");
      const body = { per_second: Number(value("rate")), migrate: !!value("migrate") };
      await post(dlq(place.of, "selections", selection, "replay"), body, place);
      return "The replay has started. The page shows the progress and the result.";
    },
  };
  const discard = {
    ...action("discard", "Discard", `All messages of ${keys} are deleted. This cannot be undone.`),
    isDestructive: true,
  };
  const unselect = action("unselect", "Unselect", `The selection ends. Its remaining keys stay blocked.`, "select");
  return { waiting: [replay, discard, unselect], replaying: [unselect], discarding: [unselect], ended: [] }[state];
}

/** With separate runners for sagas and effects, only the node that has the key can be asked. */
async function locate(key: string, place: Place): Promise<Place> {
  return place.node === undefined ? (await findKey(key, place)).place : place;
}

export function replayKey(place: Place, key: string, outcome: string, needsMigration: boolean): Action {
  return {
    label: "Replay",
    description: `The first dead letter is replayed: ${outcome}. Later messages follow in order. Remove the cause first.`,
    target: place,
    rights: ["dlq.show", "dlq.select", "dlq.replay"],
    fields: [REASON, ...migrateFields(place, needsMigration)],
    command: (value) => ({
      verb: "dlq replay",
      options: { key, of: place.of, migrate: !!value("migrate"), reason: value("reason") },
    }),
    run: async (value) => {
      const at = await locate(key, place);
      const { selection } = await post<Changed>(dlq(at.of, "selections"), { key, reason: value("reason") }, at);
      await post(dlq(at.of, "selections", selection.selection, "replay"), { migrate: !!value("migrate") }, at);
      navigate("selection", { ...at, id: selection.selection, key });
      return "The replay has started. The page shows the result.";
    },
  };
}

export function skipMessage(place: Place, key: string, position: number, outcome: string): Action {
  return {
    label: "Skip",
    description: `The first dead letter is deleted: ${outcome}. This cannot be undone.`,
    target: place,
    rights: ["dlq.show", "dlq.discard"],
    isDestructive: true,
    fields: [REASON],
    command: (value) => ({
      verb: "dlq skip",
      arguments: [key],
      options: { of: place.of, position, reason: value("reason") },
    }),
    run: async (value) => {
      const body = { key, position, reason: value("reason") };
      const { messages } = await post<{ messages: number }>(dlq(place.of, "skip"), body, await locate(key, place));
      return messages === 0
        ? "The key is no longer blocked."
        : `The key still has ${count(messages, "message")}. Replay it.`;
    },
  };
}

export function editMessage(place: Place, key: string, { position, payload }: DeadLetter): Action {
  // A body that is not JSON arrives as a text, which may be cut.
  const initial = typeof payload === "string" ? "" : showControls(JSON.stringify(payload, null, 2));
  return {
    label: "Edit",
    description: `The body of message ${position} is replaced. Keep its structure, and change only the wrong values. The key stays blocked until you replay it.`,
    target: place,
    rights: ["dlq.edit"],
    fields: [{ name: "body", label: "Body", kind: "json", initial, isRequired: true }, REASON],
    command: (value) => ({
      verb: "dlq edit",
      arguments: [key],
      options: { of: place.of, position, payload: "body.json", reason: value("reason") },
    }),
    run: async (value) => {
      await post(dlq(place.of, "edit"), { key, position, payload: value("body"), reason: value("reason") }, place);
      return "The body is replaced.";
    },
  };
}
