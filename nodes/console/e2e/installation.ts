// The real processes of a test: `cloudlysis`, the services of the example shop, and a proxy that can make payments fail.

import { expect, test } from "@playwright/test";
import { spawn, spawnSync, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer, request, type RequestListener, type Server } from "node:http";
import { connect, type AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { dirname, join, resolve } from "node:path";

export const ROOT = resolve(import.meta.dirname, "../../..");
export const PROGRAMS = process.env.CLOUDLYSIS_PROGRAMS ?? join(ROOT, "target/debug");
const ANY_PORT = "127.0.0.1:0";

/** An aggregate with one event for each id in a command, so that few commands start many sagas. */
export const BATCH = `
aggregate: batch
initial_state: {}
commands:
  add: { events: [{ for: { id: = command.payload }, type: added, payload: { id: = id } }] }
events:
  added: { state: {} }
`;

export interface Started {
  process: ChildProcess;
  /** The first address of a gateway, node or service that it printed. */
  url: string;
}

export class Installation {
  readonly folder = mkdtempSync(join(tmpdir(), "console-"));
  readonly app = join(this.folder, "app");
  /** `down` answers 503. `changed` answers with another field than the saga reads. */
  payments: "working" | "down" | "changed" = "working";
  url = "";
  readonly environment = { ...process.env };
  private variables: string[] = [];
  private readonly processes: ChildProcess[] = [];
  private readonly servers: Server[] = [];

  write(file: string, text: string) {
    mkdirSync(dirname(join(this.app, file)), { recursive: true });
    writeFileSync(join(this.app, file), text);
  }

  edit(file: string, old: string, replacement: string) {
    const text = readFileSync(join(this.app, file), "utf8");
    expect(text).toContain(old);
    this.write(file, text.replace(old, replacement));
  }

  async listen(listener: RequestListener): Promise<string> {
    const server = createServer(listener).listen(0, "127.0.0.1");
    this.servers.push(server);
    await once(server, "listening");
    return `127.0.0.1:${(server.address() as AddressInfo).port}`;
  }

  /**
   * An address for a process that others must know before it starts. The system gives out no port below 32768, and each
   * worker has its own range there. So no other process of the tests takes the port in the meantime.
   */
  async freeAddress(): Promise<string> {
    for (let port = 20_000 + 500 * test.info().parallelIndex; ; port++) {
      const server = createServer().listen(port, "127.0.0.1");
      const isFree = await once(server, "listening").then(Boolean, () => false);
      await new Promise((closed) => server.close(closed));
      if (isFree) return `127.0.0.1:${port}`;
    }
  }

  async start(program: string, words: string[], announcement = /http:\/\/127\.0\.0\.1:\d+/): Promise<Started> {
    const process = spawn(join(PROGRAMS, program), words, { cwd: this.folder, env: this.environment });
    this.processes.push(process);
    let [out, log] = ["", ""];
    process.stdout.on("data", (chunk) => (out += String(chunk)));
    process.stderr.on("data", (chunk) => (log = (log + String(chunk)).slice(-4_000)));
    await expect.poll(() => announcement.test(out) || process.exitCode !== null).toBe(true);
    expect(process.exitCode, log).toBeNull();
    return { process, url: announcement.exec(out)?.[0] ?? "" };
  }

  /** Copies the example shop, and starts its services. A payment is given up after three attempts. */
  async shop() {
    cpSync(join(ROOT, "examples/shop"), this.app, { recursive: true });
    this.edit("effects/charge_card.yaml", "retry: {", "retry: { attempts_max: 3,");
    // Tests count attempts, so a busy machine must not cause more of them.
    for (const effect of ["charge_card", "refund_card", "send_receipt", "ship_parcel"]) {
      const file = `effects/${effect}.yaml`;
      this.write(file, readFileSync(join(this.app, file), "utf8").replace(/^timeout_ms: \d+/m, "timeout_ms: 30000"));
    }
    const { url } = await this.start("shop-services", ["--listen", ANY_PORT]);
    const host = await this.listen((incoming, response) => {
      if (incoming.url !== "/payments/charges" || this.payments === "working")
        return forward(url + incoming.url)(incoming, response);
      const [status, body] = this.payments === "down" ? [503, { error: "maintenance" }] : [201, { charge_id: "c-1" }];
      response.writeHead(status, { "content-type": "application/json" }).end(JSON.stringify(body));
    });
    this.variables = [`--var=services=http://${host}`, `--var=services_host=${host}`];
  }

  async dev(...options: string[]): Promise<Started> {
    const ports = ["--broker-listen", "--listen"].flatMap((name) => (options.includes(name) ? [] : [name, ANY_PORT]));
    const words = ["dev", this.app, ...ports, ...this.variables, ...options];
    const started = await this.start("cloudlysis", words, /(?<=gateway +)http:\S+/);
    await this.ready((this.url = started.url));
    return started;
  }

  serve(kind: string, ...options: string[]): Promise<Started> {
    const port = options.includes("--listen") ? [] : ["--listen", ANY_PORT];
    return this.start("cloudlysis", ["serve", kind, this.app, ...port, ...this.variables, ...options]);
  }

  async ready(url: string) {
    const answer = async () => (await fetch(`${url}/ready`)).text();
    await expect.poll(answer).toMatch(/"catching_up":\[\].*"ready":true/);
  }

  /** Runs a line in a shell that has `cloudlysis`, and returns its exit code and output. */
  shell(line: string, node = this.url) {
    const env = { PATH: `${PROGRAMS}:${process.env.PATH}`, CLOUDLYSIS_NODE: node };
    const { status, stdout, stderr } = spawnSync("sh", ["-c", line], { cwd: this.folder, env, encoding: "utf8" });
    return { status, output: stdout + stderr };
  }

  async command(
    tenant: string,
    name: string,
    id: string,
    payload: object | string,
    headers: Record<string, string> = {},
  ) {
    const [type, command] = name.split(".");
    const response = await fetch(`${this.url}/v1/commands/${type}/?id=${encodeURIComponent(id)}`, {
      method: "POST",
      headers: { "x-tenant-id": tenant, ...headers },
      body: `{"command": "${command}", "payload": ${typeof payload === "string" ? payload : JSON.stringify(payload)}}`,
    });
    expect(response.status, await response.text()).toBe(202);
  }

  place(tenant: string, id: string, headers?: Record<string, string>) {
    return this.command(tenant, "order.place", id, { sku: "tea", qty: 1, cents: 900 }, headers);
  }

  /** Waits until the answer to a request contains a text. */
  async until(tenant: string, path: string, expected: string, headers: Record<string, string> = {}) {
    const answer = () => fetch(`${this.url}/v1/${path}`, { headers: { "x-tenant-id": tenant, ...headers } });
    await expect.poll(async () => (await answer()).text(), { timeout: 240_000 }).toContain(expected);
  }

  async stop() {
    const running = this.processes.filter((process) => process.exitCode === null && process.signalCode === null);
    await Promise.all(running.map(kill));
    this.servers.forEach((server) => server.close().closeAllConnections());
    rmSync(this.folder, { recursive: true });
  }
}

export async function kill(process: ChildProcess) {
  process.kill("SIGKILL");
  await once(process, "exit");
}

/** Deletes a message of the event stream, as a broken disk could. `broker` is a host and a port. */
export async function deleteEvent(broker: string, seq: number) {
  const { hostname, port } = new URL(`nats://${broker}`);
  const [socket, body] = [connect(Number(port), hostname), JSON.stringify({ seq })];
  let received = "";
  socket.on("data", (chunk) => (received += String(chunk)));
  const publish = `PUB $JS.API.STREAM.MSG.DELETE.AGGREGATE_EVENTS reply ${body.length}`;
  socket.write(['CONNECT {"verbose":false}', "SUB reply 1", publish, body, ""].join("\r\n"));
  await expect.poll(() => received).toContain('"success":true');
  socket.destroy();
}

export function forward(url: string): RequestListener {
  return (incoming, response) => {
    const outgoing = request(url, { method: incoming.method, headers: incoming.headers }, (answer) => {
      answer.pipe(response.writeHead(answer.statusCode ?? 502, answer.headers));
    });
    incoming.pipe(outgoing.on("error", () => response.destroy()));
  };
}
