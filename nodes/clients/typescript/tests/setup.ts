// Gives each test a tenant and a proxy. `.ci/clients` starts the gateway.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import type { TestContext } from "node:test";
import { Client, type ClientOptions } from "cloudlysis";
import type { App } from "./app.js";
import { Proxy } from "./proxy.js";

function variable(name: string): string {
  return process.env[name] ?? assert.fail(`${name} is not set; run .ci/clients`);
}

export const TOKEN = variable("TEST_TOKEN");
/** That of a `dev` without a grants file. */
export const OPEN_GATEWAY = variable("TEST_OPEN_GATEWAY");

/** `client` uses the proxy, and `direct` does not. `connect` makes another client that uses it. */
export async function setup(context: TestContext) {
  const gateway = variable("TEST_GATEWAY");
  const proxy = new Proxy(gateway);
  const options = { url: await proxy.listen(), tenant: randomUUID(), token: TOKEN };
  context.after(() => proxy.close());

  const connect = (changes: Partial<ClientOptions>) => new Client<App>({ ...options, ...changes });
  return { proxy, connect, client: connect({}), direct: connect({ url: gateway }) };
}

/** The first value that meets the condition. The generator stays open. */
export async function first<T>(values: AsyncGenerator<T, void>, condition: (value: T) => boolean): Promise<T> {
  for (;;) {
    const next = await values.next();
    assert(!next.done, "the iteration has ended");
    if (condition(next.value)) return next.value;
  }
}

/** Waits for what the saga of a note records. */
export async function outcomeOf(client: Client<App>, note: string) {
  for await (const rows of client.live("outcomes")) {
    const outcome = rows.get(note);
    if (outcome) return outcome;
  }
  return assert.fail("the live query has ended");
}
