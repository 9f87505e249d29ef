// Commands and signals, with and without faults.

import assert from "node:assert/strict";
import { test } from "node:test";
import { OutcomeUnknownError, ProblemError } from "cloudlysis";
import { BAD_GATEWAY, problem } from "./proxy.js";
import { OPEN_GATEWAY, outcomeOf, setup, TOKEN } from "./setup.js";

const NOTE = { text: "hello" };

test("a command is carried out once, whatever happens to its attempts", async (context) => {
  const { client, proxy } = await setup(context);
  proxy.plan("/commands", BAD_GATEWAY, "lose", problem(503, "busy"), problem(504, "outcome_unknown"));

  const accepted = await client.command("note", "n", "write", NOTE, { ifNoneMatch: "*" });

  assert.equal(accepted.version, 1);
  assert.equal(accepted.duplicate, true);
  assert.equal(proxy.seen("/commands").length, 5);
});

test("a retry waits for Retry-After", async (context) => {
  const { client, proxy } = await setup(context);
  proxy.plan("/commands", { status: 429, headers: { "retry-after": "1" } });

  await client.command("note", "n", "write", NOTE);

  const [limited, repeated] = proxy.seen("/commands");
  assert(limited && repeated && repeated.at - limited.at > 900);
});

test("a refusal is a problem, also after a lost response", async (context) => {
  const { client, proxy } = await setup(context);
  proxy.plan("/commands", "lose");

  const refusal = { name: "ProblemError", status: 422, code: "not_written" };
  await assert.rejects(client.command("note", "n", "archive"), refusal);
  assert.equal(proxy.seen("/commands").length, 2);
});

test("an invalid payload names its fields", async (context) => {
  const { client } = await setup(context);

  const error = await client.command("note", "n", "write", { text: "", size: 0.5 }).catch((error: unknown) => error);

  assert(error instanceof ProblemError);
  assert.match(error.errors[0]?.field ?? "", /size/);
});

test("an unknown outcome has the id with which it can be learnt", async (context) => {
  const { client, direct, proxy } = await setup(context);
  proxy.plan("/commands", "lose", problem(401, "invalid_token"));

  const error = await client.command("note", "n", "write", NOTE).catch((error: unknown) => error);
  assert(error instanceof OutcomeUnknownError);

  const accepted = await direct.command("note", "n", "write", NOTE, { id: error.id });
  assert.equal(accepted.duplicate, true);
});

test("the deadline ends retries, and a request that hangs", async (context) => {
  const { client, proxy } = await setup(context);

  for (const fault of [BAD_GATEWAY, "hang"] as const) {
    proxy.break("/commands", fault);
    await assert.rejects(client.command("note", "n", "write", NOTE, { timeoutMs: 300 }), OutcomeUnknownError);
  }
});

test("a command that was only turned away is known not to be carried out", async (context) => {
  const { client, proxy } = await setup(context);
  proxy.plan("/commands", problem(503, "busy"), { status: 429, headers: { "retry-after": "3600" } });

  await assert.rejects(client.command("note", "n", "write", NOTE), { name: "ProblemError", status: 429 });
});

test("an abort ends a command", async (context) => {
  const { client, proxy } = await setup(context);
  const controller = new AbortController();
  proxy.break("/commands", "hang");

  const sent = client.command("note", "n", "write", NOTE, { signal: controller.signal });
  await proxy.until(() => proxy.seen("/commands").length > 0);
  controller.abort();

  await assert.rejects(sent, { name: "AbortError" });
});

test("ifMatch changes only the version that was read", async (context) => {
  const { client } = await setup(context);
  await client.command("note", "n", "write", NOTE);
  const ifMatch = (await client.get("notes", "n"))?.version;

  await client.command("note", "n", "write", NOTE, { ifMatch });

  const conflict = { code: "precondition_failed", version: 2 };
  await assert.rejects(client.command("note", "n", "write", NOTE, { ifMatch }), conflict);
});

test("the token function is called for each attempt", async (context) => {
  const { connect, proxy } = await setup(context);
  const tokens = ["old", TOKEN];
  proxy.plan("/commands", BAD_GATEWAY);

  await connect({ token: async () => tokens.shift() ?? "" }).command("note", "n", "write", NOTE);

  await assert.rejects(connect({ token: "wrong" }).command("note", "n", "write", NOTE), { status: 401 });
});

test("a signal reaches its instance once", async (context) => {
  const { client, proxy } = await setup(context);
  await client.command("note", "..", "print", { effect: "render" });
  proxy.plan("/signal", "lose");

  const accepted = await client.signal("printing", "..", "remark", { by: "anna" });

  assert.equal(accepted.duplicate, proxy.seen("/signal")[0]?.status === 202);
  assert.deepEqual(await outcomeOf(client, ".."), { trigger: "signal.remark", payload: { by: "anna" } });
  await assert.rejects(client.signal("printing", "other", "abandon"), { code: "instance_not_found" });
});

test("a repeated command has the same reply, and a case without one gives null", async (context) => {
  const { client, proxy } = await setup(context);
  assert.equal((await client.command("account", "a", "peek")).reply, null);
  proxy.plan("/commands", "lose");

  assert.deepEqual((await client.command("account", "a", "apply")).reply, { ticket: 1 });
  assert.equal((await client.command("account", "a", "peek")).reply, 1);
});

test("a value that another aggregate has is refused", async (context) => {
  const { client } = await setup(context);
  await client.command("account", "a", "open", { email: "anna@example.com" });

  const refusal = { name: "ProblemError", status: 422, code: "email_taken" };
  await assert.rejects(client.command("account", "b", "open", { email: "anna@example.com" }), refusal);
});

test("a client acts as a user with roles and claims", async (context) => {
  const { connect } = await setup(context);
  const actAs = { roles: ["author"], user: "ann", claims: { city: "Łódź 🏭" } };
  const ann = connect({ url: OPEN_GATEWAY, token: undefined, actAs });

  assert.equal((await ann.command("note", "ann", "write", NOTE)).version, 1);
  await assert.rejects(ann.command("note", "bob", "write", NOTE), /denied for dev:ann/);
});
