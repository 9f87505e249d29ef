// The list of saga instances, with their totals. Its filters, its order and its page are all in the address.

import { instanceBatches } from "../actions/batches";
import { hasStatus, loadTotals, type Total, type Totals } from "../api/sagas";
import { SAGAS, type ListedInstance } from "../api/types";
import { clock } from "../clock";
import { Actions } from "../components/Action";
import { CauseName, CAUSES } from "../components/Cause";
import { allOr, Choice, Heading, Notice, submitted, type PageProps } from "../components/layout";
import { List, type Column, TENANT_COLUMN } from "../components/Table";
import { Id, InstanceLink, InstanceStatus, Time } from "../components/values";
import { formatDuration, formatNumber, formatTime } from "../format";
import { useResource } from "../resource";
import { href, setParameters, type Parameters } from "../route";
import { useSession } from "../session";
import { timeZone, useStore } from "../store";

const OPEN = ["open", "running", "compensating", "paused", "stuck"];
const FINISHED = ["finished", "completed", "compensated", "killed"];
const TABS = { open: "Open", finished: "Finished", all: "All" };
const ORDERS: [string, string][] = [
  ["", "newest first"],
  ["oldest", "oldest first"],
  ["id", "by id"],
];
/** The parameter of a searchable field is its path after this. */
const FIELD = "field.";

type Route = PageProps["parameters"];

/** The filter of the address, as the API and as the command line have it. */
function filterOf(parameters: Route) {
  const { saga, status = "open", step, cause, version, prefix, since, until } = parameters;
  const byStatus = status === "open" ? { open: true } : status === "all" ? {} : { status };
  const common = { saga, ...byStatus, step, cause, version, prefix, since, until };

  const ofFields = Object.entries(parameters).filter(([name]) => name.startsWith(FIELD));
  const fields = ofFields.map(([name, value]) => [name.slice(FIELD.length), value]);
  return {
    filter: { ...common, fields: fields.length > 0 ? JSON.stringify(Object.fromEntries(fields)) : undefined },
    options: { ...common, field: fields.map((field) => field.join("=")) },
  };
}

const sum = (totals: Total[]) => totals.reduce((all, { instances }) => all + instances, 0);

/** Links that change one filter, each with its number of instances. */
function Counts(props: {
  label: string;
  links: { name: string; count: number; to: Parameters; isCurrent: boolean }[];
}) {
  const links = props.links.filter(({ count, isCurrent }) => count > 0 || isCurrent);
  if (links.length === 0) return null;
  return (
    <nav class="totals" aria-label={`Totals by ${props.label}`}>
      <span class="quiet">By {props.label}</span>
      {links.map(({ name, count, to, isCurrent }) => (
        <a key={name} href={href("sagas", to)} aria-current={isCurrent ? "true" : undefined}>
          <strong>{formatNumber(count)}</strong> {name}
        </a>
      ))}
    </nav>
  );
}

function TotalsOf({ of, parameters }: { of: Totals; parameters: Route }) {
  const { saga, status = "open", step } = parameters;
  if (!of.complete)
    return (
      <Notice tone="busy">
        A runner is building its index. Until then there are no totals, and lists are sorted by id.
      </Notice>
    );

  const totals = of.totals.filter((total) => saga === undefined || total.saga === saga);
  const ofStatus = (name: string) => ({
    name,
    count: sum(totals.filter((total) => hasStatus(total, name))),
    to: { saga, status: name },
    isCurrent: name === status,
  });

  const withStep = totals.filter((total) => total.step !== null && hasStatus(total, status));
  const nameOf = (total: Total) => (saga === undefined ? `${total.saga} ${total.step}` : String(total.step));
  const ofStep = ([name, first]: [string, Total]) => ({
    name,
    count: sum(withStep.filter((total) => nameOf(total) === name)),
    to: { saga: first.saga, status, step: first.step === step ? undefined : first.step },
    isCurrent: first.step === step,
  });

  return (
    <div class="all-totals">
      <Counts label="status" links={[...OPEN.slice(1), ...FINISHED.slice(1)].map(ofStatus)} />
      <Counts label="step" links={[...new Map(withStep.map((total) => [nameOf(total), total]))].map(ofStep)} />
    </div>
  );
}

