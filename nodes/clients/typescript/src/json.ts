// JSON in which no integer changes. An integer that a `number` cannot hold exactly is a `bigint`.

// The linter uses TypeScript 6, which does not know this function.
const exact = JSON as typeof JSON & { rawJSON(text: string): unknown };

const INTEGER = /^-?\d+$/;
/** Every integer with fewer digits is safe. */
const MANY_DIGITS = /\d{16}/;
/** From here on, JavaScript writes a number with an exponent, so nobody takes it for an exact integer. */
const EXPONENT_FROM = 1e21;

/** 128 random bits. Browsers have `crypto.randomUUID` only on secure origins. */
export function randomId(): string {
  const bytes = crypto.getRandomValues(new Uint8Array(16));
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

export function parse(text: string): unknown {
  if (!MANY_DIGITS.test(text)) return JSON.parse(text);

  return JSON.parse(text, (_key, value: unknown, context?: { source?: string }) => {
    if (typeof value !== "number" || Math.abs(value) <= Number.MAX_SAFE_INTEGER) return value;
    if (context?.source === undefined) throw new RangeError("this browser cannot read large integers exactly");
    return INTEGER.test(context.source) ? BigInt(context.source) : value;
  });
}

export function stringify(value: unknown): string {
  let lost: string | undefined;
  const text = JSON.stringify(value, function (this: Record<string, unknown>, key, item: unknown) {
    const kind = lostKind(item, this[key], this);
    if (kind !== undefined) {
      lost ??= `JSON has no ${kind}${key === "" ? "" : ` (at "${key}")`}; convert it, or await it`;
      // Nobody awaits it now, and an unhandled rejection would end the process. So the search goes on.
      if (item instanceof Promise) item.catch(() => undefined);
      return null;
    }

    if (typeof item === "number" || item instanceof Number) checkNumber(Number(item));
    return typeof item === "bigint" ? exact.rawJSON(item.toString()) : item;
  });

  if (lost !== undefined) throw new TypeError(lost);
  return text;
}

/** What `JSON.stringify` would drop the content of. `item` is the result of `toJSON`, if `original` has that. */
function lostKind(item: unknown, original: unknown, holder: object): string | undefined {
  if (original instanceof Date && Number.isNaN(original.getTime())) return "invalid Date";

  // An instance of a class can have its methods as fields.
  if (typeof item === "symbol" || (typeof item === "function" && isData(holder))) return typeof item;
  if (typeof item !== "object" || item === null || isData(item)) return undefined;
  if (item instanceof String || item instanceof Number || item instanceof Boolean) return undefined;

  // Without fields, the content is in getters or private fields.
  const hidesContent = item instanceof Map || item instanceof Set || item instanceof Error || "then" in item;
  return hidesContent || Object.keys(item).length === 0 ? item.constructor.name : undefined;
}

/** Whether it is a list or an object without a class, also from another realm. */
export function isData(value: object): boolean {
  const prototype: unknown = Object.getPrototypeOf(value);
  return Array.isArray(value) || prototype === null || Object.getPrototypeOf(prototype) === null;
}

function checkNumber(value: number): void {
  if (!Number.isFinite(value)) throw new RangeError(`JSON has no number ${value}`);

  const size = Math.abs(value);
  if (size > Number.MAX_SAFE_INTEGER && size < EXPONENT_FROM) {
    throw new RangeError(`the number ${value} may have been rounded; use a bigint or a string`);
  }
}

type Scalar = string | number | bigint | boolean | null;

/** Writes a value for a filter: `` `name == ${literal(name)}` ``. */
export function literal(value: Scalar | readonly Scalar[]): string {
  return stringify(value);
}

/** JSON that has only ASCII characters. */
export function stringifyForHeader(value: unknown): string {
  return stringify(value).replace(/[^ -~]/g, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`);
}
