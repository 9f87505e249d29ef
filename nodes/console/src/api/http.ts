// Requests to the gateway that has served the console. There are no others.

import { currentUser, headerOf, type User } from "../actAs";
import { queryString, type Parameters } from "../route";
import { Store, token } from "../store";
import { parseJson } from "./json";

/** An error response, or no response: then the status is 0. */
export class ApiError extends Error {
  constructor(
    readonly status: number,
    readonly code: string,
    detail: string,
    /** The nodes among which a request must choose. */
    readonly nodes: string[] = [],
    /** The nodes that did not answer when the gateway looked for them. */
    readonly missing: string[] = [],
  ) {
    super(detail);
  }
}

export interface Target {
  /** `undefined` means all tenants; the empty text is the default tenant. */
  tenant?: string;
  /** The name of a node behind the gateway. */
  node?: string;
}

export interface Options extends Target {
  query?: Parameters;
  idempotencyKey?: string;
  /** The request is sent without the token. */
  anonymous?: boolean;
  /** Replaces the user that the developer acts as. */
  actAs?: User;
}

/** Gives the token for the next request. The sign-in with OpenID Connect replaces it, because its tokens expire. */
export const tokenSource = { current: () => Promise.resolve(token.value) };

const READ_WITHIN_MS = 30_000;
const CHANGE_WITHIN_MS = 120_000;

/** The relative address of a path under `/v1`. Browsers and proxies change `.`, `..` and `%2F`, so these go into the query. */
export function address(path: string[], query: Parameters = {}): string {
  const id = path.find((part) => part === "." || part === ".." || part.includes("/"));
  const parts = path.map((part) => (part === id ? "" : encodeURIComponent(part)));
  return `../v1/${parts.join("/")}${queryString(id === undefined ? query : { ...query, id })}`;
}

async function headersOf(options: Options, others: Record<string, string | undefined>): Promise<[string, string][]> {
  if (/[^\w-]/.test(options.tenant ?? "")) {
    throw new ApiError(400, "invalid_tenant_id", "The id of a tenant contains only letters, digits, - and _.");
  }
  const bearer = options.anonymous ? "" : await tokenSource.current();
  return Object.entries({
    authorization: bearer ? `Bearer ${bearer}` : undefined,
    "cloudlysis-act-as": headerOf(options.actAs ?? currentUser()),
    "cloudlysis-with-sinks": "true",
    "idempotency-key": options.idempotencyKey,
    "x-node": options.node,
    "x-tenant-id": options.tenant,
    ...others,
  }).filter((header): header is [string, string] => header[1] !== undefined);
}

/** The JSON of a successful response. Any other one is thrown as an error. */
function readJson(response: Response, text: string, keepsFractions: boolean): unknown {
  let answer;
  try {
    answer = parseJson(text, keepsFractions);
  } catch {
    throw new ApiError(response.status, "not_json", `The response has status ${response.status}, and is not JSON.`);
  }
  if (response.ok) return answer;
  const problem = (answer ?? {}) as { code?: string; detail?: string; nodes?: string[]; missing_nodes?: string[] };
  const detail = problem.detail ?? `The response has status ${response.status}.`;
  throw new ApiError(response.status, problem.code ?? "", detail, problem.nodes, problem.missing_nodes);
}

async function send<T>(path: string[], options: Options, body?: string): Promise<T> {
  const headers = await headersOf(options, { "content-type": body && "application/json" });
  const [method, timeout] = body === undefined ? ["GET", READ_WITHIN_MS] : ["POST", CHANGE_WITHIN_MS];
  let response, text;
  try {
    const signal = AbortSignal.timeout(timeout);
    response = await fetch(address(path, options.query), { method, headers, body, signal, cache: "no-store" });
    text = await response.text();
  } catch {
    const outcome = body === undefined ? "" : " The change may have been carried out.";
    throw new ApiError(0, "no_answer", `The gateway does not respond.${outcome}`);
  }
  // Only the reports of nodes have fractions that the console computes with.
  return readJson(response, text, path[1] !== "nodes") as T;
}

/** With this parameter of the media type, the gateway sends `END_MARK` after the last row. UTF-8 never has that byte. */
const WITH_END_MARK = "end-mark=ff";
const END_MARK = 0xff;

/** A proxy can end an export early, and make that look like its end. */
async function withoutEndMark(csv: Blob): Promise<Blob> {
  const [last] = new Uint8Array(await csv.slice(-1).arrayBuffer());
  if (last === END_MARK) return csv.slice(0, -1, "text/csv");
  throw new ApiError(0, "no_answer", "The export was aborted. No file was saved.");
}

/** A whole export. It has no timeout, because a large one takes long: the gateway aborts one that fails. */
export async function getCsv(path: string[], options: Options, signal?: AbortSignal): Promise<Blob> {
  const headers = await headersOf(options, { accept: `text/csv; ${WITH_END_MARK}` });
  let response, body;
  try {
    response = await fetch(address(path, options.query), { headers, signal, cache: "no-store" });
    body = await response.blob();
  } catch {
    const cause = response ? "The export was aborted" : "The gateway does not respond";
    throw new ApiError(0, "no_answer", `${cause}. No file was saved.`);
  }
  if (!response.ok) readJson(response, await body.text(), false);
  if (body.type.startsWith("text/csv")) return withoutEndMark(body);
  throw new ApiError(response.status, "not_csv", "The response is not CSV. No file was saved.");
}

export function get<T>(path: string[], options: Options = {}): Promise<T> {
  return send(path, options);
}

/** A text is sent as it is, an object as JSON. */
export function post<T>(path: string[], body: object | string, options: Options = {}): Promise<T> {
  return send(path, options, typeof body === "string" ? body : JSON.stringify(body));
}

/** `undefined` if the request fails with one of these statuses. */
export async function unless<T>(statuses: number[], request: Promise<T>): Promise<T | undefined> {
  try {
    return await request;
  } catch (error) {
    if (error instanceof ApiError && statuses.includes(error.status)) return undefined;
    throw error;
  }
}

/** The nodes whose data is missing from the lists of this page. */
export const missingNodes = new Store<string[]>([]);

/** Sends a request to the one node that can serve it, or else to each of them. */
export async function onEachNode<T>(request: (node?: string) => Promise<T>): Promise<T[]> {
  try {
    return [await request()];
  } catch (error) {
    if (!(error instanceof ApiError && error.code === "node_required")) throw error;
    // A node counts as missing until all nodes of its kind answer.
    const kind = (name: string) => /^[a-z]+/.exec(name)?.[0];
    const others = missingNodes.value.filter((name) => kind(name) !== kind(error.nodes[0] ?? ""));
    missingNodes.set([...others, ...error.missing].sort());
    return Promise.all(error.nodes.map(request));
  }
}

/** `crypto.randomUUID` does not exist on pages without TLS. */
export function newKey(): string {
  return Array.from(crypto.getRandomValues(new Uint8Array(12)), (byte) => byte.toString(16).padStart(2, "0")).join("");
}
