// The types of queries and their results, computed from the generated description of each view.

import type { Row, RowsOptions } from "./types.js";

/** What `cloudlysis generate typescript` writes for a view. */
interface Queryable {
  /** By path. The value of a collection is one of its items or keys. */
  fields: Record<string, [kind: Kind, value: unknown]>;
  /** The paths that lead through a list. */
  inLists: string;
  /** The prefixes after which any name can follow. */
  open: string;
  /** The view of each field that can be included. */
  references: object;
  words: string;
}

interface Untyped extends Queryable {
  fields: Record<never, never>;
  inLists: never;
  open: "";
  references: Record<string, string>;
}

type At<T, Key, Otherwise = never> = Key extends keyof T ? T[Key] : Otherwise;
// `AnyApplication` and the files of earlier releases have no `queries`.
type Described<App, View> = App extends { queries: infer All } ? Extract<At<All, View>, Queryable> : Untyped;
type RowOf<App, View> = At<At<App, "views">, View, Record<string, unknown>>;

type Kind = keyof Conditions<never>;
type OpenPath<Q extends Queryable> = `${Q["open"]}${string}`;
type Path<Q extends Queryable> = (keyof Q["fields"] & string) | OpenPath<Q>;
/** The fields that have one value, which can be of these kinds. */
type PathOf<Q extends Queryable, Kinds = Exclude<Kind, "collection">> =
  | OpenPath<Q>
  | { [P in keyof Q["fields"]]: Q["fields"][P][0] extends Kinds | "unknown" ? P & string : never }[Exclude<
      keyof Q["fields"],
      Q["inLists"]
    >];
type ValueAt<Q extends Queryable, P> = P extends keyof Q["fields"] ? Q["fields"][P][1] : unknown;
type Directed<Name extends string> = Name | `-${Name}`;

// Conditions

type Constant = string | number | bigint | boolean | Date;
type Equality<T> = { eq?: T; ne?: T; in?: readonly T[]; exists?: boolean };
type Order<T> = { lt?: T; lte?: T; gt?: T; gte?: T };
type TextTests = { startsWith?: string; endsWith?: string; contains?: string };
type Condition<T, Operators = unknown> = T | (Equality<T> & Operators);

interface Conditions<Value> {
  text: Condition<Value, Order<string> & TextTests>;
  choice: Condition<Value>;
  number: Condition<Value | bigint, Order<number | bigint>>;
  decimal: Condition<Value | number | bigint, Order<string | number | bigint>>;
  time: Condition<Value | Date, Order<string | Date>>;
  collection: Condition<null, { has?: Value }>;
  unknown: Condition<Constant | null, Order<Constant> & TextTests & { has?: Constant | null }>;
}

type TypedWhere<Q extends Queryable> = {
  [P in keyof Q["fields"] | OpenPath<Q> | Q["words"]]?: P extends keyof Q["fields"]
    ? Conditions<Q["fields"][P][1]>[Q["fields"][P][0]]
    : P extends Q["words"]
      ? { match: string }
      : Conditions<unknown>["unknown"];
} & { $and?: readonly TypedWhere<Q>[]; $or?: readonly TypedWhere<Q>[]; $not?: TypedWhere<Q> };

/** The conditions that a row must all meet: `Where<App, "orders">`. */
export type Where<App, View> = "" extends Described<App, View>["open"]
  ? Record<string, unknown>
  : TypedWhere<Described<App, View>>;

/** An item of `sort`. */
export type Sort<App, View> = Directed<PathOf<Described<App, View>>> | "-rank()";

// Fields and includes

type Includable<App, View> = Exclude<Path<Described<App, View>>, "id" | "seq" | `row[${string}`>;
type SeveralNames = `${string},${string}`;
/** A name that is only known to be a `string` is left to the gateway. So are several names in one string. */
type Checked<Name, Allowed> = string extends Name ? Name : Name extends Allowed | SeveralNames ? Name : Allowed;
type FirstName<P> = P extends `${string}["${infer Name}"]${string}`
  ? Name
  : P extends `${infer Name}.${string}`
    ? Name
    : P;
