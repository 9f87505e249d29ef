// Rows, pages and live queries.

import assert from "node:assert/strict";
import { buffer } from "node:stream/consumers";
import { test } from "node:test";
import { literal } from "cloudlysis";
import { BAD_GATEWAY, problem } from "./proxy.js";
import { first, setup, TOKEN } from "./setup.js";

const ODD_STRINGS = ["a/b", "..", ".", "ä", "😀", "a b+c", "50%2F", "?x=1&y#z", 'q"\\', "__proto__"];

function stream(body: string) {
  return { status: 200, headers: { "content-type": "text/event-stream" }, body };
}

test("ids and values arrive unchanged", async (context) => {
  const { client } = await setup(context);

  for (const text of ODD_STRINGS) {
    await client.command("note", text, "write", { text }, { id: text });
    const filter = `text == ${literal(text)}`;

    assert.equal((await client.get("notes", text))?.row.text, text);
    assert.equal((await client.page("notes", { filter })).rows[0]?.id, text);
    for await (const rows of client.live("notes", { filter })) {
      assert.deepEqual([...rows.keys()], [text]);
      break;
    }
  }
});

test("large integers are exact, or an error", async (context) => {
  const { client } = await setup(context);
  const text = 'a "12345678901234567890" \\';

  for (const size of [2n ** 64n - 1n, -(2n ** 53n) - 1n, Number.MAX_SAFE_INTEGER]) {
    await client.command("note", "n", "write", { text, size });
    assert.deepEqual((await client.get("notes", "n"))?.row, { text, size });
  }
  for (const size of [2 ** 53, NaN, Infinity]) {
    await assert.rejects(client.command("note", "n", "write", { text, size }), RangeError);
  }
});

test("a missing row is undefined, and other problems are errors", async (context) => {
  const { client, proxy } = await setup(context);
  proxy.plan("/query", BAD_GATEWAY, "lose");

  assert.equal(await client.get("notes", "missing"), undefined);
  await assert.rejects(client.page("notes", { filter: "==" }), { name: "ProblemError", status: 400 });
});

test("rows come from all pages", async (context) => {
  const { client } = await setup(context);
  const ids = ["a", "b", "c", "d", "e"];
  await Promise.all(ids.map((id) => client.command("note", id, "write", { text: id, size: 1 })));

  const page = await client.page("notes", { limit: 2, count: true, fields: ["size"], waitMs: 5000, stale: true });
  assert.deepEqual([page.rows.length, page.count, page.rows[0]?.row], [2, 5, { size: 1 }]);

  const found = [];
  for await (const { id } of client.rows("notes", { limit: 2, sort: "-id" })) found.push(id);
  assert.deepEqual(found, ids.reverse());
});

test("queries wait for the latest command, until its position is lost", async (context) => {
  const { client, proxy } = await setup(context);
  await client.command("note", "n", "write", { text: "old" }, { id: "old" });
  const { position } = await client.command("note", "n", "write", { text: "new" });
  await client.command("note", "n", "write", { text: "old" }, { id: "old" });

  await client.get("notes", "n");
  await client.get("notes", "n", { atLeast: null });
  proxy.plan("/query", problem(412, "other_stream"));
  await assert.rejects(client.get("notes", "n"), { code: "other_stream" });
  await client.get("notes", "n");

  const sent = proxy.seen("/query").map(({ path }) => new URLSearchParams(path.split("?")[1]).get("at_least"));
  assert.deepEqual(sent, [position, null, position, null]);
});

test("a live query resumes after a cut connection and a 502", async (context) => {
  const { client, direct, proxy } = await setup(context);
  await direct.command("note", "a", "write", { text: "a" });
  const live = client.live("notes");
  await first(live, (rows) => rows.has("a"));

  proxy.plan("/query", BAD_GATEWAY);
  proxy.cut();
  await direct.command("note", "b", "write", { text: "b" });
  await direct.command("note", "a", "archive");

  const rows = await first(live, (rows) => !rows.has("a"));
  assert.deepEqual(rows, new Map([["b", { text: "b" }]]));
  assert(proxy.seen("/query")[2]?.headers["last-event-id"]);
  await live.return();
});

test("a live query drops half an event, and its rows after a refetch", async (context) => {
  const { client, proxy } = await setup(context);
  await client.command("note", "a", "write", { text: "a" });
  proxy.plan("/query", stream('id: 0\nevent: upsert\ndata: {"id":"gone","row":{}}\n\nid: 9\nevent: upsert\ndata: {"i'));

  const live = client.live("notes");

  assert.deepEqual([...(await first(live, () => true)).keys()], ["a"]);
  assert.equal(proxy.seen("/query")[1]?.headers["last-event-id"], "0");
  await live.return();
});

test("a live query renews an expired token, and reports a wrong one", async (context) => {
  const { connect, proxy } = await setup(context);
  const tokens = ["expired", TOKEN];
  proxy.plan("/query", stream('event: problem\ndata: {"status":401,"code":"invalid_token","retryable":false}\n\n'));

  const live = connect({ token: () => tokens.shift() ?? "" }).live("notes");
  await first(live, () => true);
  await live.return();

  await assert.rejects(connect({ token: "wrong" }).live("notes").next(), { status: 401 });
});

test("an abort ends a live query", async (context) => {
  const { client } = await setup(context);
  const controller = new AbortController();
  const live = client.live("notes", { signal: controller.signal });
  await live.next();

  const next = live.next();
  controller.abort();

  assert.equal((await next).done, true);
});

test("an export has the rows of all pages, and is repeated until it begins", async (context) => {
  const { client, proxy } = await setup(context);
  for (const id of "abc") await client.command("note", id, "write", { text: `ä,${id}` });
  proxy.plan("/query", BAD_GATEWAY, "lose", { status: 200, body: "<h1>Sign in</h1>" });

  const csv = await buffer(client.export("notes", { fields: ["text"], filter: "text != 'ä,b'", limit: 1 }));

  assert.equal(csv.toString(), '\ufeffid,text\r\na,"ä,a"\r\nc,"ä,c"\r\n');
  await assert.rejects(buffer(client.export("notes", { filter: "==" })), { status: 400 });
});

test("an export that is cut is an error", async (context) => {
  const { client, proxy } = await setup(context);
  await client.command("note", "a", "write", { text: "a" });
  proxy.plan("/query", "truncate");

  await assert.rejects(buffer(client.export("notes")), { name: "ConnectionError" });
  assert.equal(proxy.seen("/query").length, 1);

  // A proxy can make the early end look like the end.
  proxy.plan("/query", { status: 200, headers: { "content-type": "text/csv; end-mark=ff" }, body: "id,text\r\n" });
  await assert.rejects(buffer(client.export("notes")), { name: "ConnectionError" });
  assert.equal(proxy.seen("/query")[0]?.headers.accept, "text/csv; end-mark=ff");
});
