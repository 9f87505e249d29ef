// HTTP requests to the gateway: credentials, errors and retries.

import { ConnectionError, type Problem, ProblemError } from "./errors.js";
import { parse, stringifyForHeader } from "./json.js";
import { Backoff, Scope, sleep } from "./time.js";
import type { CallOptions, ClientOptions } from "./types.js";

const TIMEOUT_MS = 30_000;
/** How long one attempt may take, beyond the time for which the gateway is asked to wait. */
const ATTEMPT_MS = 15_000;
/** The gateway repeats the request for a page of an export for 20 seconds, and sends nothing meanwhile. */
const DOWNLOAD_SILENCE_MS_MAX = 60_000;
/** With this parameter of the media type, the gateway sends `END_MARK` after the last row. UTF-8 never has that byte. */
const WITH_END_MARK = "end-mark=ff";
const END_MARK = 0xff;
const TEMPORARY_STATUSES = [429, 502, 503, 504];
const DETAIL_LENGTH_MAX = 200;

export interface Request {
  path: string;
  query?: Record<string, string | number | boolean | undefined>;
  /** They replace those of the client. */
  headers?: Record<string, string | undefined>;
  /** JSON. A request with a body is a POST. */
  body?: string;
  /** How long the gateway may wait before it responds. */
  waitMs?: number | undefined;
}

export interface Reply {
  status: number;
  /** `undefined` for the status 204. */
  body: unknown;
  headers: Headers;
}

export class Transport {
  readonly #timeoutMs: number;
  readonly #base: string;
  readonly #options: ClientOptions;

  constructor(options: ClientOptions) {
    const url = new URL(options.url, globalThis.location?.href);
    if (url.protocol !== "http:" && url.protocol !== "https:") {
      throw new TypeError("the URL of the gateway must begin with http:// or https://");
    }

    this.#timeoutMs = options.timeoutMs ?? TIMEOUT_MS;
    this.#base = url.origin + url.pathname.replace(/\/$/, "");
    this.#options = options;
  }

  /** Repeats the request after temporary errors, until the time is used up. `observe` sees every error. */
  call(request: Request, options: CallOptions, observe?: (error: unknown) => void): Promise<Reply> {
    return this.#repeat((msMax) => this.attempt(request, options.signal, msMax), options, observe);
  }

  /** Yields the body in parts. The request is repeated only until the response begins. */
  async *download(request: Request, type: string, options: CallOptions): AsyncGenerator<Uint8Array, void> {
    const begin = async (msMax: number) => {
      const scope = new Scope(options.signal);
      try {
        const opened = this.open({ ...request, headers: { accept: `${type}; ${WITH_END_MARK}` } }, scope.signal);
        const { headers, body } = await scope.within(attemptMs(request, msMax), opened);
        if (!headers.get("content-type")?.startsWith(type) || body === null) {
          throw new ConnectionError(`the response is not ${type}`);
        }
        return { scope, reader: body.getReader(), hasMark: headers.get("content-type")?.includes(WITH_END_MARK) };
      } catch (error) {
        scope.close();
        throw error;
      }
    };

    const { scope, reader, hasMark } = await this.#repeat(begin, options);
    // A gateway of an earlier release sends no mark.
    let isComplete = !hasMark;
    try {
      for (;;) {
        const part = await scope.within(DOWNLOAD_SILENCE_MS_MAX, reader.read());
        if (part.done) break;

        const isLast = part.value.at(-1) === END_MARK;
        isComplete ||= isLast;
        yield isLast ? part.value.subarray(0, -1) : part.value;
      }
    } catch (cause) {
      options.signal?.throwIfAborted();
      throw new ConnectionError("the response is incomplete", { cause });
    } finally {
      scope.close();
    }
    if (!isComplete) throw new ConnectionError("the response has ended early; a proxy may have cut it");
  }

  /** The end of a call that begins now, on the clock of `performance.now`. */
  deadline(options: CallOptions): number {
    return performance.now() + (options.timeoutMs ?? this.#timeoutMs);
  }

  async #repeat<T>(
    attempt: (msMax: number) => Promise<T>,
    options: CallOptions,
    observe?: (error: unknown) => void,
  ): Promise<T> {
    const deadline = this.deadline(options);
    const backoff = new Backoff();

    for (;;) {
      try {
        return await attempt(deadline - performance.now());
      } catch (error) {
        options.signal?.throwIfAborted();
        observe?.(error);

        const pause = backoff.next(retryAfterMs(error));
        if (!isTemporary(error) || performance.now() + pause >= deadline) throw error;
        await sleep(pause, options.signal);
      }
    }
  }

