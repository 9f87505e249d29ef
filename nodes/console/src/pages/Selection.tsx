// A selection of blocked keys. The node processes it; this page only shows its progress and its result.

import { scope, selectGroup, selectionActions } from "../actions/deadLetters";
import { dlq, selectionNeedsMigration } from "../api/deadLetters";
import { get } from "../api/http";
import type { Selection } from "../api/types";
import { Actions } from "../components/Action";
import { Heading, Loaded, Notice, type PageProps } from "../components/layout";
import { Facts, Status, Subject, Time } from "../components/values";
import { count } from "../format";
import { useResource } from "../resource";
import { href } from "../route";
import { useSession } from "../session";
import { Causes } from "./DeadLetters";

const PROGRESS_EVERY_MS = 1_000;

function Result({
  selection: { state, keys, left, released, failed, given_back, discarded, in_flight = 0 },
}: {
  selection: Selection;
}) {
  if (state === "waiting") {
    return (
      <Notice tone="neutral">
        Selected: {count(left, "key")}. Nothing has changed yet. Keys that are blocked later are not added.
      </Notice>
    );
  }
  if (state !== "ended") {
    return (
      <Notice tone="busy">
        <label>
          {keys - left} of {count(keys, "key")} processed <progress value={keys - left} max={keys} />
        </label>
        <p>The node continues if you close this page.</p>
      </Notice>
    );
  }
  return (
    <Notice
      tone={failed > 0 ? "bad" : given_back > 0 || discarded > 0 || in_flight > 0 || keys === 0 ? "neutral" : "good"}
    >
      <p class="lead">
        No longer blocked: {released} of {count(keys, "key")}.
      </p>
      {in_flight > 0 && <p>Sent again, and without a result so far: {count(in_flight, "message")}.</p>}
      {failed > 0 && <p>Failed again, and still blocked: {count(failed, "key")}.</p>}
      {given_back > 0 && <p>Not processed, and still blocked: {count(given_back, "key")}.</p>}
    </Notice>
  );
}

function NextSteps({ of }: { of: string }) {
  return (
    <section aria-label="What to do next">
      <h2>What to do next</h2>
      <Notice tone="neutral">
        The keys are listed below, under the cause of their last failure.
        <ol>
          <li>Remove that cause. Usually you correct a manifest, and deploy it.</li>
          <li>
            Select the keys again, and replay them.
            {of === "runner" && " A saga instance keeps its old manifest, unless you choose to migrate it first."}
          </li>
        </ol>
      </Notice>
      <Causes />
    </section>
  );
}

export function SelectionPage({ parameters: { id = "", of = "runner", node, key, group, next } }: PageProps) {
  const place = { of, node, tenant: useSession().tenant };
  const shown = useResource([id, of, node], () => get<Selection>(dlq(of, "selections", id), place), PROGRESS_EVERY_MS);
  const migration = useResource([id, of, node], () => selectionNeedsMigration(place, id, group), 0);
  return (
    <>
      <Heading title={`Selection ${id}`} command={{ verb: "dlq selections", options: { of, target: node } }}>
        {shown.data && <Status is={shown.data.state} />}
      </Heading>
      <Loaded of={shown}>
        {(selection) => (
          <>
            <div role="status">
              <Result selection={selection} />
            </div>
            <div class="summary">
              <Facts
                of={{
                  Selected: <Time at={selection.selected_at} />,
                  From: scope(selection.tenant_id),
                  For: key && <Subject blocked={key} tenant={place.tenant} />,
                  Cause: group && <a href={href("group", { ...place, id: group })}>{group}</a>,
                  Reason: <bdi>{selection.reason}</bdi>,
                  Messages: `${selection.applied} applied, ${selection.superseded} no longer needed, ${selection.discarded} discarded`,
                  "Steps that count as done by hand": selection.by_hand > 0 && selection.by_hand,
                }}
              />
              <Loaded of={migration}>
                {(needsMigration) => (
                  <Actions
                    of={[
                      ...selectionActions(place, selection, needsMigration),
                      !!group && !!next && selectGroup(place, group, next),
                    ]}
                    suggested={selection.state === "waiting"}
                  />
                )}
              </Loaded>
            </div>
            {selection.state === "ended" && selection.failed > 0 && <NextSteps of={of} />}
          </>
        )}
      </Loaded>
    </>
  );
}
