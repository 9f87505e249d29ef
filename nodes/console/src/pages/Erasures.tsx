// The erased aggregates, and the places that still have their data.

import { Choice, Heading, type PageProps } from "../components/layout";
import { List, TENANT_COLUMN } from "../components/Table";
import { AggregateLink, Id, InstanceLink, Message, Sign, Time } from "../components/values";
import { useSession } from "../session";

interface Place {
  place: string;
  clean_at: string | null;
  remedy: string | null;
}

interface Erasure {
  tenant_id: string;
  aggregate: string;
  id: string;
  stream_seq: number;
  reason: string | null;
  requested_by: string | null;
  requested_at: string;
  places: Place[];
}

interface Holder {
  tenant_id: string;
  saga: string;
  correlation: string;
  erased_at: string | null;
}

const FILTERS: [string, string][] = [
  ["", "unfinished"],
  ["all", "all"],
];

function Places({ of }: { of: Place[] }) {
  return (
    <>
      {of.map(({ place, clean_at, remedy }) => (
        <div key={`${place} ${remedy}`}>
          <Sign tone={clean_at ? "good" : "bad"} /> <bdi>{place}</bdi>:{" "}
          {clean_at ? <Time at={clean_at} /> : <Message text={remedy ?? ""} />}
        </div>
      ))}
    </>
  );
}

function Holders({ tenant }: { tenant?: string }) {
  return (
    <>
      <h2>Sagas that still have erased data</h2>
      <List<Holder>
        label="Instances"
        path={["admin", "runner", "erasures"]}
        field="instances"
        options={{ tenant }}
        identify={(holder) => JSON.stringify(holder)}
        empty="No saga has data of an erased aggregate."
        columns={[
          ["Instance", (holder) => <InstanceLink {...holder} />],
          ["Saga", ({ saga }) => saga],
          tenant === undefined && TENANT_COLUMN,
          ["Erased", ({ erased_at }) => <Time at={erased_at} />],
        ]}
      />
    </>
  );
}

export function ErasuresPage({ parameters: { show } }: PageProps) {
  const { tenant, may } = useSession();
  const unfinished = show === "all" ? undefined : true;
  return (
    <>
      <Heading title="Erasures" command={{ verb: "erasure ls", options: { unfinished } }} />
      <div class="filters">
        <Choice label="Show" name="show" value={show} options={FILTERS} />
      </div>
      <List<Erasure>
        label="Erasures"
        path={["admin", "erasures"]}
        field="erasures"
        options={{ tenant, query: { unfinished } }}
        identify={({ stream_seq }) => stream_seq}
        empty={
          unfinished ? "The event stream, the views, the sinks and the mirrors have finished." : "Nothing was erased."
        }
        columns={[
          [
            "Aggregate",
            ({ tenant_id, aggregate, id }) => <AggregateLink tenant={tenant_id} type={aggregate} id={id} />,
          ],
          tenant === undefined && TENANT_COLUMN,
          ["Requested", ({ requested_at }) => <Time at={requested_at} />],
          ["By", ({ requested_by }) => (requested_by ? <Id>{requested_by}</Id> : "–")],
          ["Reason", ({ reason }) => <bdi>{reason ?? "–"}</bdi>],
          ["Places", ({ places }) => <Places of={places} />],
        ]}
      />
      {may("saga.list") && <Holders tenant={tenant} />}
    </>
  );
}
