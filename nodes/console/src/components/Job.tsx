// What an open job waits for, as the end of a sentence.

import type { JobStatus } from "../api/types";
import { Id } from "./values";

export function JobState({ job }: { job: JobStatus }) {
  switch (job.state) {
    case "waiting_for_slot":
      return <>waits for a slot</>;
    case "queued":
      return <>is queued for a worker</>;
    case "backoff":
      return <>waits for its next attempt</>;
    case "leased":
      return (
        <>
          {job.cancelled ? "is cancelled, and still runs" : "runs"} in the worker <Id>{job.worker}</Id>
        </>
      );
  }
}
