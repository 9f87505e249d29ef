// The controls of `dev`, and a banner while its clock is moved or the developer acts as a user.

import { currentUser } from "../actAs";
import { actAsUser, moveClock } from "../actions/development";
import { clock } from "../clock";
import { formatDuration, formatTime } from "../format";
import type { Session } from "../session";
import { actAs, timeZone, useStore } from "../store";
import { Actions } from "./Action";

export function DevelopmentActions({ session: { me, may } }: { session: Session }) {
  const isActing = useStore(actAs) !== "";
  if (!me.development) return null;
  return (
    <Actions
      of={[(may("clock.advance") || isActing) && moveClock, me.can_act_as.length > 0 && actAsUser(me.can_act_as)]}
    />
  );
}

/** It needs no session, because the gateway refuses a role that was removed meanwhile. */
export function DevelopmentBanner({ session }: { session?: Session }) {
  const isActing = useStore(actAs) !== "";
  const isUtc = useStore(timeZone) === "utc";
  const aheadMs = session?.me.clock_ahead_ms ?? 0;
  if (!isActing && aheadMs === 0) return null;

  return (
    <div class="development" role="note">
      {aheadMs > 0 && (
        <span>
          The clock is <strong>{formatDuration(aheadMs)} ahead</strong>: {formatTime(clock.now(), isUtc).slice(0, -3)}
        </span>
      )}
      {isActing && (
        <span>
          You act as <strong>{session?.me.caller}</strong> ({currentUser().as}){" "}
          <button onClick={() => actAs.set("")}>Stop acting</button>
        </span>
      )}
    </div>
  );
}
