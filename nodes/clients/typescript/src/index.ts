// The public interface of the package.

export { Client } from "./client.js";
export type * from "./types.js";
export type { GroupKey, Include, Sort, Total, TotalsOptions, Where } from "./query.js";
export { literal } from "./json.js";
export {
  CloudlysisError,
  ConnectionError,
  JobCancelledError,
  LeaseLostError,
  OutcomeUnknownError,
  PermanentError,
  ProblemError,
} from "./errors.js";
export type { FieldError, Problem } from "./errors.js";
