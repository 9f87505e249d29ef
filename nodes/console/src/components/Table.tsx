// Tables, and lists in pages. A list has one page in memory, so its length does not matter.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import type { Options } from "../api/http";
import { loadPage, type Cursor, type OnNode } from "../api/pages";
import { useResource } from "../resource";
import { setParameters, useRoute } from "../route";
import { IncludesErased, Incomplete, Loaded } from "./layout";
import { Tenant } from "./values";

/** A title, and the content of a cell. `false` leaves the column out, and so does a condition that no row meets. */
export type Column<T> = [title: string, cell: (item: T) => ComponentChildren, isNeeded?: (item: T) => boolean] | false;

export const TENANT_COLUMN: Column<{ tenant_id?: string | null }> = [
  "Tenant",
  ({ tenant_id }) => <Tenant id={tenant_id} />,
  ({ tenant_id }) => tenant_id !== "",
];

interface TableProps<T> {
  label: string;
  columns: Column<T>[];
  /** Identifies a row, so that the focus stays on it when the list changes. */
  identify: (item: T) => string | number;
  empty: string;
}

export function Table<T>({ label, columns, identify, empty, items }: TableProps<T> & { items: T[] }) {
  if (items.length === 0) return <p class="empty">{empty}</p>;
  const shown = columns
    .filter((column) => column !== false)
    .filter(([, , isNeeded]) => !isNeeded || items.some(isNeeded));
  return (
    <div class="table" role="region" aria-label={label} tabIndex={0}>
      <table>
        <thead>
          <tr>
            {shown.map(([title]) => (
              <th key={title}>{title}</th>
            ))}
          </tr>
        </thead>
        <tbody>
          {items.map((item) => (
            <tr key={identify(item)} data-row>
              {shown.map(([title, cell]) => (
                <td key={title} data-title={title}>
                  <div>{cell(item)}</div>
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

interface ListProps<T> extends Omit<TableProps<OnNode<T>>, "columns"> {
  path: string[];
  field: string;
  options: Options;
  columns: Column<OnNode<T>>[] | ((items: T[]) => Column<OnNode<T>>[]);
  /** Sorts the rows of one page, which can come from several nodes. */
  compare?: (a: T, b: T) => number;
  /** The address says which page is shown. Only one list of a page can have that. */
  isInAddress?: boolean;
}

export function List<T>(props: ListProps<T>) {
  // Another filter begins on its first page.
  return <Pages key={JSON.stringify([props.path, props.options])} {...props} />;
}

/** An address that somebody has damaged shows the first page. */
function parseCursors(text = "[]"): Cursor[] {
  try {
    const parsed: unknown = JSON.parse(text);
    return Array.isArray(parsed) && parsed.every(Array.isArray) ? (parsed as Cursor[]) : [];
  } catch {
    return [];
  }
}

/** The cursors of the pages after the first one, up to the current one. */
function useCursors(isInAddress = false): [Cursor[], (cursors: Cursor[]) => void] {
  const inMemory = useState<Cursor[]>([]);
  const { pages } = useRoute().parameters;
  const toAddress = (cursors: Cursor[]) =>
    setParameters({ pages: cursors.length > 0 ? JSON.stringify(cursors) : undefined });
  return isInAddress ? [parseCursors(pages), toAddress] : inMemory;
}

function Pages<T>({ path, field, options, columns, compare, empty, isInAddress, ...table }: ListProps<T>) {
  const [cursors, setCursors] = useCursors(isInAddress);
  const page = useResource([cursors.at(-1)], () => loadPage<T>(path, field, options, cursors.at(-1)));
  const next = page.data?.next ?? [];
  // The buttons are not disabled, because a disabled button loses the focus.
  const button = (label: string, to: Cursor[], isPossible: boolean) => (
    <button aria-disabled={!isPossible} onClick={() => isPossible && setCursors(to)}>
      {label}
    </button>
  );
  return (
    <>
      {page.data?.isIncomplete && <Incomplete />}
      {page.data?.includesErased && <IncludesErased />}
      {(cursors.length > 0 || next.length > 0) && (
        <nav class="pages" aria-label={`Pages of ${table.label}`}>
          {button("First", [], cursors.length > 0)}
          {button("Previous", cursors.slice(0, -1), cursors.length > 0)}
          <span>Page {cursors.length + 1}</span>
          {button("Next", [...cursors, next], next.length > 0)}
        </nav>
      )}
      <Loaded of={page}>
        {({ items }) => (
          <Table
            {...table}
            items={compare ? items.toSorted(compare) : items}
            columns={typeof columns === "function" ? columns(items) : columns}
            empty={
              next.length > 0
                ? "Nothing was found so far. The next page continues the search."
                : cursors.length > 0
                  ? "There are no more."
                  : empty
            }
          />
        )}
      </Loaded>
    </>
  );
}
