// Sends a command or a signal, and tells "not carried out" from "unknown".

import { ConnectionError, OutcomeUnknownError, ProblemError } from "./errors.js";
import type { Request, Transport } from "./transport.js";
import type { CallOptions } from "./types.js";

/** With these statuses, the gateway judges the request itself. So they also hold for its earlier attempts. */
const FINAL_STATUSES = [400, 404, 412, 413, 422];

/** The request must contain `id`, so that all attempts count as one. */
export async function submit(transport: Transport, request: Request, id: string, options: CallOptions) {
  let isInDoubt = false;
  try {
    return await transport.call(request, options, (error) => {
      isInDoubt ||= mayBeCarriedOut(error);
    });
  } catch (error) {
    if (options.signal?.aborted || !isInDoubt || isFinal(error)) throw error;
    throw new OutcomeUnknownError(id, error);
  }
}

function mayBeCarriedOut(error: unknown): boolean {
  if (!(error instanceof ProblemError)) return error instanceof ConnectionError;

  const isTurnedAway = isFromGateway(error) && (error.status === 503 || error.code === "aggregate_unreadable");
  return error.status >= 500 && !isTurnedAway;
}

function isFinal(error: unknown): boolean {
  return error instanceof ProblemError && isFromGateway(error) && FINAL_STATUSES.includes(error.status);
}

function isFromGateway(error: ProblemError): boolean {
  return error.code !== `http_${error.status}`;
}
