// The deployed versions of the application, with their open instances.

import { get, onEachNode } from "../api/http";
import { Heading, Loaded, type PageProps } from "../components/layout";
import { Table } from "../components/Table";
import { Id, Message, Sign, Time } from "../components/values";
import { formatNumber } from "../format";
import { useResource } from "../resource";
import { href } from "../route";

interface Version {
  version: number;
  active: boolean;
  author: string | null;
  at: string;
  changes: string[];
  accepted: string[];
  rollback_to: number | null;
}

/** By version, for one partition. */
interface OpenInstances {
  instances: Partial<Record<number, number>>;
}

function Changes({ version, changes, accepted, rollback_to }: Version) {
  return (
    <>
      {version === 0 && <div>The folder before the first deployment</div>}
      {rollback_to !== null && <div>Rollback to version {rollback_to}</div>}
      {changes.map((change) => (
        <div key={change}>
          <bdi>{change}</bdi>
        </div>
      ))}
      {accepted.map((error) => (
        <div key={error}>
          <Sign tone="bad" /> Accepted: <Message text={error} />
        </div>
      ))}
    </>
  );
}

export function VersionsPage({ parameters: { before } }: PageProps) {
  const page = useResource([before], () =>
    get<{ versions: Version[]; next: number | null }>(["admin", "versions"], { query: { before } }),
  );
  const partitions = useResource([], () =>
    onEachNode((node) => get<OpenInstances>(["admin", "runner", "versions"], { node })),
  ).data;

  const openInstances = ({ version }: Version) => {
    const count = partitions?.reduce((sum, { instances }) => sum + (instances[version] ?? 0), 0);
    return count ? <a href={href("sagas", { version: String(version) })}>{formatNumber(count)}</a> : (count ?? "–");
  };

  return (
    <>
      <Heading title="Versions" command={{ verb: "versions", options: { tenant: undefined } }} />
      <Loaded of={page}>
        {({ versions, next }) => (
          <>
            <Table
              label="Versions"
              items={versions}
              identify={({ version }) => version}
              empty="No version is deployed. The nodes run their folders."
              columns={[
                ["Version", ({ version, active }) => (active ? <strong>{version}, active</strong> : version)],
                ["Deployed", ({ at }) => <Time at={at} />],
                ["By", ({ author }) => (author ? <Id>{author}</Id> : "–")],
                ["Changes", (version) => <Changes {...version} />],
                ["Open instances", openInstances],
              ]}
            />
            {next !== null && <a href={href("versions", { before: String(next) })}>Earlier versions</a>}
          </>
        )}
      </Loaded>
    </>
  );
}
