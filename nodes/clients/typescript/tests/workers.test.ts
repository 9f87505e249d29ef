// Workers, from the request of a saga to the outcome that it records.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { test } from "node:test";
import { type Client, type Job, JobCancelledError, LeaseLostError, PermanentError, type WorkOptions } from "cloudlysis";
import type { App } from "./app.js";
import { BAD_GATEWAY, type Proxy } from "./proxy.js";
import { outcomeOf, setup } from "./setup.js";

const RESULT = { pages: 1 };
const SUCCEEDED = { trigger: "render.succeeded", payload: RESULT };

/** Runs a worker until `scenario` has ended. */
async function whileWorking<T>(work: (options: WorkOptions) => Promise<void>, scenario: () => Promise<T>): Promise<T> {
  const controller = new AbortController();
  const working = work({ signal: controller.signal, onError: () => undefined });
  const [, result] = await Promise.all([working, scenario().finally(() => controller.abort())]);
  return result;
}

async function print(client: Client<App>, note: string, effect: "render" | "watch" = "render") {
  await client.command("note", note, "print", { effect });
  return outcomeOf(client, note);
}

/** Handles one job of `render`, and returns its outcome. */
function render(client: Client<App>, handler: (job: Job<unknown>) => Promise<{ pages: number }>) {
  return whileWorking(
    (options) => client.work("render", handler, options),
    () => print(client, "n"),
  );
}

function failures(proxy: Proxy): { error: string; retry: boolean }[] {
  return proxy.seen("/fail").map(({ body }) => JSON.parse(body));
}

function deferred<T = void>() {
  let resolve: (value: T) => void = () => undefined;
  const promise = new Promise<T>((settle) => (resolve = settle));
  return { promise, resolve };
}

test("a job is completed once, although the gateway is away at times", async (context) => {
  const { client, proxy } = await setup(context);
  proxy.plan("/take", BAD_GATEWAY, BAD_GATEWAY);
  proxy.plan("/complete", BAD_GATEWAY, "lose");
  const jobs: unknown[] = [];

  const outcome = await render(client, async ({ payload, attempt, progress }) => {
    jobs.push({ payload, attempt, progress });
    return RESULT;
  });

  assert.deepEqual(outcome, SUCCEEDED);
  assert.deepEqual(jobs, [{ payload: { note: "n" }, attempt: 1, progress: null }]);
  assert.equal(proxy.seen("/complete").length, 3);
});

test("after an exception, the next attempt has the progress", async (context) => {
  const { client } = await setup(context);

  const outcome = await render(client, async (job) => {
    if (job.attempt > 1) return job.progress as typeof RESULT;

    await job.report(RESULT);
    throw new Error("ä".repeat(5000));
  });

  assert.deepEqual(outcome, SUCCEEDED);
});

test("a permanent error fails the job for good, even with invalid details", async (context) => {
  for (const details of [{ font: "Comic" }, { font: NaN }]) {
    const { client, proxy } = await setup(context);

    const outcome = await render(client, () => Promise.reject(new PermanentError("no such font", { details })));

    assert.equal(outcome.trigger, "render.failed");
    assert.match(JSON.stringify(outcome.payload), typeof details.font === "string" ? /Comic/ : /font.*were refused/);
    assert.equal(failures(proxy).length, 1);
  }
});

test("an invalid result fails the attempt with the reason", async (context) => {
  const { client, proxy } = await setup(context);
  const results = [{ pages: NaN }, { pages: 0 }];

  const outcome = await render(client, async (job) => results[job.attempt - 1] ?? RESULT);

  const errors = failures(proxy).map(({ error }) => error);
  assert.deepEqual(outcome, SUCCEEDED);
  assert.match(errors.join("\n"), /result of the job is invalid.*NaN\n.*422.*pages/);
});

test("a result that is too large fails the job at once", async (context) => {
  const { client } = await setup(context);
  const attempts: number[] = [];

  const outcome = await render(client, async (job) => {
    attempts.push(job.attempt);
    return { pages: 1, text: "x".repeat(300_000) };
  });

  assert.equal(outcome.trigger, "render.failed");
  assert.match(JSON.stringify(outcome.payload), /result_too_large/);
  assert.deepEqual(attempts, [1]);
});

