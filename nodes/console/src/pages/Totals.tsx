// The totals of a view: a table, and charts if they are grouped by a period.

import { get, type Options } from "../api/http";
import type { TotalsGroup, ViewTotals } from "../api/types";
import { BarChart } from "../components/BarChart";
import { IncludesErased, Incomplete, Loaded, Notice } from "../components/layout";
import { Table, type Column } from "../components/Table";
import { Cell } from "../components/values";
import { count } from "../format";
import { useResource } from "../resource";
import { barsOf } from "../viewQuery";

const GROUPS_MAX = 1_000;
const CHARTS_MAX = 12;

function Charts({ groups }: { groups: TotalsGroup[] }) {
  const charts = Object.keys(groups[0]?.totals ?? {}).flatMap((title) => {
    const bySeries = barsOf(groups, title);
    const all = [...bySeries.values()].flat();
    return [...bySeries].map(([series, bars]) => ({ title, series, bars, all }));
  });
  if (charts.length === 0) return null;
  if (charts.length > CHARTS_MAX)
    return <p class="quiet">There are too many charts to draw. Add a filter, or group by the period alone.</p>;
  return (
    <div class="charts">
      {charts.map((chart) => (
        <BarChart key={`${chart.title} ${chart.series}`} {...chart} />
      ))}
    </div>
  );
}

function columns(groups: TotalsGroup[], part: "key" | "totals"): Column<TotalsGroup>[] {
  return Object.keys(groups[0]?.[part] ?? {}).map((label) => [label, (group) => <Cell value={group[part][label]} />]);
}

export function Totals({ view, options }: { view: string; options: Options }) {
  const query = { ...options.query, limit: GROUPS_MAX, complete: false };
  const totals = useResource([view, options], () => get<ViewTotals>(["query", view], { ...options, query }));
  return (
    <Loaded of={totals}>
      {({ groups, group_count, incomplete, includes_erased }) => (
        <>
          {incomplete && <Incomplete />}
          {includes_erased && <IncludesErased />}
          {groups.length < group_count ? (
            <Notice tone="neutral">
              These are the first of {count(group_count, "group")}. The download has all of them.
            </Notice>
          ) : (
            <Charts groups={groups} />
          )}
          <Table
            label="Groups"
            items={groups}
            identify={({ key }) => JSON.stringify(key)}
            empty="No row matches."
            columns={[...columns(groups, "key"), ...columns(groups, "totals")]}
          />
        </>
      )}
    </Loaded>
  );
}
