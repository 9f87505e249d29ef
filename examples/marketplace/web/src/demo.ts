// Runs the marketplace with new keys and a few contracts, and serves the page. Its data is deleted when it ends.

import { Client } from "cloudlysis";
import { execFileSync, spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { appendFileSync, copyFileSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import type { App } from "./app.js";
import { provide } from "./provider.js";

const WEB = join(import.meta.dirname, "..");
const USERS = { ann: "Ann Berg", bob: "Bob Müller", cho: "Cho Min" };
const CONTRACTS = [
  ["logo", "ann", "bob", "Logo design for a café", 90_000],
  ["shop", "cho", "ann", "Texts for a web shop", 45_050],
  ["film", "cho", "bob", "Animated logo", 120_000],
] as const;

const folder = mkdtempSync(join(tmpdir(), "marketplace-"));
const secret = randomUUID();
const keyOf = (name: string) => readFileSync(join(folder, `${name}.key`), "utf8").trim();

function createKeys() {
  const grants = join(folder, "grants.yaml");
  copyFileSync(join(WEB, "../grants.yaml"), grants);
  for (const name of [...Object.keys(USERS), "staff", "moderator"]) {
    appendFileSync(grants, execFileSync("cloudlysis", ["key", "new", name], { cwd: folder, stdio: "pipe" }));
  }
}

/** Returns the address of the gateway. `host` serves both the page and the payment provider. */
function startCloudlysis(host: string): Promise<string> {
  const options = [
    "--access=grants.yaml",
    "--listen=127.0.0.1:0",
    "--broker-listen=127.0.0.1:0",
    `--var=payments=${host}`,
  ];
  const env = {
    RUST_LOG: "warn",
    ...process.env,
    GATEWAY_CORS__ORIGINS: `http://${host}`,
    CLOUDLYSIS_SECRETS__PAYMENTS_KEY: randomUUID(),
    CLOUDLYSIS_SECRETS__PAYMENTS_HOOK: secret,
  };
  const dev = spawn("cloudlysis", ["dev", join(WEB, ".."), ...options], {
    cwd: folder,
    env,
    stdio: ["ignore", "pipe", "inherit"],
  });
  for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit());
  dev.on("exit", (code) => process.exit(code));
  process.on("exit", () => {
    dev.kill("SIGKILL");
    rmSync(folder, { recursive: true, maxRetries: 3 });
  });
  return new Promise((resolve) => {
    createInterface(dev.stdout).on("line", (line) => {
      const url = /gateway +(http:\S+)/.exec(line)?.[1];
      if (url) resolve(url);
    });
  });
}

async function serve(request: IncomingMessage, response: ServerResponse) {
  const path = request.url ?? "";
  const send = (type: string, body: string | Buffer) => response.writeHead(200, { "content-type": type }).end(body);
  if (path.startsWith("/v1/")) await provide(request, response, gateway, secret);
  else if (path === "/") send("text/html", readFileSync(join(WEB, "index.html")));
  else if (path === "/gateway") send("text/plain", gateway);
  else if (/^[\w/-]+\.js$/.test(path)) send("text/javascript", readFileSync(join(WEB, path)));
  else response.writeHead(404).end();
}

createKeys();
const server = createServer((request, response) => void serve(request, response).catch(() => response.destroy()));
await once(server.listen(0, "127.0.0.1"), "listening");
const host = `127.0.0.1:${(server.address() as AddressInfo).port}`;
const gateway = await startCloudlysis(host);
const clientOf = (name: string) => new Client<App>({ url: gateway, token: keyOf(name) });

for (const [id, name] of Object.entries(USERS)) {
  await clientOf(id).command("user", id, "register", { name, email: `${id}@example.com`, country: "DE" });
}
for (const [id, client, freelancer, title, cents] of CONTRACTS) {
  await clientOf(client).command("contract", id, "offer", {
    client,
    freelancer,
    title,
    milestones: [{ title, cents }],
  });
}

for (const name of [...Object.keys(USERS), "staff"]) console.log(`key of ${name}: ${keyOf(name)}`);
console.log(`gateway: ${gateway}\nconsole: ${gateway}/console/\npage: http://${host}/`);

await clientOf("moderator").work("moderate", ({ payload }) => ({ allowed: !/essay/i.test(payload.text ?? "") }));
