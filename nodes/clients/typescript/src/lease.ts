// The lease of one job: its heartbeats, and the report of its outcome.
//
// A lease can outlast an outage of the nodes. So only `lease_lost` or the timeout of the job ends it here.

import { hasCode, JobCancelledError, LeaseLostError, PermanentError, ProblemError } from "./errors.js";
import { stringify } from "./json.js";
import { sleep } from "./time.js";
import { isTemporary, type Request, retryAfterMs, type Transport } from "./transport.js";
import type { Job } from "./types.js";

const ERROR_BYTES_MAX = 4096;
const REPORT_PAUSE_MS = 1_000;
/** With these statuses, the gateway refuses the content of a report. */
const REFUSED_STATUSES = [400, 413, 422];

/** The response to `take`. */
export interface TakenJob {
  id: string;
  tenant_id: string;
  effect: string;
  lease: unknown;
  attempt: number;
  idempotency_key: string;
  correlation_id: string;
  payload: unknown;
  progress: unknown;
  heartbeat_ms: number;
  timeout_ms: number;
}

export class Lease {
  readonly job: Job<unknown>;
  readonly #transport: Transport;
  readonly #taken: TakenJob;
  readonly #interruption = new AbortController();
  readonly #stopped: AbortSignal;
  readonly #endsAt: number;
  #isLost = false;

  /** `stopped` is aborted when the worker stops. */
  constructor(transport: Transport, taken: TakenJob, stopped: AbortSignal) {
    this.#transport = transport;
    this.#taken = taken;
    this.#stopped = stopped;
    this.#endsAt = performance.now() + taken.timeout_ms;
    this.job = {
      id: taken.id,
      tenant: taken.tenant_id,
      attempt: taken.attempt,
      idempotencyKey: taken.idempotency_key,
      correlationId: taken.correlation_id,
      payload: taken.payload,
      progress: taken.progress,
      signal: this.#interruption.signal,
      report: (progress) => this.#report(progress),
    };
  }

  /** Sends heartbeats until `finished` is aborted, or the lease is lost. */
  async keepAlive(finished: AbortSignal, onError: (error: unknown) => void): Promise<void> {
    const intervalMs = this.#taken.heartbeat_ms / 3;
    let sentAt = performance.now();

    while (!this.#isLost) {
      await sleep(Math.max(0, sentAt + intervalMs - performance.now()), finished);
      if (finished.aborted) return;

      sentAt = performance.now();
      try {
        await this.#heartbeat({}, finished);
      } catch (error) {
        if (!finished.aborted) onError(error);
      }
    }
  }

  /** Completes the job. Returns the reason if the result cannot be sent, or is refused. */
  async complete(result: unknown): Promise<Error | undefined> {
    const refusal = await this.#finish("complete", { result: result ?? null });
    return refusal && new Error(`the result of the job is invalid: ${explain(refusal)}`, { cause: refusal });
  }

  async fail(error: unknown): Promise<void> {
    const isPermanent = error instanceof PermanentError;
    const failure = { error: shorten(isPermanent ? error.message : explain(error)), retry: !isPermanent };
    const details = isPermanent ? error.details : undefined;

    let refusal = await this.#finish("fail", { ...failure, details });
    // Invalid details must not turn a permanent failure into another attempt.
    if (refusal && details !== undefined) {
      const explained = shorten(`${failure.error} (its details were refused: ${refusal.message})`);
      refusal = await this.#finish("fail", { ...failure, error: explained });
    }
    if (refusal) throw refusal;
  }

  async #report(progress: unknown): Promise<void> {
    try {
      if (!this.#isLost) await this.#heartbeat({ progress });
    } catch (error) {
      // Lost progress costs less than a failed attempt.
      if (!isTemporary(error)) throw error;
    }
    this.job.signal.throwIfAborted();
  }

  async #heartbeat(fields: object, signal?: AbortSignal): Promise<void> {
    const timeoutMs = this.#taken.heartbeat_ms / 3;
    try {
      const reply = await this.#transport.call(this.#request("heartbeat", fields), { timeoutMs, signal });
      if ((reply.body as { cancelled: boolean }).cancelled) this.#interruption.abort(new JobCancelledError());
    } catch (error) {
      const isOver = hasCode(error, "lease_lost") || performance.now() > this.#endsAt;
      if (!isOver) throw error;

      this.#isLost = true;
      this.#interruption.abort(new LeaseLostError());
    }
  }

  /** Reports the outcome, unless the lease is lost. Returns the error if the fields are at fault. */
  async #finish(verb: string, fields: object): Promise<Error | undefined> {
    if (this.#isLost) return undefined;

    let request: Request;
    try {
      request = this.#request(verb, fields);
    } catch (error) {
      return error as Error;
    }

    for (;;) {
      try {
        await this.#transport.call(request, {});
        return undefined;
      } catch (error) {
        if (error instanceof ProblemError && REFUSED_STATUSES.includes(error.status)) return error;
        if (!isTemporary(error) || this.#isLost || this.#stopped.aborted) throw error;
        await sleep(Math.max(REPORT_PAUSE_MS, retryAfterMs(error) ?? 0), this.#stopped);
      }
    }
  }

  #request(verb: string, fields: object): Request {
    const { effect, id, lease, tenant_id: tenant } = this.#taken;
    return {
      path: `/v1/jobs/${encodeURIComponent(effect)}/${verb}`,
      // An empty header names the default tenant. A caller with several tenants cannot leave it out.
      headers: { "x-tenant-id": tenant },
      body: stringify({ id, lease, ...fields }),
    };
  }
}

function explain(error: unknown): string {
  const fields = error instanceof ProblemError ? error.errors : [];
  return [describe(error), ...fields.map(({ field, message }) => `${field}: ${message}`)].join("; ");
}

/** A handler can throw any value, also one that has no string. */
function describe(error: unknown): string {
  try {
    return String(error);
  } catch {
    return "the handler has thrown a value that cannot be printed";
  }
}

/** Cuts the text at the limit of the gateway, between two characters. */
function shorten(text: string): string {
  const bytes = new Uint8Array(ERROR_BYTES_MAX);
  const { written } = new TextEncoder().encodeInto(text, bytes);
  return new TextDecoder().decode(bytes.subarray(0, written));
}
