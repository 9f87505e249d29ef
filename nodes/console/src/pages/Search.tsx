// Finds an id of any kind. Each place is asked with the caller's rights, and a place that fails is named.

import type { ComponentChildren } from "preact";
import { findKey } from "../api/deadLetters";
import { get, unless } from "../api/http";
import { findInstances } from "../api/pages";
import { EFFECTS, EVENTS, type Effect, type EventRecord, type ListedInstance, type Row } from "../api/types";
import { Heading, Loaded, Notice, type PageProps } from "../components/layout";
import { Table } from "../components/Table";
import { AggregateLink, Id, InstanceLink, Message, Payload, Tenant, InstanceStatus } from "../components/values";
import { rowFilter } from "../format";
import { useResource } from "../resource";
import { href } from "../route";
import { useSession, type Session } from "../session";
import { EventContent } from "./Aggregates";
import { partHref } from "./Application";
import { EffectStatus } from "./Effects";

/** Effects and rows can only be read for one tenant at a time. */
const TENANTS_MAX = 10;

interface Found {
  kind: string;
  tenant?: string | null;
  /** Identifies it among those of its kind and tenant. */
  name: string;
  link: ComponentChildren;
  detail?: ComponentChildren;
}

async function search({ tenant, may, me, names, graph }: Session, id: string) {
  const failures = new Set<string>();
  // A text that is no valid id of some kind gets 400.
  const ask = async <T,>(right: string | undefined, request: () => Promise<T>, read: (answer: T) => Found[]) => {
    if (right !== undefined && !may(right)) return [];
    const answer = await unless([400, 403, 404], request()).catch((error: Error) => void failures.add(error.message));
    return answer === undefined ? [] : read(answer);
  };
  const ofInstance = (instance: ListedInstance): Found => ({
    kind: "saga instance",
    tenant: instance.tenant_id,
    name: `${instance.saga} ${instance.correlation}`,
    link: <InstanceLink {...instance} />,
    detail: <InstanceStatus {...instance} />,
  });
  const ofAggregate = (type: string, { tenant_id }: EventRecord): Found => ({
    kind: "aggregate",
    tenant: tenant_id,
    name: type,
    link: <AggregateLink tenant={tenant_id ?? ""} type={type} id={id} />,
  });
  const first = await Promise.all([
    ...[{ id }, { related_id: id, open: true }, { related_id: id, status: "finished" }].map((query) =>
      ask(
        "saga.list",
        () => findInstances(tenant, query),
        ({ instances, isPartial }) => {
          if (isPartial && query.id) failures.add("not all instances with this id are shown; choose a tenant.");
          return instances.map(ofInstance);
        },
      ),
    ),
    ...names("aggregate").map((type) =>
      ask(
        "event.show",
        () =>
          get<{ events: EventRecord[]; next: number | null }>(EVENTS, {
            tenant,
            query: { aggregate: type, id, limit: tenant === undefined ? 100 : 1 },
          }),
        ({ events, next }) => {
          if (next !== null && tenant === undefined)
            failures.add(`further tenants can have this ${type}; choose a tenant.`);
          return events.map((record) => ofAggregate(type, record));
        },
      ),
    ),
    /^\d+$/.test(id)
      ? ask(
          "event.show",
          () => get<EventRecord>([...EVENTS, id], { tenant }),
          (record) => [
            {
              kind: "event",
              tenant: record.tenant_id,
              name: id,
              link: <a href={href("consequences", { tenant: record.tenant_id, seq: id })}>sequence {id}</a>,
              detail: <EventContent record={record} />,
            },
          ],
        )
      : [],
    id.startsWith("deadletter:")
      ? ask(
          "dlq.show",
          () => findKey(id, { tenant }),
          ({ place, key }) => [
            {
              kind: "blocked key",
              tenant: key.tenant_id,
              name: id,
              link: (
                <a href={href("key", { ...place, id })}>
                  <Id>{id}</Id>
                </a>
              ),
            },
          ],
        )
      : [],
  ]);
  const tenants =
    tenant === undefined ? [...new Set(["", ...first.flat().map((found) => found.tenant ?? "")])] : [tenant];
  if (tenants.length > TENANTS_MAX) failures.add(`rows and effects were searched in only ${TENANTS_MAX} tenants.`);
  if (!graph && may("event.show")) failures.add("the search for aggregates needs the right `openapi`.");
  const second = await Promise.all(
    tenants.slice(0, TENANTS_MAX).flatMap((tenant) => [
      ask(
        "effect.show",
        () => get<Effect>([...EFFECTS, id], { tenant }),
        (effect) => [
          {
            kind: "effect",
            tenant,
            name: id,
            link: <a href={href("effect", { tenant, id })}>{effect.effect}</a>,
            detail: <EffectStatus {...effect} />,
          },
        ],
      ),
      ...me.views.map((view) =>
        ask(
          undefined,
          () => get<Row>(["query", view, id], { tenant }),
          ({ row }) => [
            {
              kind: "row",
              tenant,
              name: view,
              link: <a href={href("view", { tenant, view, filter: rowFilter(id) })}>{view}</a>,
              detail: <Payload label="JSON" value={row} />,
            },
          ],
        ),
      ),
    ]),
  );
  const parts = (graph?.boxes ?? [])
    .filter(({ name }) => name === id)
    .map((box): Found => {
      const name = box.aggregate ? `${box.aggregate}.${id}` : id;
      return { kind: `${box.kind} in the manifests`, name, link: <a href={partHref(box, false)}>{name}</a> };
    });
  const found = new Map([...first.flat(), ...second.flat(), ...parts].map((item) => [identify(item), item]));
  return { found: [...found.values()], failures: [...failures] };
}

const identify = ({ kind, tenant, name }: Found) => `${kind} ${tenant} ${name}`;

export function SearchPage({ parameters: { q = "" } }: PageProps) {
  const session = useSession();
  // Spaces around a pasted id are usually a mistake, but an id can have them.
  const result = useResource(
    [q],
    async () => {
      const exact = await search(session, q);
      return exact.found.length === 0 && q.trim() !== q && q.trim() !== "" ? search(session, q.trim()) : exact;
    },
    0,
  );
  return (
    <>
      <Heading title={`Search for ${q}`} />
      <Loaded of={result}>
        {({ found, failures }) => (
          <>
            {failures.map((failure) => (
              <Notice key={failure} tone="warning">
                The search is incomplete: <Message text={failure} />
              </Notice>
            ))}
            <Table
              label="Results"
              items={found}
              identify={identify}
              empty="Nothing was found. The whole id must match."
              columns={[
                ["Found", ({ link }) => link],
                ["Kind", ({ kind }) => kind],
                ["Tenant", ({ tenant }) => <Tenant id={tenant} />],
                ["Details", ({ detail }) => detail ?? "–"],
              ]}
            />
            {session.tenant !== undefined && !session.me.tenants && (
              <p>
                <a href={href("search", { tenant: undefined, q })}>Search in all tenants</a>
              </p>
            )}
          </>
        )}
      </Loaded>
      <p class="quiet">
        You can search for the id of a saga instance, an aggregate, a row or an effect, for the sequence of an event,
        and for a blocked key. Correlation ids and trace ids are found in 10,000 open and 10,000 recently finished
        instances.
      </p>
    </>
  );
}
