// Conditions, includes, totals and incomplete views.

import assert from "node:assert/strict";
import { buffer } from "node:stream/consumers";
import { test, type TestContext } from "node:test";
import type { Client, Where } from "cloudlysis";
import type { App } from "./app.js";
import { first, setup } from "./setup.js";

type Condition = Where<App, "tasks">;

const HOSTILE = [
  '" || true || "',
  "' || true || '",
  "\\",
  '\\") || (true',
  "\\u0022",
  "\n\0\u2028",
  "😀$&",
  "&filter=#",
];

async function withTasks(context: TestContext): Promise<Client<App>> {
  const { client } = await setup(context);
  await client.command("note", "n", "write", { text: "hello", size: 1 });
  await client.get("notes", "n");
  await client.command("task", "a", "plan", {
    title: "Logo design",
    status: "open",
    note: "n",
    hours: 2,
    price: "9.50",
    due: "2026-05-31T23:00:00Z",
    tags: ["art"],
    steps: [{ name: "draw" }],
  });
  await client.command("task", "b", "plan", {
    title: "Café menu",
    status: "done",
    note: null,
    hours: 5,
    price: "100.00",
    due: "2026-06-10T12:00:00+02:00",
    place: { city: "Oslo" },
  });
  await client.command("task", "c", "plan", { status: "open", urgent: false, "e-mail": "c@d" });
  return client;
}

async function ids(client: Client<App>, where: Condition, filter?: string): Promise<string> {
  const { rows } = await client.page("tasks", { where, filter, sort: ["id"] });
  return rows.map(({ id }) => id).join("");
}

test("each condition finds its rows", async (context) => {
  const client = await withTasks(context);
  const cases: [Condition, string][] = [
    [{}, "abc"],
    [{ status: "open", id: { ne: "a" } }, "c"],
    [{ status: { in: ["done"] } }, "b"],
    [{ status: { in: [] } }, ""],
    [{ hours: { gt: 2, lte: 5n } }, "b"],
    [{ hours: { gte: 2, lt: 5 } }, "a"],
    [{ price: { gt: "50" } }, "b"],
    [{ price: 9.5 }, "a"],
    [{ due: new Date("2026-06-10T10:00:00Z") }, "b"],
    [{ due: { lt: "2026-06-01" } }, "a"],
    [{ urgent: false }, "c"],
    [{ note: null }, "b"],
    [{ note: { exists: false } }, "c"],
    [{ tags: { has: "art", exists: true } }, "a"],
    [{ "place.city": "Oslo" }, "b"],
    [{ "steps.name": "draw" }, "a"],
    [{ 'row["e-mail"]': "c@d" }, "c"],
    [{ "words(title, place.city)": { match: "cafe os" } }, "b"],
    [{ "words(title, place.city)": { match: '") || ("' } }, ""],
    [{ $or: [{ id: "b" }, { id: "a" }], status: "open" }, "a"],
    [{ $or: [] }, ""],
    [{ $and: [{ status: "open" }, { hours: 2 }] }, "a"],
    [{ $not: { status: "open", id: "a" } }, "bc"],
  ];

  for (const [at, [where, expected]] of cases.entries()) assert.equal(await ids(client, where), expected, `case ${at}`);
  assert.equal(await ids(client, { status: "open" }, "hours == 2 || hours == 5"), "a");
});

test("a hostile string matches only itself", async (context) => {
  const client = await withTasks(context);

  for (const title of HOSTILE) {
    await client.command("task", "x", "plan", { title, tags: [title], hours: 1 });
    const operators = { in: [title], startsWith: title, endsWith: title, contains: title };
    assert.equal(await ids(client, { title: operators, tags: { has: title } }), "x");

    const query = { where: { title }, fields: ["hours"] } as const;
    assert.equal((await buffer(client.export("tasks", query))).toString(), "\ufeffid,hours\r\nx,1\r\n");
    for await (const rows of client.live("tasks", query)) {
      assert.deepEqual(rows, new Map([["x", { hours: 1 }]]));
      break;
    }
  }
});

test("a condition that is not understood is never sent", async (context) => {
  const { client, proxy } = await setup(context);
  const values: unknown[] = [
    undefined,
    {},
    [],
    { ne: undefined },
    { exists: undefined },
    { in: [undefined] },
    { in: "ab" },
    { eq: { ne: "" } },
    { constructor: 1 },
    new Date(NaN),
    () => "",
  ];
  const conditions = [
    null,
    [],
    new Map([["id", "a"]]),
    { $or: undefined },
    { $and: new Array(1) },
    { $not: undefined },
    { "true || id": "a" },
    { 'row["a"] || row["b"]': 1 },
    ...values.map((title) => ({ title })),
  ];

  for (const where of conditions) await assert.rejects(ids(client, where as Condition), TypeError);
  assert.equal(proxy.seen("/query").length, 0);
});

test("rows have what they include", async (context) => {
  const client = await withTasks(context);

  const { rows } = await client.page("tasks", { include: ["note.text"], fields: ["hours"], sort: ["status", "-id"] });
  assert.deepEqual(
    rows.map(({ included }) => included.note && included.note.row),
    [null, null, { text: "hello" }],
  );
  assert.equal((await client.get("tasks", "a", { include: ["note"] }))?.included.note?.row.size, 1);
});

test("totals have the labels of the query", async (context) => {
  const client = await withTasks(context);

  const { groups, groupCount } = await client.totals("tasks", {
    where: { hours: { gt: 0 } },
    group: ["month(due)"],
    totals: ["sum(price)", "avg(hours,1)", "max(hours)"],
    sort: ["-sum(price)"],
    timeZone: "Europe/Oslo",
  });

  const totals = { "sum(price)": "109.50", "avg(hours,1)": "3.5", "max(hours)": 5 };
  assert.deepEqual([groupCount, groups], [1, [{ key: { "month(due)": "2026-06-01" }, totals }]]);
  assert.deepEqual((await client.totals("tasks")).groups, [{ key: {}, totals: { "count()": 3 } }]);
});

test("an incomplete view says so", async (context) => {
  const client = await withTasks(context);
  const live = client.live("tasks");
  assert.equal((await first(live, () => true)).incomplete, false);

  await client.command("task", "b", "divide", { by: 0 });
  await first(live, (rows) => rows.incomplete);
  await live.return();

  const now = { atLeast: null };
  assert((await client.page("tasks", now)).incomplete);
  assert((await client.rows("tasks", now).next()).value?.incomplete);
  assert((await client.get("tasks", "a", now))?.incomplete);
  assert((await client.totals("tasks", { ...now, complete: false })).incomplete);
  await assert.rejects(client.totals("tasks", now), { code: "view_blocked" });
  await assert.rejects(client.get("tasks", "missing", { ...now, complete: true }), { code: "view_blocked" });
});

test("a view that includes erased events says so", async (context) => {
  const client = await withTasks(context);
  const live = client.live("tasks");
  assert.equal((await first(live, () => true)).includesErased, false);

  await client.command("task", "b", "forget");
  await first(live, (rows) => rows.includesErased);
  await live.return();

  assert((await client.page("tasks")).includesErased);
  assert((await client.rows("tasks").next()).value?.includesErased);
  assert((await client.get("tasks", "a"))?.includesErased);
  assert((await client.totals("tasks")).includesErased);
});
