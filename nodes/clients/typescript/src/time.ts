// Pauses and timeouts that an `AbortSignal` can end.

const PAUSE_MS_FIRST = 100;
const PAUSE_MS_MAX = 5_000;

/** Returns early if the signal is aborted. */
export function sleep(ms: number, signal?: AbortSignal): Promise<void> {
  if (signal?.aborted) return Promise.resolve();

  return new Promise((resolve) => {
    const timer = setTimeout(wake, ms);
    signal?.addEventListener("abort", wake);

    function wake(): void {
      clearTimeout(timer);
      signal?.removeEventListener("abort", wake);
      resolve();
    }
  });
}

/** Pauses that double. They are partly random, so that clients do not all return at the same time. */
export class Backoff {
  #ms = PAUSE_MS_FIRST;

  next(msMin = 0): number {
    const pause = this.#ms * (0.5 + Math.random() / 2);
    this.#ms = Math.min(this.#ms * 2, PAUSE_MS_MAX);
    return Math.max(pause, msMin);
  }

  reset(): void {
    this.#ms = PAUSE_MS_FIRST;
  }
}

/** A controller that is also aborted with its parent. `close` detaches it. */
export class Scope {
  readonly #controller = new AbortController();
  readonly #parent: AbortSignal | undefined;
  readonly #follow = (): void => this.#controller.abort(this.#parent?.reason);
  readonly signal = this.#controller.signal;

  constructor(parent: AbortSignal | undefined) {
    this.#parent = parent;
    parent?.addEventListener("abort", this.#follow);
    if (parent?.aborted) this.#follow();
  }

  /** Aborts the scope if the promise takes longer. */
  async within<T>(ms: number, promise: Promise<T>): Promise<T> {
    const expire = (): void => this.#controller.abort(new DOMException("no response in time", "TimeoutError"));
    const timer = setTimeout(expire, ms);
    try {
      return await promise;
    } finally {
      clearTimeout(timer);
    }
  }

  close(): void {
    this.#parent?.removeEventListener("abort", this.#follow);
    this.#controller.abort();
  }
}
