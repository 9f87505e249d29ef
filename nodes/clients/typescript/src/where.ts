// Compiles `where` to a filter. Whatever is not understood is an error, because a dropped condition would match more rows.

import { isData, stringify } from "./json.js";

const NAME = String.raw`[A-Za-z_]\w*`;
const PATH = String.raw`${NAME}(?:\.${NAME}|\["(?:[^"\\]|\\.)*"\])*`;
const FIELD = new RegExp(`^${PATH}$`);
const WORDS = new RegExp(String.raw`^words\(${PATH}(?:, ?${PATH})*\)$`);
const COMPARISONS = { eq: "==", ne: "!=", lt: "<", lte: "<=", gt: ">", gte: ">=" };

/** The filter for the rows that match both. */
export function filterOf({ where, filter }: { where?: unknown; filter?: string | undefined }): string | undefined {
  const compiled = where === undefined ? "true" : compile(where);
  if (compiled === "true") return filter;
  return filter?.trim() ? `${compiled} && (${filter})` : compiled;
}

/** The result has no `||` outside brackets. */
function compile(where: unknown): string {
  if (!isRecord(where)) throw invalid("a condition", "an object");
  return all(Object.entries(where).map(([key, value]) => condition(key, value)));
}

function all(parts: string[]): string {
  return parts.join(" && ") || "true";
}

function condition(key: string, value: unknown): string {
  if (key === "$and") return all(list(key, value).map(compile));
  if (key === "$or") return `(${list(key, value).map(compile).join(" || ") || "false"})`;
  if (key === "$not") return `!(${compile(value)})`;
  if (!FIELD.test(key) && !WORDS.test(key)) throw invalid(JSON.stringify(key), "the path of a field");

  const operators = Object.entries(isRecord(value) ? value : { eq: value });
  if (operators.length === 0) throw invalid(key, "a value, or have an operator");
  return all(operators.map(([operator, operand]) => test(key, operator, operand)));
}

function test(field: string, operator: string, operand: unknown): string {
  switch (operator) {
    case "eq":
    case "ne":
    case "lt":
    case "lte":
    case "gt":
    case "gte":
      return `${field} ${COMPARISONS[operator]} ${constant(field, operand)}`;
    case "in": {
      const items = list(`"in" of ${field}`, operand).map((item) => constant(field, item));
      return `${field} in [${items.join(",")}]`;
    }
    case "has":
      return `${constant(field, operand)} in ${field}`;
    case "exists":
      if (typeof operand !== "boolean") throw invalid(`"exists" of ${field}`, "true or false");
      return `${operand ? "" : "!"}has(${field})`;
    case "startsWith":
    case "endsWith":
    case "contains":
    case "match":
      return `${field}.${operator}(${constant(field, operand)})`;
    default:
      throw invalid(`${JSON.stringify(operator)} of ${field}`, "an operator");
  }
}

function constant(field: string, value: unknown): string {
  if (value === undefined) throw new TypeError(`where: a value for ${field} is undefined`);

  const isConstant = typeof value !== "object" || value === null || value instanceof Date;
  if (!isConstant) throw invalid(`a value for ${field}`, "a string, a number, a boolean, a Date or null");
  return stringify(value);
}

function list(place: string, value: unknown): unknown[] {
  if (!Array.isArray(value)) throw invalid(place, "a list");
  // `map` would skip the holes of the original.
  return Array.from(value as unknown[]);
}

function isRecord(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value) && isData(value);
}

function invalid(place: string, expected: string): TypeError {
  return new TypeError(`where: ${place} must be ${expected}`);
}
