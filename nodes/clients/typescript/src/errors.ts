// The errors of the client.

export interface FieldError {
  field: string;
  message: string;
}

/** A problem document (RFC 9457), as the gateway sends it. */
export interface Problem {
  status: number;
  code: string;
  detail: string;
  retryable: boolean;
  retry_after_ms?: number;
  errors?: FieldError[];
  version?: number;
}

export class CloudlysisError extends Error {
  override name = "CloudlysisError";
}

/** The response was an error. A command or a signal that throws this was not carried out. */
export class ProblemError extends CloudlysisError {
  override name = "ProblemError";
  readonly status: number;
  /** The code of the problem or the refusal. A response without a problem document has a code such as `http_502`. */
  readonly code: string;
  readonly detail: string;
  readonly retryable: boolean;
  readonly retryAfterMs: number | undefined;
  /** The wrong fields of the payload. */
  readonly errors: FieldError[];
  /** The current version of the aggregate, after `precondition_failed`. */
  readonly version: number | undefined;

  constructor(problem: Problem) {
    super(`${problem.status} ${problem.code}: ${problem.detail}`);
    this.status = problem.status;
    this.code = problem.code;
    this.detail = problem.detail;
    this.retryable = problem.retryable;
    this.retryAfterMs = problem.retry_after_ms;
    this.errors = problem.errors ?? [];
    this.version = problem.version;
  }
}

/** No complete response arrived. */
export class ConnectionError extends CloudlysisError {
  override name = "ConnectionError";
}

/** A command or a signal may have been carried out. Send it again with this `id` to learn the outcome. */
export class OutcomeUnknownError extends CloudlysisError {
  override name = "OutcomeUnknownError";
  readonly id: string;

  constructor(id: string, cause: unknown) {
    super(`the outcome is unknown; send the request again with the id ${id}`, { cause });
    this.id = id;
  }
}

/** The saga no longer needs the job. */
export class JobCancelledError extends CloudlysisError {
  override name = "JobCancelledError";

  constructor() {
    super("the job was cancelled");
  }
}

/** The lease is over, and another worker may have the job. */
export class LeaseLostError extends CloudlysisError {
  override name = "LeaseLostError";

  constructor() {
    super("the lease of the job is over");
  }
}

/** A handler throws this to fail its job without another attempt. */
export class PermanentError extends CloudlysisError {
  override name = "PermanentError";
  /** Any JSON, for the saga. */
  readonly details: unknown;

  constructor(message: string, options: { details?: unknown; cause?: unknown } = {}) {
    super(message, options);
    this.details = options.details;
  }
}

export function hasCode(error: unknown, code: string): boolean {
  return error instanceof ProblemError && error.code === code;
}