/** The filters that are typed. Times are in the zone in which the console shows them. */
function SearchForm({ parameters, paths }: { parameters: Route; paths: string[] }) {
  const isUtc = useStore(timeZone) === "utc";
  const toInput = (time?: string) => time && formatTime(time, isUtc).replace(" ", "T");
  const fromInput = (text?: string) => (text ? new Date(isUtc ? `${text}Z` : text).toISOString() : undefined);

  const submit = (event: Event) => {
    const { since, until, ...texts } = submitted(event);
    const present = Object.entries(texts).map(([name, text]) => [name, text || undefined] as const);
    setParameters({ ...Object.fromEntries(present), since: fromInput(since), until: fromInput(until) });
  };
  const text = (label: string, name: string) => (
    <label key={name}>
      {label}
      <input name={name} type="search" size={12} defaultValue={parameters[name]} />
    </label>
  );
  const time = (label: string, name: string) => (
    <label>
      {label}
      <input
        name={name}
        type="datetime-local"
        step={1}
        max="9999-12-31T23:59"
        defaultValue={toInput(parameters[name])}
      />
    </label>
  );

  return (
    <form key={JSON.stringify([parameters, isUtc])} class="filters" aria-label="Find instances" onSubmit={submit}>
      {text("Id begins with", "prefix")}
      {paths.map((path) => text(path, FIELD + path))}
      {parameters["version"] !== undefined && text("Version", "version")}
      {time("Started from", "since")}
      {time("Started before", "until")}
      <button>Find</button>
    </form>
  );
}

function BatchActions({ parameters, totals }: { parameters: Route; totals: Totals }) {
  const { graph } = useSession();
  const { saga, status = "open" } = parameters;
  if (totals.has_more_tenants) return <p class="quiet">Choose a tenant to change all matching instances at once.</p>;
  if (totals.tenants.length === 0 || status === "all") return null;

  const selection = filterOf(parameters);
  const all = instanceBatches({ tenants: totals.tenants, ...selection });

  // What cannot be undone is offered only for a list that the operator has narrowed.
  const filters = Object.values(selection.filter).filter((value) => value !== undefined);
  const isNarrowed = filters.length > 1 || !(status in TABS);
  const behind = "Change all matching instances";
  if (FINISHED.includes(status))
    return <Actions behind={behind} of={isNarrowed ? [all.restart, all.restartFromStep] : []} />;

  const reactions = (saga !== undefined && graph?.sagas?.[saga]?.reactions) || [];
  const signals = reactions
    .filter(({ kind }) => kind === "signal")
    .map(({ trigger }) => trigger.replace(/^signal\./, ""));
  return (
    <Actions
      behind={behind}
      suggested={status === "stuck" || status === "paused"}
      of={[
        status === "stuck" && all.retry,
        status === "paused" || parameters["cause"] === "recovery" ? all.resume : all.pause,
        all.migrate,
        signals.length > 0 && all.signal(signals),
        isNarrowed && all.cancel,
        isNarrowed && all.kill,
      ]}
    />
  );
}