type After<Name, P> = P extends `${Name & string}.${infer Rest}` ? Rest : never;

/** What `fields` leaves of a value. Without paths, that is all of it. */
export type Selected<T, Paths> = string extends Paths
  ? T
  : [Paths] extends [never]
    ? T
    : [Extract<Paths, SeveralNames>] extends [never]
      ? Picked<T, Paths>
      : T;
type Picked<T, Paths> = T extends readonly (infer Item)[]
  ? Picked<Item, Paths>[]
  : string extends keyof T
    ? T
    : T extends object
      ? { [K in keyof T as K & FirstName<Paths>]: Inner<T[K], K, Paths> }
      : T;
type Inner<T, Name, Paths> = Name extends Paths ? T : Selected<T, After<Name, Paths>>;

type References<App, View> = Described<App, View>["references"];

/** An item of `include`. */
export type Include<App, View> = {
  [K in keyof References<App, View> & string]: K | `row["${K}"]` | `${K}.${Includable<App, References<App, View>[K]>}`;
}[keyof References<App, View> & string];

/** What `include` adds to a row. */
export type Included<App, View, Items extends string> = [Items] extends [never]
  ? unknown
  : { included: { [K in FirstName<Items>]: Row<Inner<RowOf<App, At<References<App, View>, K>>, K, Items>> | null } };

export interface Selection<App, View, Fields, Includes> {
  /** Return only these fields. */
  fields?: readonly Checked<Fields, Path<Described<App, View>>>[] | undefined;
  /** Add the rows that these fields refer to: `client`, or only `client.name`. */
  include?: readonly Includes[] | undefined;
}

interface Search<App, View> {
  where?: Where<App, View> | undefined;
  /** `-` means descending. The compiler checks a list, but not a string. */
  sort?: readonly Sort<App, View>[] | string | undefined;
}

/** The options of a method, with the names of one view. */
export type Query<Options, App, View, Fields, Includes> = Omit<Options, "fields" | "sort"> &
  Selection<App, View, Fields, Includes> &
  Search<App, View>;

// Totals

type Period = "day" | "week" | "month" | "quarter" | "year";
type Summable<App, View> = PathOf<Described<App, View>, "number" | "decimal">;

/** An item of `group`. A period also takes a text, which can be a date. */
export type GroupKey<App, View> =
  PathOf<Described<App, View>> | `${Period}(${PathOf<Described<App, View>, "time" | "text">})`;

/** An item of `totals`. */
export type Total<App, View> =
  | `count(${PathOf<Described<App, View>, Kind> | ""})`
  | `${"min" | "max"}(${PathOf<Described<App, View>>})`
  | `sum(${Summable<App, View>})`
  | `avg(${Summable<App, View>},${bigint})`;

type ColumnValue<Q extends Queryable, Label> = Label extends `count(${string})`
  ? number
  : Label extends `sum(${string})`
    ? string
    : Label extends `${Period | "avg"}(${string})`
      ? string | null
      : ValueAt<Q, Label extends `${"min" | "max"}(${infer P})` ? P : Label> | null;

export type Columns<App, View, Labels extends string> = { [L in Labels]: ColumnValue<Described<App, View>, L> };

/** `NoInfer` for TypeScript before 5.4. */
type Given<T> = [T][T extends unknown ? 0 : never];

export interface TotalsOptions<App, View, Keys extends string, Labels extends string> extends Omit<
  RowsOptions,
  "fields" | "sort" | "after"
> {
  where?: Where<App, View> | undefined;
  /** Fields, or periods such as `month(placed_at)`. Without any, there is one group. */
  group?: readonly Keys[] | undefined;
  /** Such as `sum(cents)` or `avg(cents,2)`. The default is `count()`. */
  totals?: readonly Labels[] | undefined;
  /** Items of `group` and `totals`. */
  sort?: readonly Given<Directed<Keys | Labels>>[] | undefined;
  /** The zone of the periods, such as `Europe/Oslo`. */
  timeZone?: string | undefined;
  /** The most groups. */
  limit?: number | undefined;
}
