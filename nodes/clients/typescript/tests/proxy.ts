// A proxy on 127.0.0.1 that records requests, and makes planned mistakes.

import { EventEmitter, once } from "node:events";
import { createServer, type IncomingHttpHeaders, type IncomingMessage, request, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";

/**
 * `lose` forwards the request, and closes the connection when the response arrives. `hang` does nothing.
 * `truncate` closes it after the first part of the body.
 */
export type Fault = "lose" | "hang" | "truncate" | { status: number; headers?: Record<string, string>; body?: string };

export const BAD_GATEWAY: Fault = { status: 502, body: "<h1>Bad Gateway</h1>" };

export interface Seen {
  path: string;
  headers: IncomingHttpHeaders;
  body: string;
  at: number;
  /** The status of the gateway, when it has responded. */
  status?: number | undefined;
}

export function problem(status: number, code: string): Fault {
  return { status, body: JSON.stringify({ status, code, detail: "planned", retryable: status === 503 }) };
}

export class Proxy {
  readonly #seen: Seen[] = [];
  readonly #plans = new Map<string, Fault[]>();
  readonly #outages = new Map<string, Fault>();
  readonly #changes = new EventEmitter();
  readonly #server = createServer((incoming, response) => void this.#serve(incoming, response));
  readonly #gateway: URL;

  constructor(gateway: string) {
    this.#gateway = new URL(gateway);
  }

  /** Returns the URL. */
  async listen(): Promise<string> {
    await once(this.#server.listen(0, "127.0.0.1"), "listening");
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  /** The next requests whose path contains `part` get these faults. */
  plan(part: string, ...faults: Fault[]): void {
    this.#plans.set(part, faults);
  }

  /** After the planned faults, all such requests get this one, until `mend`. */
  break(part: string, fault: Fault): void {
    this.#outages.set(part, fault);
  }

  mend(): void {
    this.#outages.clear();
  }

  cut(): void {
    this.#server.closeAllConnections();
  }

  close(): void {
    this.#server.close();
    this.cut();
  }

  seen(part: string): Seen[] {
    return this.#seen.filter(({ path }) => path.includes(part));
  }

  async until(condition: () => boolean): Promise<void> {
    while (!condition()) await once(this.#changes, "change");
  }

  #faultFor(path: string): Fault | undefined {
    const find = <T>(rules: Map<string, T>) => [...rules].find(([part]) => path.includes(part))?.[1];
    return find(this.#plans)?.shift() ?? find(this.#outages);
  }

  async #serve(incoming: IncomingMessage, response: ServerResponse): Promise<void> {
    const body = await text(incoming).catch(() => undefined);
    if (body === undefined) return;

    const seen: Seen = { path: incoming.url ?? "", headers: incoming.headers, body, at: performance.now() };
    const fault = this.#faultFor(seen.path);
    this.#seen.push(seen);
    this.#changes.emit("change");

    if (fault === "hang") return;
    if (typeof fault === "object") return void response.writeHead(fault.status, fault.headers).end(fault.body);

    const forwarded = request(this.#gateway, { method: incoming.method, path: seen.path, headers: seen.headers });
    response.on("close", () => forwarded.destroy());
    forwarded.on("error", () => response.destroy());
    forwarded.end(body).on("response", (reply) => {
      seen.status = reply.statusCode;
      this.#changes.emit("change");

      if (fault === "lose") return void response.destroy();

      response.writeHead(reply.statusCode ?? 500, reply.headers);
      if (fault === "truncate") reply.once("data", (part) => response.write(part, () => response.socket?.end()));
      else reply.pipe(response);
    });
  }
}
