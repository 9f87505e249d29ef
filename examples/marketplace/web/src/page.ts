// The page of a member. No query names the user: the gateway applies the rules of `access/member.yaml`.

import { Client, type Where } from "cloudlysis";
import type { App } from "./app.js";

const element = (id: string) => document.getElementById(id)!;
const valueOf = (id: string) => (element(id) as HTMLInputElement).value.trim();
const euros = (cents: number) => (cents / 100).toLocaleString("en", { style: "currency", currency: "EUR" });

function report(error: Error) {
  if (error.name !== "AbortError") element("problem").textContent = error.message;
}

/** `append` adds a string as text, so what users have written never becomes HTML. */
function fillTable(id: string, rows: (string | Node | undefined)[][]) {
  const body = element(id) as HTMLTableSectionElement;
  body.replaceChildren();
  for (const cells of rows) {
    const row = body.insertRow();
    for (const cell of cells) row.insertCell().append(cell ?? "–");
  }
}

function acceptButton(client: Client<App>, contract: string) {
  const button = document.createElement("button");
  button.textContent = "Accept";
  button.onclick = () => client.command("contract", contract, "accept", null).catch(report);
  return button;
}

async function show(client: Client<App>, user: string, signal: AbortSignal) {
  const words = valueOf("search");
  const where: Where<App, "contracts"> = words ? { "words(title)": { match: words } } : {};
  const [page, { groups }] = await Promise.all([
    client.page("contracts", {
      where,
      sort: words ? ["-rank()"] : ["-offered_at"],
      include: ["client.name", "freelancer.name"],
      signal,
    }),
    client.totals("contracts", {
      where,
      group: ["month(offered_at)", "status"],
      totals: ["count()", "sum(cents)"],
      timeZone: Intl.DateTimeFormat().resolvedOptions().timeZone,
      signal,
    }),
  ]);

  fillTable(
    "contracts",
    page.rows.map(({ id, row, included }) => [
      row.title,
      included.client?.row.name,
      included.freelancer?.row.name,
      euros(row.cents ?? 0),
      row.status === "open" && row.freelancer === user ? acceptButton(client, id) : row.status,
    ]),
  );
  fillTable(
    "totals",
    groups.map(({ key, totals }) => [
      key["month(offered_at)"]?.slice(0, 7),
      key.status ?? undefined,
      String(totals["count()"]),
      euros(Number(totals["sum(cents)"])),
    ]),
  );
  element("note").textContent = page.next ? "There are more contracts. Search for them." : "";
  element("problem").textContent = "";
}

async function signIn(token: string) {
  const url = await (await fetch("/gateway")).text();
  const me = await fetch(`${url}/v1/me`, { headers: { authorization: `Bearer ${token}` } });
  if (!me.ok) throw new Error("The gateway has not accepted this key.");
  const { caller } = (await me.json()) as { caller: string };
  const user = caller.slice(caller.indexOf(":") + 1);
  element("user").textContent = `Signed in as ${user}`;
  element("sign-in").hidden = true;
  element("account").hidden = false;

  const client = new Client<App>({ url, token });
  let running = new AbortController();
  const refresh = () => {
    // A slow response must not replace a newer one.
    running.abort();
    running = new AbortController();
    return show(client, user, running.signal).catch(report);
  };
  element("search").oninput = refresh;
  for await (const contracts of client.live("contracts", { fields: ["status"] })) {
    document.title = `Marketplace (${contracts.size})`;
    await refresh();
  }
}

element("sign-in").onsubmit = (event) => {
  event.preventDefault();
  signIn(valueOf("key")).catch(report);
};
