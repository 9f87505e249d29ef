// What the compiler must accept and refuse in queries. Nothing here runs.

import type { Client, LiveOptions, Page, PageOptions } from "cloudlysis";
import type { App, TasksRow } from "./app.js";

export async function results(client: Client<App>): Promise<void> {
  const options = { fields: ["status", "place.city", "steps.name", 'row["e-mail"]'], include: ["note.text"] } as const;
  for await (const { row, included } of client.rows("tasks", options)) {
    row.status satisfies "open" | "done" | undefined;
    [row.place?.city, row.steps?.[0]?.name, row["e-mail"], included.note?.row.text] satisfies (string | undefined)[];
    // @ts-expect-error: not selected
    void row.title;
    // @ts-expect-error: not selected inside an object
    void row.place?.floor;
    // @ts-expect-error: not selected in the included row
    void included.note?.row.size;
    // @ts-expect-error: an included row can be null
    void included.note.row;
  }
  // @ts-expect-error: nothing is included
  void (await client.get("tasks", "a"))?.included;
  // @ts-expect-error: not selected in a live row
  for await (const rows of client.live("tasks", { fields: ["hours"] })) void rows.get("a")?.title;

  const { groups } = await client.totals("tasks", { group: ["status"], totals: ["sum(price)", "min(hours)"] });
  groups satisfies {
    key: { status: "open" | "done" | null };
    totals: { "sum(price)": string; "min(hours)": number | null };
  }[];
  // @ts-expect-error: not asked for
  void groups[0]?.totals["count()"];
}

export async function unchecked(client: Client<App>, page: PageOptions, live: LiveOptions, fields: string[]) {
  (await client.page("tasks", page)) satisfies Page<TasksRow>;
  void (await client.page("tasks", { fields: ["title,hours"] })).rows[0]?.row.title;
  void (await client.page("tasks", { fields, sort: "status,-size(tags)" })).rows[0]?.row.title;
  client.live("tasks", live);
  await client.page("outcomes", { where: { "trigger.any": { gt: 1 } }, fields: ["id", "trigger.any"] });
}

export function ofAnyView<View extends keyof App["views"]>(
  client: Client<App>,
  view: View,
): Promise<Page<App["views"][View]>> {
  return client.page(view, { limit: 1 });
}

export async function withoutTypes(untyped: Client, earlier: Client<Omit<App, "queries">>): Promise<void> {
  const { rows } = await untyped.page("any", { where: { a: 1 }, sort: ["b"], fields: ["c"], include: ["d.e"] });
  void [rows[0]?.row.c, rows[0]?.included.d?.row.e];
  (await untyped.totals("any", { group: ["a"], totals: ["sum(b)"] })).groups[0]?.totals["sum(b)"].trim();
  (await earlier.page("tasks", { fields: ["title"], where: { hours: 1 } })).rows[0]?.row.title?.trim();
}

export function refused(client: Client<App>): void {
  // @ts-expect-error: a field
  void client.page("tasks", { where: { titel: "" } });
  // @ts-expect-error: a field deep inside
  void client.page("tasks", { where: { $or: [{ $not: { id: "", "place.town": "" } }] } });
  // @ts-expect-error: a value of an enum
  void client.page("tasks", { where: { status: { in: ["opne"] } } });
  // @ts-expect-error: an operator of another type
  void client.page("tasks", { where: { hours: { gt: 1, startsWith: "1" } } });
  // @ts-expect-error: an undefined value
  void client.page("tasks", { where: { title: undefined } });
  // @ts-expect-error: the words of no index
  void client.page("tasks", { where: { "words(title)": { match: "" } } });
  // @ts-expect-error: the field of an order
  void client.page("tasks", { sort: ["-huors"] });
  // @ts-expect-error: an order by a field in a list
  void client.page("tasks", { sort: ["steps.name"] });
  // @ts-expect-error: a selected field
  void client.page("tasks", { fields: ["title", "huors"] });
  // @ts-expect-error: no reference
  void client.page("tasks", { include: ["title"] });
  // @ts-expect-error: an included field
  void client.page("tasks", { include: ["note.title"] });
  // @ts-expect-error: a field of a live query
  void client.live("tasks", { where: { titel: "" } });
  // @ts-expect-error: a selected field of a live query
  void client.live("tasks", { fields: ["titel"] });
  // @ts-expect-error: live queries include nothing
  void client.live("tasks", { include: ["note"] });
  // @ts-expect-error: a field of an export
  void client.export("tasks", { fields: ["titel"] });
  // @ts-expect-error: the sum of a text
  void client.totals("tasks", { totals: ["sum(title)"] });
  // @ts-expect-error: the month of a number
  void client.totals("tasks", { group: ["month(hours)"] });
  // @ts-expect-error: an order by a total that is not asked for
  void client.totals("tasks", { totals: ["count()"], sort: ["sum(hours)"] });
}
