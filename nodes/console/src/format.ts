// Times, numbers and command lines as text.

/** `2026-12-24 18:00:00`, in the time zone of the browser or in UTC. */
export function formatTime(at: number | string, isUtc: boolean): string {
  const date = new Date(at);
  const shifted = new Date(date.getTime() - (isUtc ? 0 : date.getTimezoneOffset() * 60_000));
  return Number.isNaN(shifted.getTime()) ? String(at) : shifted.toISOString().slice(0, -5).replace("T", " ");
}

export function formatDuration(ms: number): string {
  const [name, size] = (
    [
      ["d", 86_400_000],
      ["h", 3_600_000],
      ["min", 60_000],
      ["s", 1_000],
    ] as const
  ).find(([, size]) => ms >= size) ?? ["ms", 1];
  const value = Math.max(ms, 0) / size;
  return `${Number(value.toFixed(value < 10 ? 1 : 0))} ${name}`;
}

export function formatNumber(value: number): string {
  return value.toLocaleString("en-US", { maximumFractionDigits: value < 10 ? 2 : value < 100 ? 1 : 0 });
}

/** A length in a style. Preact adds no unit. */
export function px(length: number): string {
  return `${length}px`;
}

export function formatBytes(bytes: number): string {
  const power = Math.min(Math.max(Math.floor(Math.log2(bytes) / 10), 0), 4);
  return `${formatNumber(bytes / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

/** `1 key`, `2 keys`. */
export function count(number: number, noun: string): string {
  return `${formatNumber(number)} ${noun}${number === 1 ? "" : "s"}`;
}

export function tenantName(tenant: string): string {
  return tenant === "" ? "_" : tenant;
}

/** A text as it is, and any other value as JSON. */
export function textOf(value: unknown): string {
  return typeof value === "string" ? value : (JSON.stringify(value) ?? "–");
}

const BIDI_CONTROL = /\p{Bidi_Control}/gu;

/** Writes the characters that change the direction of a text as JSON does. Otherwise one id could look like another. */
export function showControls(text: string): string {
  return text.replace(BIDI_CONTROL, (control) => `\\u${control.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

/** The filter of a view that selects one row. */
export function rowFilter(id: string): string {
  return `id == ${JSON.stringify(id)}`;
}

export interface CommandLine {
  /** Such as `saga pause`. */
  verb: string;
  arguments?: (string | number | undefined)[];
  /** `true` is a switch, and a list repeats its option. Options that are `false` or have no value are left out. */
  options?: Record<string, string | string[] | number | boolean | undefined>;
}

/** Interrupts single quotes for a character that must not appear itself. POSIX has only octal escapes. */
function printed(character: string): string {
  const escapes = [...new TextEncoder().encode(character)].map((byte) => `\\${byte.toString(8)}`);
  return `'"$(printf '${escapes.join("")}')"'`;
}

function quote(word: string): string {
  if (/^[\w@%+:,./-]+$/.test(word)) return word;
  return `'${word.replaceAll("'", "'\\''").replace(BIDI_CONTROL, printed)}'`;
}

/** A line for a POSIX shell. Any text stays one argument, and none becomes an option. */
export function commandLine({ verb, arguments: given = [], options = {} }: CommandLine): string {
  const words = given.filter((word) => word !== undefined).map(String);
  const flags = Object.entries(options).flatMap(([name, value]) => {
    if (value === undefined || value === false) return [];
    if (value === true) return [`--${name}`];
    const texts = [value].flat().map(String);
    return texts.map((text) => `--${name}${text.startsWith("-") ? "=" : " "}${quote(text)}`);
  });
  const hasDash = words.some((word) => word.startsWith("-"));
  const rest = hasDash ? [...flags, "--", ...words.map(quote)] : [...words.map(quote), ...flags];
  return ["cloudlysis", verb, ...rest].join(" ");
}
