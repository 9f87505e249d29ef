// Live queries: keeps the rows of a stream of server-sent events, and resumes the stream when it ends.

import { ConnectionError, type Problem, ProblemError } from "./errors.js";
import { parse } from "./json.js";
import { Backoff, Scope, sleep } from "./time.js";
import { isTemporary, type Request, rethrow, retryAfterMs, type Transport } from "./transport.js";
import type { LiveOptions, LiveRows, Row } from "./types.js";

/** The gateway sends something every few seconds, so a longer silence means a dead connection. */
const SILENCE_MS_MAX = 30_000;

interface ServerEvent {
  id?: string;
  event?: string;
  data?: string;
}

export class LiveQuery<T> {
  readonly #transport: Transport;
  readonly #request: Request;
  readonly #options: LiveOptions;
  readonly #rows = new Map<string, T>();
  readonly #backoff = new Backoff();
  #lastEventId: string | undefined;

  constructor(transport: Transport, request: Request, options: LiveOptions) {
    this.#transport = transport;
    this.#request = request;
    this.#options = options;
  }

  async *snapshots(): AsyncGenerator<LiveRows<T>, void> {
    const { signal, onError } = this.#options;

    while (!signal?.aborted) {
      try {
        yield* this.#connect();
        await sleep(this.#backoff.next(), signal);
      } catch (error) {
        if (signal?.aborted) return;
        if (!isTemporary(error)) throw error;

        onError?.(error);
        await sleep(this.#backoff.next(retryAfterMs(error)), signal);
      }
    }
  }

  /** Follows one connection to its end. */
  async *#connect(): AsyncGenerator<LiveRows<T>, void> {
    const headers = { accept: "text/event-stream", "last-event-id": this.#lastEventId };
    const scope = new Scope(this.#options.signal);
    try {
      const opened = this.#transport.open({ ...this.#request, headers }, scope.signal);
      const response = await scope.within(SILENCE_MS_MAX, opened);

      for await (const event of events(lines(response, scope))) {
        this.#apply(event);
        if (event.event !== "up-to-date") continue;

        this.#backoff.reset();
        const marks = parse(event.data || "{}") as { incomplete?: boolean; includes_erased?: boolean };
        // The properties are not enumerable, so the result equals a plain `Map` of its rows.
        yield Object.defineProperties(new Map(this.#rows), {
          incomplete: { value: marks.incomplete ?? false },
          includesErased: { value: marks.includes_erased ?? false },
        }) as LiveRows<T>;
      }
    } finally {
      scope.close();
    }
  }

  #apply({ id, event, data = "{}" }: ServerEvent): void {
    this.#lastEventId = id ?? this.#lastEventId;

    switch (event) {
      case "upsert": {
        const changed = parse(data) as Row<T>;
        this.#rows.set(changed.id, changed.row);
        break;
      }
      case "remove":
        this.#rows.delete((parse(data) as { id: string }).id);
        break;
      case "refetch":
        this.#rows.clear();
        break;
      case "problem":
        this.#handle(new ProblemError(parse(data) as Problem));
        break;
    }
  }

  #handle(error: ProblemError): void {
    // After a 401 the stream ends. The next connection has a new token, or gets 401 as its status.
    if (!error.retryable && error.status !== 401) throw error;
    this.#options.onError?.(error);
  }
}

/** The complete lines of the body. */
async function* lines(response: Response, scope: Scope): AsyncGenerator<string, void> {
  const isStream = response.headers.get("content-type")?.startsWith("text/event-stream");
  if (!isStream || response.body === null) throw new ConnectionError("the response is not a stream of events");

  const reader = response.body.getReader();
  const decoder = new TextDecoder();
  let rest = "";
  for (;;) {
    const chunk = await scope.within(SILENCE_MS_MAX, reader.read()).catch(rethrow("the stream was cut"));
    if (chunk.done) return;

    const parts = (rest + decoder.decode(chunk.value, { stream: true })).split(/\r?\n/);
    rest = parts.pop() ?? "";
    yield* parts;
  }
}

/** The complete events. The gateway writes the data of an event on one line. */
async function* events(source: AsyncIterable<string>): AsyncGenerator<ServerEvent, void> {
  let event: ServerEvent = {};
  for await (const line of source) {
    if (line === "") {
      yield event;
      event = {};
    }

    const [, name, value] = /^(id|event|data): ?(.*)$/s.exec(line) ?? [];
    if (name !== undefined) event[name as keyof ServerEvent] = value;
  }
}
