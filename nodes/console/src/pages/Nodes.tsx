// The processes of the installation, their partitions, and their settings.

import { nodeActions } from "../actions/nodes";
import { get } from "../api/http";
import { NODES, type NodeStatus } from "../api/types";
import { Actions } from "../components/Action";
import { Heading, Loaded, Notice } from "../components/layout";
import { Table } from "../components/Table";
import { Message, Status } from "../components/values";
import { formatBytes, formatDuration, formatNumber } from "../format";
import { useResource } from "../resource";
import { useSession } from "../session";

function Node({ status }: { status: NodeStatus }) {
  const { name, ready, reasons, warnings, catching_up, uptime_s, info, gauges } = status;
  const { me } = useSession();
  const sum = (metric: string, node: string) =>
    gauges.reduce((sum, { name, labels, value }) => sum + (name === metric && labels.node === node ? value : 0), 0);
  const state = (kind: string) =>
    sum("partition_halted", kind) > 0 ? "halted" : (["active", "draining", "drained"][sum("drain_state", kind)] ?? "");
  const partitions = Object.entries(info?.nodes ?? {});
  const journals = info?.partitions ?? [];
  const owned = journals.flatMap(({ partition, role }) => (role === "owner" ? [partition] : []));
  const settings = info?.settings.settings?.filter(({ renamed_to }) => !renamed_to) ?? [];
  return (
    <section class="node" aria-label={name}>
      <div class="heading">
        <h2>{name}</h2>
        <Status is={ready ? "ready" : "not ready"} />
        {info && (
          <span class="quiet">
            version {info.version}, running for {formatDuration((uptime_s ?? 0) * 1_000)}
          </span>
        )}
        <Actions of={nodeActions(status, me.development)} />
      </div>
      {[...reasons, ...warnings, ...catching_up].map((text, at) => (
        <Notice key={text} tone={at < reasons.length ? "bad" : "warning"}>
          <Message text={text} />
        </Notice>
      ))}
      {partitions.length > 0 && (
        <Table
          label={`Partitions of ${name}`}
          items={partitions}
          identify={([kind]) => kind}
          empty=""
          columns={[
            ["Kind", ([kind, { mode }]) => (mode && mode !== "combined" ? `${kind} (${mode})` : kind)],
            ["Partition", ([, { partition }]) => owned.join(", ") || (partition ?? "all tenants")],
            ["State", ([kind]) => <Status is={state(kind)} />],
            ["Lag in messages", ([kind]) => formatNumber(sum("consumer_lag_messages", kind))],
            ["Blocked keys", ([kind]) => formatNumber(sum("deadletter_keys", kind))],
            ["Stored", ([kind]) => formatBytes(sum("storage_map_used_bytes", kind))],
          ]}
        />
      )}
      {journals.length > 0 && (
        <Table
          label={`Journals of ${name}`}
          items={journals}
          identify={({ partition }) => String(partition)}
          empty=""
          columns={[
            ["Journal of partition", ({ partition }) => partition],
            ["Role", ({ role }) => role],
            ["Messages behind the owner", ({ lag }) => formatNumber(lag)],
            ["Takeovers", ({ takeovers }) => formatNumber(takeovers)],
            ["Tenants", ({ tenants }) => tenants ?? "as placed"],
          ]}
        />
      )}
      {settings.length > 0 && (
        <details>
          <summary>Settings that are not defaults</summary>
          <Table
            label={`Settings of ${name}`}
            items={settings.filter(({ origin }) => origin !== "default")}
            identify={({ name }) => name}
            empty="There are none."
            columns={[
              ["Setting", ({ name }) => name],
              ["Value", ({ value }) => <code>{JSON.stringify(value)}</code>],
              ["Origin", ({ origin }) => origin],
            ]}
          />
        </details>
      )}
    </section>
  );
}

export function NodesPage() {
  const nodes = useResource([], () => get<{ nodes: NodeStatus[] }>(NODES));
  return (
    <>
      <Heading title="Nodes" command={{ verb: "node ls", options: { tenant: undefined } }} />
      <Loaded of={nodes}>{({ nodes }) => nodes.map((status, at) => <Node key={at} status={status} />)}</Loaded>
    </>
  );
}
