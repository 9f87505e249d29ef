// A first payload for the form that sends a command, from the schema in the OpenAPI description.
//
// It has the required fields, with values of the right types. Texts are empty, so it need not be valid.

/** Schemas can refer to themselves, so a template is made from at most this many of them. */
const STEPS_MAX = 1_000;
const ITEMS_MAX = 10;
const FORMATS: Partial<Record<string, string>> = {
  date: "2030-01-31",
  "date-time": "2030-01-31T12:00:00Z",
  duration: "PT1H",
  time: "12:00:00Z",
  email: "name@example.com",
  uri: "https://example.com/",
  uuid: "00000000-0000-4000-8000-000000000000",
};

interface Schema {
  $ref?: string;
  type?: string | string[];
  format?: string;
  const?: unknown;
  default?: unknown;
  examples?: unknown[];
  enum?: unknown[];
  minimum?: unknown;
  maximum?: unknown;
  exclusiveMinimum?: unknown;
  exclusiveMaximum?: unknown;
  required?: string[];
  properties?: Record<string, Schema>;
  items?: Schema;
  prefixItems?: Schema[];
  minItems?: number;
  allOf?: Schema[];
  anyOf?: Schema[];
  oneOf?: Schema[];
  discriminator?: { mapping: Partial<Record<string, string>> };
}

interface Operations {
  get?: { "x-words"?: string[][] };
  post?: { requestBody: { content: { "application/json": { schema: Schema } } } };
}

export interface Description {
  paths: Partial<Record<string, Operations>>;
  components: { schemas: Partial<Record<string, Schema>> };
}

export interface Template {
  json: string;
  /** The paths of the optional fields, which the template leaves out. */
  optional: string[];
}

/** The number nearest to 0 that the limits allow. */
function numberOf({ minimum, maximum, exclusiveMinimum: above, exclusiveMaximum: below }: Schema): unknown {
  if (typeof above === "number" && typeof below === "number" && below - above <= 1) return (above + below) / 2;
  if (typeof above === "number" && above >= 0)
    return typeof maximum === "number" ? Math.min(above + 1, maximum) : above + 1;
  if (typeof below === "number" && below <= 0) return below - 1;
  if (typeof minimum === "number" && minimum > 0) return minimum;
  return typeof maximum === "number" && maximum < 0 ? maximum : 0;
}

/** Returns `undefined` if the command has no schema. */
export function payloadTemplate(description: Description, aggregate: string, command: string): Template | undefined {
  const resolve = (reference = "") => description.components.schemas[reference.split("/").pop() ?? ""];
  const optional = new Set<string>();
  let steps = 0;
  /** A schema and all that apply with it. Of alternatives, it takes the first that is not `null`. */
  const partsOf = (schema: Schema | undefined): Schema[] => {
    if (!schema || steps++ >= STEPS_MAX) return [];
    const { $ref, allOf = [], anyOf, oneOf } = schema;
    const chosen = [anyOf, oneOf].map((branches) => branches?.find(({ type }) => type !== "null"));
    return [schema, ...[$ref ? resolve($ref) : undefined, ...allOf, ...chosen].flatMap(partsOf)];
  };
  const valueOf = (schemas: (Schema | undefined)[], path: string): unknown => {
    const parts = schemas.flatMap(partsOf);
    const all = parts.reduceRight<Schema>((all, part) => ({ ...all, ...part }), {});
    const given = [all.const, all.default, all.examples?.[0], all.enum?.[0]].find((value) => value !== undefined);
    if (given !== undefined) return given;
    const type = [all.type].flat().find((type) => type !== "null");
    if (type === "object" || (!type && (all.properties ?? all.required))) {
      const required = new Set(parts.flatMap(({ required = [] }) => required));
      const pathOf = (name: string) => (path ? `${path}.${name}` : name);
      const names = parts.flatMap(({ properties = {} }) => Object.keys(properties));
      names.filter((name) => !required.has(name)).forEach((name) => optional.add(pathOf(name)));
      const field = (name: string) =>
        valueOf(
          parts.map(({ properties }) => properties?.[name]),
          pathOf(name),
        );
      return Object.fromEntries([...required].map((name) => [name, field(name) ?? null]));
    }
    if (type === "array") {
      const { items, prefixItems = [], minItems = 0 } = all;
      // One item shows the form of a list. Lists inside it stay empty, because they can be recursive.
      const example = items && !path.includes("[]") ? 1 : 0;
      const length = Math.min(Math.max(minItems, prefixItems.length, example), ITEMS_MAX);
      return Array.from({ length }, (_, at) => valueOf([prefixItems[at] ?? items], `${path}[]`) ?? null);
    }
    if (type === "integer" || type === "number") return numberOf(all);
    if (type === "boolean") return false;
    if (all.format === "decimal") return String(numberOf(all));
    return type === "string" ? (FORMATS[all.format ?? ""] ?? "") : undefined;
  };
  const request = description.paths[`/v1/commands/${aggregate}/{id}`]?.post?.requestBody.content["application/json"];
  const value = valueOf([resolve(request?.schema.discriminator?.mapping[command])?.properties?.payload], "");
  return value === undefined ? undefined : { json: JSON.stringify(value, null, 2), optional: [...optional] };
}
