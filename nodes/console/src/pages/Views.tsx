// The versions of views with their lag, and the rows or totals of one view.

import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import { versionActions } from "../actions/views";
import { get, getCsv, type Options } from "../api/http";
import { loadAll } from "../api/pages";
import { VIEWS, type Row, type ViewVersion } from "../api/types";
import { Actions } from "../components/Action";
import { ErrorNotice, Heading, Loaded, Notice, submitted, type PageProps } from "../components/layout";
import { List, Table, type Column } from "../components/Table";
import { Cell, Id, Message, Payload, Status } from "../components/values";
import { count, formatDuration, tenantName } from "../format";
import type { Description } from "../payloadTemplate";
import { useResource } from "../resource";
import { href, setParameters } from "../route";
import { useSession } from "../session";
import { timeZone, useStore } from "../store";
import { viewQuery } from "../viewQuery";
import { Totals } from "./Totals";

const COLUMNS_MAX = 12;

/** The parameter, label and example of each field of the form. */
const QUERY_FIELDS = [
  ["filter", "Filter", 'status == "paid" && cents > 1000'],
  ["words", "Words", "logo design"],
  ["within", "In the fields", "title, description"],
  ["sort", "Sort", "status,-cents"],
  ["include", "Include", "client.name"],
  ["group", "Group by", "month(paid_at)"],
  ["totals", "Totals", "count(),sum(cents)"],
] as const;

function lag({ bound, lag_messages, lag_ms, percent, remaining_ms }: ViewVersion): string {
  if (!bound) return "it receives no events";
  if (percent !== null) return `${percent} % built${remaining_ms ? `, ${formatDuration(remaining_ms)} left` : ""}`;
  if (lag_messages === null) return "unknown";
  return lag_messages === 0 ? "none" : `${count(lag_messages, "message")}, ${formatDuration(lag_ms ?? 0)}`;
}

function Versions({ view }: { view?: string }) {
  const { may } = useSession();
  const versions = useResource([], () => loadAll<ViewVersion>(VIEWS, "versions"));
  return (
    <Loaded of={versions}>
      {(all) => (
        <Table
          label="Versions"
          items={all.filter((version) => view === undefined || version.view === view)}
          identify={({ node, view, version }) => `${node} ${view} ${version}`}
          empty="There are no versions."
          columns={[
            view === undefined && ["View", ({ view }) => <a href={href("view", { view })}>{view}</a>],
            all.some(({ node }) => node) && ["Node", ({ node }) => node],
            ["Version", ({ version }) => version],
            [
              "State",
              ({ state, note }) => (
                <>
                  <Status is={state} /> {note && <Message text={note} />}
                </>
              ),
            ],
            ["Lag", lag],
            [
              "Dead letters",
              ({ blocked }) => (blocked > 0 ? <a href={href("dead-letters")}>{count(blocked, "key")}</a> : "none"),
            ],
            [
              "Indexes",
              ({ indexes }) =>
                Object.entries(indexes)
                  .map(([name, stage]) => (stage === "ready" ? name : `${name} (${stage})`))
                  .join(", ") || "–",
            ],
            ["Actions", (version) => <Actions of={versionActions(version, may("view.diff"))} />],
          ]}
        />
      )}
    </Loaded>
  );
}

export function ViewsPage() {
  const { me, may } = useSession();
  return (
    <>
      <Heading title="Views" command={may("view.list") ? { verb: "view ls" } : undefined} />
      {may("view.list") ? (
        <Versions />
      ) : (
        <Table
          label="Views"
          items={me.views}
          identify={(view) => view}
          empty="You may read no view."
          columns={[["View", (view) => <a href={href("view", { view })}>{view}</a>]]}
        />
      )}
    </>
  );
}

type Fields = [name: string, value: unknown][];

function ownFields({ row }: Row): Fields {
  return typeof row === "object" && row && !Array.isArray(row) ? Object.entries(row) : [];
}

function includedFields({ included = {} }: Row): Fields {
  return Object.entries(included).flatMap(([reference, row]): Fields =>
    row ? ownFields(row).map(([name, value]) => [`${reference}.${name}`, value]) : [],
  );
}