test("heartbeats keep a lease beyond its period", async (context) => {
  const { client, proxy } = await setup(context);
  const handler = async (job: Job<unknown>) => {
    await proxy.until(() => proxy.seen("/heartbeat").length >= 4);
    return { attempt: job.attempt };
  };

  const outcome = await whileWorking(
    (options) => client.work("watch", handler, options),
    () => print(client, "n", "watch"),
  );

  assert.deepEqual(outcome.payload, { attempt: 1 });
});

test("a cancellation reaches the handler", async (context) => {
  const { client, proxy } = await setup(context);
  const reasons: unknown[] = [];
  const handler = async (job: Job<unknown>) => {
    await Promise.all([once(job.signal, "abort"), client.signal("printing", "n", "abandon")]);
    reasons.push(job.signal.reason);
    await job.report(1);
  };
  await client.command("note", "n", "print", { effect: "watch" });

  await whileWorking(
    (options) => client.work("watch", handler, options),
    () => proxy.until(() => proxy.seen("/fail")[0]?.status === 200),
  );

  assert(reasons[0] instanceof JobCancelledError);
});

test("a lost lease reaches the handler, and nothing is reported", async (context) => {
  const { client, direct, proxy } = await setup(context);
  const started = deferred();
  const interrupted = deferred<unknown>();
  const handler = async (job: Job<unknown>) => {
    started.resolve();
    await once(job.signal, "abort");
    interrupted.resolve(job.signal.reason);
  };
  proxy.break("/heartbeat", BAD_GATEWAY);
  await direct.command("note", "n", "print", { effect: "watch" });

  const reason = await whileWorking(
    (options) => client.work("watch", handler, options),
    async () => {
      await started.promise;
      await whileWorking(
        (options) => direct.work("watch", () => undefined, options),
        () => outcomeOf(direct, "n"),
      );
      proxy.mend();
      return interrupted.promise;
    },
  );

  assert(reason instanceof LeaseLostError);
  assert.deepEqual([...proxy.seen("/complete"), ...proxy.seen("/fail")], []);
});

test("jobs run at the same time, and a stop lets them finish", async (context) => {
  const { client } = await setup(context);
  const notes = ["a", "b", "c"];
  const controller = new AbortController();
  const stopped = once(controller.signal, "abort");
  let running = 0;
  const handler = async () => {
    if (++running === notes.length) controller.abort();
    await stopped;
    return RESULT;
  };

  const outcomes = Promise.all(notes.map((note) => print(client, note)));
  await client.work("render", handler, { concurrency: 12, name: "test", signal: controller.signal });

  assert.deepEqual(await outcomes, [SUCCEEDED, SUCCEEDED, SUCCEEDED]);
});

test("a worker without a tenant serves all tenants", async (context) => {
  const { connect } = await setup(context);
  const worker = connect({ tenant: undefined });

  const outcomes = await whileWorking(
    (options) => worker.work("watch", () => RESULT, options),
    () => Promise.all([randomUUID(), ""].map((tenant) => print(connect({ tenant }), randomUUID(), "watch"))),
  );

  for (const outcome of outcomes) assert.deepEqual(outcome.payload, RESULT);
});

test("a worker reports a wrong token or effect", async (context) => {
  const { client, connect } = await setup(context);
  const handler = () => RESULT;

  await assert.rejects(connect({ token: "wrong" }).work("render", handler, { concurrency: 2 }), { status: 401 });
  await assert.rejects(client.work("missing" as "render", handler), { name: "ProblemError" });
});

test("a worker survives any thrown value, and a result that JSON would empty is no success", async (context) => {
  const { client, proxy } = await setup(context);

  await render(client, async ({ attempt }) => {
    if (attempt === 1) throw Object.create(null);
    if (attempt > 2) return RESULT;
    return { ...RESULT, lines: new Map([["a", 1]]), late: Promise.reject(new Error("nobody awaits it")) };
  });

  const [thrown, emptied] = failures(proxy);
  assert.match(thrown?.error ?? "", /cannot be printed/);
  assert.match(emptied?.error ?? "", /JSON has no Map/);
  assert.equal(proxy.seen("/complete").length, 1);
});