function columnsOf(tab: string, paths: string[], hasTenant: boolean, hasVersions: boolean): Column<ListedInstance>[] {
  const ofField = (path: string): Column<ListedInstance> => [path, ({ fields }) => <Id>{fields?.[path] ?? "–"}</Id>];
  return [
    [
      "Instance",
      (instance) => (
        <>
          <InstanceLink {...instance} />
          {instance.run && <span class="quiet"> run {instance.run}</span>}
        </>
      ),
    ],
    hasTenant && TENANT_COLUMN,
    // The column of the cause says that an instance is stuck.
    ["Status", (instance) => <InstanceStatus {...instance} stuck={instance.stuck && instance.cause !== "stuck"} />],
    tab !== "finished" && ["Step", ({ step }) => step ?? "–"],
    tab !== "finished" && ["Waits for", ({ cause }) => (cause ? <CauseName cause={cause} /> : "–")],
    ...paths.map(ofField),
    hasVersions && [
      "Version",
      ({ version }) =>
        version === undefined ? "–" : <a href={href("sagas", { version: String(version) })}>{version}</a>,
    ],
    ["Started", ({ started_at }) => <Time at={started_at} />],
    tab === "finished" && ["Finished", ({ ended_at }) => <Time at={ended_at} />],
    [
      tab === "open" ? "Age" : "Duration",
      ({ started_at, ended_at }) => (started_at ? formatDuration((ended_at ?? clock.now()) - started_at) : "–"),
    ],
  ];
}

export function SagasPage({ parameters }: PageProps) {
  const { tenant, names } = useSession();
  const { saga, status = "open", cause, prefix } = parameters;
  const tab = OPEN.includes(status) ? "open" : FINISHED.includes(status) ? "finished" : "all";
  const totals = useResource([tenant], () => loadTotals(tenant)).data;

  const declared = Object.entries(totals?.searchable ?? {}).filter(([name]) => saga === undefined || name === saga);
  const inAddress = Object.keys(parameters).filter((name) => name.startsWith(FIELD));
  const paths = [
    ...new Set([...declared.flatMap(([, paths = []]) => paths), ...inAddress.map((name) => name.slice(FIELD.length))]),
  ];

  const { filter, options } = filterOf(parameters);
  const sort = prefix === undefined ? (parameters.sort ?? "newest") : "id";
  const direction = sort === "oldest" ? 1 : -1;
  const statuses = { open: OPEN, finished: FINISHED, all: undefined }[tab];

  return (
    <>
      <Heading title="Sagas" command={{ verb: "saga ls", options: { ...options, sort } }} />
      {totals && <TotalsOf of={totals} parameters={parameters} />}
      <nav class="tabs" aria-label="Open or finished">
        {Object.entries(TABS).map(([name, label]) => (
          <a
            key={name}
            href={href("sagas", { ...parameters, status: name, step: undefined, cause: undefined, pages: undefined })}
            aria-current={name === tab ? "page" : undefined}
          >
            {label}
          </a>
        ))}
      </nav>
      <div class="filters">
        <Choice label="Saga" name="saga" value={saga} options={allOr(names("saga"))} />
        {statuses && (
          <Choice
            label="Status"
            name="status"
            value={status}
            options={statuses.map((name, at) => [name, at === 0 ? "all" : name])}
          />
        )}
        {tab === "open" && (
          <Choice
            label="Waits for"
            name="cause"
            value={cause}
            options={[
              ["", "anything"],
              ...Object.entries(CAUSES).map(([value, [name]]): [string, string] => [value, name]),
            ]}
          />
        )}
        {prefix === undefined && <Choice label="Order" name="sort" value={parameters.sort} options={ORDERS} />}
      </div>
      <SearchForm parameters={parameters} paths={paths} />
      {totals && <BatchActions parameters={parameters} totals={totals} />}
      <List<ListedInstance>
        label="Saga instances"
        path={SAGAS}
        field="instances"
        options={{ tenant, query: { ...filter, sort } }}
        isInAddress
        identify={({ tenant_id, saga, correlation }) => `${tenant_id} ${saga} ${correlation}`}
        compare={sort === "id" ? undefined : (a, b) => direction * ((a.started_at ?? 0) - (b.started_at ?? 0))}
        empty={
          tab === "open"
            ? "No open instance matches. Others may have finished."
            : `No ${tab === "all" ? "" : "finished "}instance matches.`
        }
        columns={(items) =>
          columnsOf(
            tab,
            paths,
            tenant === undefined,
            items.some(({ version }) => version !== undefined),
          )
        }
      />
    </>
  );
}