/** Rows have no schema, so the columns are the fields of the rows on this page. */
function fieldColumns(rows: Row[], fieldsOf: (row: Row) => Fields): Column<Row>[] {
  const names = [...new Map(rows.flatMap(fieldsOf)).keys()].sort().slice(0, COLUMNS_MAX);
  return names.map((name) => [name, (row) => <Cell value={new Map(fieldsOf(row)).get(name)} />]);
}

function rowColumns(rows: Row[]): Column<Row>[] {
  return [
    [
      "Row id",
      ({ id }) => (
        <a href={href("search", { q: id })}>
          <Id>{id}</Id>
        </a>
      ),
    ],
    ...fieldColumns(rows, includedFields),
    ...fieldColumns(rows, ownFields),
    ["Whole row", ({ row }) => <Payload label="JSON" value={row} />],
  ];
}

function save(file: Blob, name: string) {
  const link = Object.assign(document.createElement("a"), { href: URL.createObjectURL(file), download: name });
  link.click();
  URL.revokeObjectURL(link.href);
}

/** The file is saved only when it is complete. Leaving the page ends the export. */
function Download({ view, options }: { view: string; options: Options }) {
  const [running, setRunning] = useState<AbortController>();
  const [error, setError] = useState<Error>();
  useEffect(() => () => running?.abort(), [running]);
  const download = async () => {
    if (running) return running.abort();
    const request = new AbortController();
    setRunning(request);
    setError(undefined);
    try {
      save(await getCsv(["query", view], options, request.signal), `${view}.csv`);
    } catch (error) {
      if (!request.signal.aborted) setError(error as Error);
    }
    setRunning(undefined);
  };
  return (
    <>
      <button type="button" onClick={() => void download()}>
        {running ? "Cancel the download" : "Download as CSV"}
      </button>
      {error && <ErrorNotice error={error} />}
    </>
  );
}

/** `children` are further buttons. */
function QueryForm({ parameters, children }: PageProps & { children: ComponentChildren }) {
  const { may } = useSession();
  const description = useResource([], async () => (may("openapi") ? get<Description>(["openapi.json"]) : undefined), 0);
  const indexed = description.data?.paths[`/v1/query/${parameters.view}`]?.get?.["x-words"]?.[0];
  const values: typeof parameters = { within: indexed?.join(", "), ...parameters };
  const apply = (event: Event) => {
    const fields = submitted(event);
    setParameters(Object.fromEntries(QUERY_FIELDS.map(([name]) => [name, fields[name]?.trim() || undefined])));
  };
  return (
    <form class="filters query" key={JSON.stringify(parameters)} onSubmit={apply}>
      {QUERY_FIELDS.map(([name, label, example]) => (
        <label key={name}>
          {label}
          <input name={name} defaultValue={values[name]} placeholder={example} spellcheck={false} />
        </label>
      ))}
      <div class="actions">
        <button>Apply</button>
        {children}
      </div>
    </form>
  );
}

export function ViewPage({ parameters }: PageProps) {
  const { me, may, tenant } = useSession();
  const { view = "", group, totals } = parameters;
  const zone = useStore(timeZone) === "utc" ? "UTC" : Intl.DateTimeFormat().resolvedOptions().timeZone;
  const options = { tenant: tenant ?? "", query: viewQuery(parameters, zone) };
  const { time_zone, ...flags } = options.query;
  return (
    <>
      <Heading
        title={view}
        command={{ verb: "query", arguments: [view], options: { ...flags, "time-zone": time_zone } }}
      />
      {may("view.list") && <Versions view={view} />}
      <h2>Rows of {tenant ? `tenant ${tenantName(tenant)}` : "the default tenant"}</h2>
      {me.views.includes(view) ? (
        <>
          <QueryForm parameters={parameters}>
            <Download key={JSON.stringify(options)} view={view} options={options} />
          </QueryForm>
          {group || totals ? (
            <Totals view={view} options={options} />
          ) : (
            <List<Row>
              label="Rows"
              path={["query", view]}
              field="rows"
              options={options}
              identify={({ id }) => id}
              empty={
                tenant === undefined
                  ? "No row matches. To see the rows of another tenant, choose it above."
                  : "No row matches."
              }
              columns={rowColumns}
            />
          )}
        </>
      ) : (
        <Notice tone="neutral">There is no such view, or none of your roles may read its rows.</Notice>
      )}
    </>
  );
}