  /** Sends the request once, and reads the whole response. */
  async attempt(request: Request, signal: AbortSignal | undefined, msMax = Infinity): Promise<Reply> {
    const scope = new Scope(signal);
    try {
      return await scope.within(attemptMs(request, msMax), this.open(request, scope.signal).then(read));
    } finally {
      scope.close();
    }
  }

  /** Sends the request once. Returns a successful response, whose body is not read yet. */
  async open(request: Request, signal: AbortSignal): Promise<Response> {
    const url = this.#base + request.path + queryString(request);
    const token = await this.#token(signal).catch(rethrow("the token function failed"));
    const headers = new Headers(
      present({
        authorization: token === undefined ? undefined : `Bearer ${token}`,
        "cloudlysis-act-as": this.#options.actAs && stringifyForHeader(this.#options.actAs),
        "content-type": request.body === undefined ? undefined : "application/json",
        "x-tenant-id": this.#options.tenant,
        ...request.headers,
      }),
    );

    // A redirect would turn a command into a GET.
    const method = request.body === undefined ? "GET" : "POST";
    const sent = fetch(url, { method, headers, body: request.body, signal, redirect: "manual" });
    const response = await sent.catch(rethrow(`no response from ${this.#base}`));

    if (!response.ok) throw new ProblemError(await readProblem(response));
    return response;
  }

  async #token(signal: AbortSignal): Promise<string | undefined> {
    const { token } = this.#options;
    if (typeof token !== "function") return token;

    signal.throwIfAborted();
    const aborted = new Promise<never>((_resolve, reject) => {
      signal.addEventListener("abort", () => reject(signal.reason as Error));
    });
    return Promise.race([aborted, Promise.resolve().then(token)]);
  }
}

/** The path and the query for the id of an aggregate, a saga instance or a row. */
export function locate(before: string, id: string, after = ""): Pick<Request, "path" | "query"> {
  // `fetch` removes the segments `.` and `..`, and some proxies decode slashes.
  const isSafeInPath = !/^\.\.?$|[/\\]/.test(id);
  if (isSafeInPath) return { path: `${before}/${encodeURIComponent(id)}${after}` };

  return { path: `${before}/${after}`, query: { id } };
}

export function isTemporary(error: unknown): boolean {
  if (error instanceof ProblemError) return TEMPORARY_STATUSES.includes(error.status);
  return error instanceof ConnectionError;
}

export function retryAfterMs(error: unknown): number | undefined {
  return error instanceof ProblemError ? error.retryAfterMs : undefined;
}

export function rethrow(message: string): (cause: unknown) => never {
  return (cause) => {
    throw new ConnectionError(message, { cause });
  };
}

function attemptMs(request: Request, msMax: number): number {
  return Math.min(msMax, ATTEMPT_MS + (request.waitMs ?? 0));
}

function present(values: Record<string, string | number | boolean | undefined>): [string, string][] {
  const entries = Object.entries(values).filter(([, value]) => value !== undefined);
  return entries.map(([name, value]) => [name, String(value)]);
}

function queryString({ query = {} }: Request): string {
  const pairs = present(query).map(([name, value]) => `${name}=${encodeURIComponent(value)}`);
  return pairs.length === 0 ? "" : `?${pairs.join("&")}`;
}

async function read(response: Response): Promise<Reply> {
  const { status, headers } = response;
  if (status === 204) return { status, body: undefined, headers };

  const body = await response.text().then(parse).catch(rethrow("the response is incomplete, or is not JSON"));
  return { status, body, headers };
}

async function readProblem(response: Response): Promise<Problem> {
  const { status } = response;
  const text = await response.text().catch(rethrow("the response is incomplete"));
  const problem = parseProblem(text) ?? {
    code: `http_${status}`,
    detail: text.slice(0, DETAIL_LENGTH_MAX),
    retryable: TEMPORARY_STATUSES.includes(status),
  };

  return { retry_after_ms: parseRetryAfter(response.headers.get("retry-after")), ...problem, status };
}

function parseProblem(text: string): Problem | undefined {
  try {
    const problem = parse(text) as Problem;
    return typeof problem.code === "string" && typeof problem.retryable === "boolean" ? problem : undefined;
  } catch {
    return undefined;
  }
}

/** The header has seconds or a date. */
function parseRetryAfter(header: string | null): number | undefined {
  if (header === null) return undefined;

  const ms = /^\d+$/.test(header) ? Number(header) * 1000 : Date.parse(header) - Date.now();
  return Number.isNaN(ms) ? undefined : ms;
}
