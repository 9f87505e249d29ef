// A first payload for the form that sends a command, from the schema in the OpenAPI description.
//
// It has the right fields and types. It need not be valid: patterns and limits are left to the user.

/** Schemas can refer to themselves, so a template has at most this many values and references. */
const STEPS_MAX = 200;

interface Schema {
  $ref?: string;
  type?: string | string[];
  const?: unknown;
  default?: unknown;
  examples?: unknown[];
  enum?: unknown[];
  minimum?: unknown;
  required?: string[];
  properties?: Record<string, Schema>;
  items?: Schema;
  allOf?: Schema[];
  anyOf?: Schema[];
  oneOf?: Schema[];
  discriminator?: { mapping: Partial<Record<string, string>> };
}

export interface Description {
  paths: Partial<Record<string, { post?: { requestBody: { content: { "application/json": { schema: Schema } } } } }>>;
  components: { schemas: Partial<Record<string, Schema>> };
}

const isObject = (value: unknown): value is object => typeof value === "object" && !!value && !Array.isArray(value);

/** The template as JSON text, or `undefined` if the command has no schema. */
export function payloadTemplate(description: Description, aggregate: string, command: string): string | undefined {
  const resolve = (reference = "") => description.components.schemas[reference.split("/").pop() ?? ""];
  let steps = 0;
  const valueOf = (schema: Schema | undefined, parents: string[]): unknown => {
    if (!schema || steps++ >= STEPS_MAX) return undefined;
    const { $ref, properties, items, allOf = [], anyOf = [], oneOf = [] } = schema;
    if ($ref) return parents.includes($ref) ? undefined : valueOf(resolve($ref), [...parents, $ref]);
    const given = [schema.const, schema.default, schema.examples?.[0], schema.enum?.[0]];
    const first = given.find((value) => value !== undefined);
    if (first !== undefined) return first;
    const parts = [...allOf, anyOf[0], oneOf[0]].map((part) => valueOf(part, parents));
    const type = [schema.type].flat().find((type) => type !== "null");
    if (type === "object" || properties || parts.some(isObject)) {
      const own = Object.entries(properties ?? {}).map(([name, field]) => [name, valueOf(field, parents) ?? null]);
      return Object.fromEntries([...parts.filter(isObject).flatMap(Object.entries), ...own]);
    }
    if (type === "array") return [valueOf(items, parents)].filter((item) => item !== undefined);
    if (type === "integer" || type === "number") return schema.minimum ?? 0;
    if (type === "boolean") return false;
    return parts.find((part) => part !== undefined) ?? (type === "string" ? "" : undefined);
  };
  const request = description.paths[`/v1/commands/${aggregate}/{id}`]?.post?.requestBody.content["application/json"];
  const template = valueOf(resolve(request?.schema.discriminator?.mapping[command])?.properties?.payload, []);
  return template === undefined ? undefined : JSON.stringify(template, null, 2);
}
