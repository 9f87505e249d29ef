// What the compiler must accept and refuse. Nothing here runs.

import { type AcceptedCommand, Client } from "cloudlysis";
import type { App } from "./app.js";

export async function accepted(client: Client<App>, untyped: Client): Promise<string | undefined> {
  await client.command("note", "n", "archive");
  await client.command("note", "n", "write", { text: "", size: 1n }, { ifMatch: 1 });
  await client.command("odd-names", "n", "class", { class: 'a"b', "a-b": { list: [""] }, nested: [{ a: [""] }] });
  await client.command("odd-names", "n", "class", { class: null, shape: { kind: "circle", radius: 1 } });
  await client.command("odd-names", "n", "grow", { name: "", children: [{ name: "", children: [] }] });
  await client.signal("printing", "n", "abandon");
  await client.work("render", (job) => ({ pages: job.payload.note?.length ?? 1 }));
  await client.work("watch", async () => {});

  await untyped.command("any", "n", "thing", { at: "all" });
  await untyped.work("any", (job) => job.payload);
  await new Client({ url: "" }).get("any", "n");

  return (await client.get("notes", "n"))?.row.text;
}

export async function replies(client: Client<App>, untyped: Client): Promise<void> {
  (await client.command("account", "a", "apply")).reply.ticket satisfies number | undefined;
  (await client.command("account", "a", "peek")).reply satisfies number | null;
  (await client.command("note", "n", "archive")).reply satisfies null;
  const { reply, saga, streamSeq } = await client.commandAndWait("review", "account", "a", "apply");
  reply.ticket satisfies number | undefined;
  saga.result?.by satisfies string | undefined;
  (await client.result("review", streamSeq)).result?.by satisfies string | undefined;
  await untyped.commandAndWait("any", "thing", "n", "at", "all");

  // @ts-expect-error: the field of a reply
  void reply.number;
  // @ts-expect-error: a reply that one case does not have
  (await client.command("account", "a", "peek")).reply satisfies number;
  // @ts-expect-error: a result that can be null
  void saga.result.by;
  // @ts-expect-error: the saga
  await client.result("checkout", 1);
  // @ts-expect-error: an aggregate that does not start the saga
  await client.commandAndWait("review", "note", "n", "archive");
  // @ts-expect-error: no payload
  await client.commandAndWait("review", "account", "a", "open");
  // @ts-expect-error: the view
  client.export("note");
}

export async function withTheFileOfAnEarlierRelease(client: Client<Omit<App, "replies" | "sagas">>) {
  (await client.command("note", "n", "archive")) satisfies AcceptedCommand;
  await client.commandAndWait("review", "account", "a", "apply");
}

export async function refused(client: Client<App>): Promise<void> {
  // @ts-expect-error: the aggregate
  await client.command("notes", "n", "archive");
  // @ts-expect-error: the command of another aggregate
  await client.command("note", "n", "grow", { name: "" });
  // @ts-expect-error: no payload
  await client.command("note", "n", "write");
  // @ts-expect-error: the name of a field
  await client.command("note", "n", "write", { text: "", sise: 1 });
  // @ts-expect-error: the type of a field
  await client.command("note", "n", "write", { text: 1 });
  // @ts-expect-error: a field deep inside
  await client.command("odd-names", "n", "grow", { name: "", children: [{ name: 1 }] });
  // @ts-expect-error: the field of another alternative
  await client.command("odd-names", "n", "class", { class: 7, shape: { kind: "circle", side: 1 } });
  // @ts-expect-error: the signal
  await client.signal("printing", "n", "hurry");
  // @ts-expect-error: the payload of a signal
  await client.signal("printing", "n", "remark", {});
  // @ts-expect-error: the view
  await client.page("note");
  // @ts-expect-error: the field of a row
  for await (const { row } of client.rows("notes")) void row.title;
  // @ts-expect-error: the field of a live row
  for await (const rows of client.live("notes")) void rows.get("n")?.title;
  // @ts-expect-error: the effect
  await client.work("paint", () => ({ pages: 1 }));
  // @ts-expect-error: the payload of a job
  await client.work("render", (job) => ({ pages: job.payload.pages }));
  // @ts-expect-error: the result of a job
  await client.work("render", () => ({ pages: "1" }));
}
