// Workers: loops that take jobs and run a handler for each.

import { JobCancelledError, ProblemError } from "./errors.js";
import { stringify } from "./json.js";
import { Lease, type TakenJob } from "./lease.js";
import { Backoff, sleep } from "./time.js";
import { isTemporary, type Request, retryAfterMs, type Transport } from "./transport.js";
import type { Handler, WorkOptions } from "./types.js";

const WAIT_MS = 30_000;

export class Worker {
  readonly #transport: Transport;
  readonly #handler: Handler<unknown, unknown>;
  readonly #options: WorkOptions;
  readonly #take: Request;
  readonly #onError: (error: unknown) => void;

  constructor(transport: Transport, effect: string, handler: Handler<unknown, unknown>, options: WorkOptions) {
    this.#transport = transport;
    this.#handler = handler;
    this.#options = options;
    const log = (error: unknown): void => console.error(`worker for ${effect}:`, error);
    this.#onError = (error) => {
      // An error of the callback must not keep a job from being reported.
      try {
        (options.onError ?? log)(error);
      } catch (failure) {
        log(failure);
      }
    };
    this.#take = {
      path: `/v1/jobs/${encodeURIComponent(effect)}/take`,
      body: stringify({ wait_ms: WAIT_MS, worker: options.name }),
      waitMs: WAIT_MS,
    };
  }

  /** Returns or throws only when no handler runs any more. */
  async run(): Promise<void> {
    const { concurrency = 1, signal } = this.#options;
    if (!Number.isInteger(concurrency) || concurrency < 1) throw new RangeError("concurrency must be at least 1");
    if (signal?.aborted) return;

    // Each loop has its own signal, because Node warns of a signal with more than ten listeners.
    const loops = Array.from({ length: concurrency }, () => new AbortController());
    const stop = (): void => loops.forEach((loop) => loop.abort());
    signal?.addEventListener("abort", stop);

    const outcomes = await Promise.allSettled(loops.map((loop) => this.#poll(loop.signal).finally(stop)));
    signal?.removeEventListener("abort", stop);

    const failure = outcomes.find((outcome) => outcome.status === "rejected");
    if (failure) throw failure.reason;
  }

  async #poll(stopped: AbortSignal): Promise<void> {
    const backoff = new Backoff();

    while (!stopped.aborted) {
      let taken: unknown;
      try {
        taken = (await this.#transport.attempt(this.#take, stopped)).body;
        backoff.reset();
      } catch (error) {
        if (stopped.aborted) return;
        if (!canPass(error)) throw error;

        this.#onError(error);
        await sleep(backoff.next(retryAfterMs(error)), stopped);
      }

      if (taken !== undefined) await this.#carryOut(new Lease(this.#transport, taken as TakenJob, stopped));
    }
  }

  async #carryOut(lease: Lease): Promise<void> {
    const finished = new AbortController();
    const heartbeats = lease.keepAlive(finished.signal, this.#onError);
    const handled = this.#handle(lease).catch(this.#onError);

    await Promise.all([handled.finally(() => finished.abort()), heartbeats]);
  }

  /** Runs the handler, and reports its outcome. */
  async #handle(lease: Lease): Promise<void> {
    let result: unknown;
    try {
      result = await this.#handler(lease.job);
    } catch (error) {
      return this.#fail(lease, error);
    }

    const refusal = await lease.complete(result);
    if (refusal) await this.#fail(lease, refusal);
  }

  async #fail(lease: Lease, error: unknown): Promise<void> {
    const isCancelled = lease.job.signal.reason instanceof JobCancelledError;
    if (!isCancelled) this.#onError(error);

    await lease.fail(error);
  }
}

/** Whether a later `take` can succeed without a change to the worker or its rights. */
function canPass(error: unknown): boolean {
  return isTemporary(error) || (error instanceof ProblemError && error.status >= 500);
}
