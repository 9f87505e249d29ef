// Loads data for a component, and loads it again while the tab is visible.
//
// There is no stream of changes: a browser has only six connections to an origin, so a seventh tab would hang.

import { useEffect, useState } from "preact/hooks";
import { changes, refresh, token } from "./store";

export const REFRESH_MS = 3_000;
/** A slow request is repeated less often, so that a page uses at most about a tenth of a node's time. */
const PAUSE_FACTOR = 10;
const PAUSE_MAX_MS = 60_000;

export interface Resource<T> {
  /** The last result. It stays if a later request fails. */
  data?: T;
  error?: Error;
}

/** `key` must contain everything that `load` depends on. With `everyMs` 0, it loads once, and again after a change. */
export function useResource<T>(
  key: unknown[],
  load: () => Promise<T>,
  everyMs: number | ((data?: T) => number) = REFRESH_MS,
): Resource<T> {
  const id = JSON.stringify(key);
  const [state, setState] = useState<Resource<T> & { id: string }>({ id });
  useEffect(() => {
    let [timer, latest] = [0, 0];
    const run = async () => {
      clearTimeout(timer);
      const [own, started] = [++latest, performance.now()];
      const result: Resource<T> = await load().then(
        (data) => ({ data }),
        (error: Error) => ({ error }),
      );
      if (own !== latest) return;
      setState((earlier) => ({ id, data: earlier.id === id ? earlier.data : undefined, ...result }));
      const pause = Math.min((performance.now() - started) * PAUSE_FACTOR, PAUSE_MAX_MS);
      const wanted = typeof everyMs === "number" ? everyMs : everyMs(result.data);
      if (wanted > 0) timer = window.setTimeout(poll, Math.max(result.error ? REFRESH_MS : wanted, pause));
    };
    const poll = () => {
      if (everyMs !== 0 && refresh.value === "on" && !document.hidden) void run();
    };
    void run();
    const stops = [changes.subscribe(() => void run()), token.subscribe(() => void run()), refresh.subscribe(poll)];
    document.addEventListener("visibilitychange", poll);
    return () => {
      latest++;
      clearTimeout(timer);
      stops.forEach((stop) => stop());
      document.removeEventListener("visibilitychange", poll);
    };
  }, [id]);
  return state.id === id ? state : {};
}
