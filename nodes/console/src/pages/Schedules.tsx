// The schedules, with their next and last occurrences.

import { scheduleActions } from "../actions/schedules";
import { SCHEDULES, type Schedule } from "../api/types";
import { clock } from "../clock";
import { scheduleState } from "../attention";
import { Actions } from "../components/Action";
import { Heading } from "../components/layout";
import { List, TENANT_COLUMN } from "../components/Table";
import { Message, Status, Time } from "../components/values";
import { formatNumber } from "../format";
import { href } from "../route";
import { useSession } from "../session";

function State({ schedule }: { schedule: Schedule }) {
  const { tenant_id, paused, running, backfill, error } = schedule;
  return (
    <>
      <Status is={scheduleState(schedule, clock.now())} />
      {paused && (
        <p>
          <bdi>{paused.reason}</bdi>
        </p>
      )}
      {running && (
        <p>
          {running.kind === "instance" ? (
            <a href={href("saga", { tenant: tenant_id, saga: running.saga, id: running.correlation })}>Last instance</a>
          ) : (
            "Its last occurrence is running."
          )}
        </p>
      )}
      {backfill && (
        <p>
          Backfill at <Time at={backfill.next_at} />
        </p>
      )}
      {error && (
        <p>
          Last error: <Message text={error} />
        </p>
      )}
    </>
  );
}

function occurrences({ counts }: Schedule): string {
  const present = Object.entries(counts).filter(([, number]) => number > 0);
  return present.map(([name, number]) => `${formatNumber(number)} ${name}`).join(", ") || "none yet";
}

export function SchedulesPage() {
  const { tenant } = useSession();
  return (
    <>
      <Heading title="Schedules" command={{ verb: "schedule ls" }} />
      <List<Schedule>
        label="Schedules"
        path={SCHEDULES}
        field="schedules"
        options={{ tenant }}
        identify={({ schedule, tenant_id }) => `${schedule} ${tenant_id}`}
        empty="There are no schedules."
        columns={[
          [
            "Schedule",
            ({ schedule, when }) => (
              <>
                <strong>{schedule}</strong>
                <p class="quiet">{when ?? "not in the manifests"}</p>
              </>
            ),
          ],
          tenant === undefined && TENANT_COLUMN,
          ["Status", (schedule) => <State schedule={schedule} />],
          ["Next", ({ next_at }) => <Time at={next_at} />],
          ["Last", ({ fired }) => <Time at={fired?.at} />],
          ["Occurrences", occurrences],
          ["Actions", (schedule) => <Actions of={scheduleActions(schedule)} />],
        ]}
      />
    </>
  );
}
