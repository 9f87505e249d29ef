// The diagram of the application. The gateway draws it from its manifests.

import type { Box } from "../api/types";
import { Diagram } from "../components/Diagram";
import { Heading, Notice } from "../components/layout";
import { href } from "../route";
import { useSession } from "../session";

export function partHref({ kind, name, aggregate }: Box, maySend: boolean): string {
  switch (kind) {
    case "command":
      return maySend ? href("send", { command: `${aggregate}.${name}` }) : href("events", { type: aggregate });
    case "aggregate":
    case "aggregate_read":
    case "event":
      return href("events", { type: aggregate ?? name });
    case "view":
    case "view_read":
      return href("view", { view: name });
    case "saga":
      return href("sagas", { saga: name });
    case "effect":
      return href("effects", { effect: name });
    case "schedule":
      return href("schedules");
    case "webhook":
      return href("events");
  }
}

export function ApplicationPage() {
  const { graph, me, may } = useSession();
  const maySend = me.development && !me.read_only;
  return (
    <>
      <Heading title="Application" command={{ verb: "graph", options: { format: "svg", tenant: undefined } }} />
      {may("version.list") && (
        <p>
          <a href={href("versions")}>Deployed versions</a>
        </p>
      )}
      <p class="quiet">
        Dashed arrows are commands. The others are events, calls of effects, reads, and starts by schedules or parent
        sagas.
      </p>
      {graph ? (
        <Diagram
          label="Diagram of the application"
          {...graph}
          boxes={graph.boxes.map((box) => ({
            ...box,
            caption: box.kind.replace(/(.*)_read/, "read of $1"),
            isRow: !!box.aggregate,
            href: partHref(box, maySend),
          }))}
          edges={graph.edges.map((edge) => ({ ...edge, isDashed: graph.boxes[edge.to]?.kind === "command" }))}
        />
      ) : (
        <Notice tone="neutral">The diagram needs the right openapi.</Notice>
      )}
    </>
  );
}
