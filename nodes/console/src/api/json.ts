// JSON without rounding. JavaScript rounds whole numbers above 2^53, so these keep their text.
// In payloads, `10.0` also stays a number with a fraction, because programs can tell it from `10`.

const exact = JSON as typeof JSON & { rawJSON?: (text: string) => unknown };

/** With `keepsFractions`, numbers such as `10.0` keep their text too. They can then only be shown, or written again. */
export function parseJson(text: string, keepsFractions = false): unknown {
  return JSON.parse(text, (_, value: unknown, context?: { source?: string }) => {
    const source = context?.source;
    const isRounded = typeof value === "number" && !Number.isSafeInteger(value) && /^-?\d+$/.test(source ?? "");
    const isChanged = isRounded || (keepsFractions && typeof value === "number" && source !== String(value));
    return isChanged && source && exact.rawJSON ? exact.rawJSON(source) : value;
  });
}

/** A JSON object with these fields and a `payload`. The payload is JSON text, and is sent as the user wrote it. */
export function withPayload(fields: object, payload: string): string {
  if (payload.trim() === "") return JSON.stringify(fields);
  try {
    JSON.parse(payload);
  } catch (error) {
    throw new Error(`The payload is not JSON: ${(error as Error).message}`, { cause: error });
  }
  const others = JSON.stringify(fields).slice(1, -1);
  return `{${others}${others && ","}"payload":${payload}}`;
}
