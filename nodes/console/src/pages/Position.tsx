// Where an instance is on the diagram of its saga. Each box says in a word how far its step has come.

import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { messageName } from "../api/deadLetters";
import type { Instance, Step } from "../api/types";
import { Icon } from "../components/Icon";
import { px } from "../format";
import {
  COMPENSATED,
  COMPLETED,
  FAILED_MESSAGE,
  NOT_REACHED,
  progressOf,
  progressOfWork,
  RECEIVED,
  type Progress,
} from "../progress";
import { BOX, causes, isMessage, pathOf, sagaDiagram, type Part } from "../sagaDiagram";
import { useSession } from "../session";
import { spansOf, type Span } from "../spans";
import { useFirstDeadLetter } from "./Why";

/** The progress of each time that the instance has reached a part, oldest first. */
function visitsOf({ kind, name }: Part, instance: Instance, steps: Step[], spans: Span[]): Progress[] {
  if (kind === "end") return instance.status === "completed" ? [COMPLETED] : [];
  if (kind === "message") return steps.filter((step) => isMessage(step) && step.name === name).map(() => RECEIVED);

  const own = spans.filter((span) => span.name === name && (span.kind === "timer") === (kind === "timer"));
  if (own.length > 0 || kind === "timer") return own.map((span) => progressOf(span, instance));
  // The timeline can lack steps.
  return instance.works.filter((work) => work.name === name).map((work) => progressOfWork(work, instance));
}

function isCompensated({ kind, name }: Part, instance: Instance, spans: Span[]): boolean {
  const compensations = kind === "step" ? spans.filter(({ undoes }) => undoes === name) : [];
  return compensations.length > 0 && compensations.every((span) => progressOf(span, instance).tone === "good");
}

/** How many visits have this progress: ` ×2` if all have it, and otherwise ` 1 of 2`. */
function share({ word }: Progress, visits: Progress[]): string {
  if (visits.length < 2) return "";
  const same = visits.filter((visit) => visit.word === word).length;
  return same === 0 || same === visits.length ? ` ×${visits.length}` : ` ${same} of ${visits.length}`;
}

function Box({ part, progress, visits }: { part: Part; progress: Progress; visits: Progress[] }) {
  const { kind, name, caption, x, y } = part;
  const classes = [kind, progress.tone, progress.isOpen && "open", visits.length === 0 && "untouched"];
  // The last word of a message says most, and the box is narrow.
  const label = kind === "message" ? name.slice(name.indexOf(".") + 1) : name;
  return (
    <li
      class={classes.filter(Boolean).join(" ")}
      style={{ left: px(x), top: px(y), width: px(BOX.width), height: px(BOX.height) }}
      title={[kind, name, caption && `(${caption})`].filter(Boolean).join(" ")}
      aria-current={progress.isOpen ? "step" : undefined}
    >
      <strong>{label}</strong>{" "}
      <span>
        <Icon name={progress.icon} /> {progress.word}
        {share(progress, visits)}
      </span>
    </li>
  );
}

export function Position({ instance, steps }: { instance: Instance; steps: Step[] }) {
  const deadLetter = useFirstDeadLetter(instance.tenant_id, instance.quarantined?.key);
  const failed = deadLetter && messageName(deadLetter);
  const outline = useSession().graph?.sagas?.[instance.saga];
  const [widthMax, setWidthMax] = useState(innerWidth);
  const { parts, arrows, width, height } = sagaDiagram(outline, steps, widthMax, failed);
  const spans = spansOf(steps);

  const panel = useRef<HTMLDivElement>(null);
  const isEmpty = parts.length === 0;
  useLayoutEffect(() => {
    const measure = () => setWidthMax(panel.current?.clientWidth ?? innerWidth);
    measure();
    addEventListener("resize", measure);
    return () => removeEventListener("resize", measure);
  }, [isEmpty]);

  const box = (part: Part) => {
    const visits = visitsOf(part, instance, steps, spans);
    if (failed && causes(part, failed) && part.kind !== "step") {
      // A timer has been counted when it was set.
      visits.splice(part.kind === "timer" ? -1 : visits.length, 1, FAILED_MESSAGE);
    }
    const latest = visits.find(({ isOpen }) => isOpen) ?? visits.at(-1) ?? NOT_REACHED;
    const progress = isCompensated(part, instance, spans) ? COMPENSATED : latest;
    return <Box key={`${part.kind} ${part.name}`} part={part} progress={progress} visits={visits} />;
  };

  if (isEmpty) return null;
  return (
    <div ref={panel} class="position" role="region" aria-label="Diagram of the saga" tabIndex={0}>
      <div style={{ width: px(width), height: px(height) }}>
        <svg width={width} height={height} aria-hidden="true">
          <marker
            id="tip"
            markerUnits="userSpaceOnUse"
            markerWidth="6"
            markerHeight="6"
            refX="6"
            refY="3"
            orient="auto"
          >
            <path d="M0 0L6 3L0 6Z" />
          </marker>
          {arrows
            .toSorted((a, b) => Number(a.isTaken) - Number(b.isTaken))
            .map((arrow, at) => (
              <path
                key={at}
                class={`arrow ${arrow.kind} ${arrow.isTaken ? "taken" : ""}`}
                d={pathOf(arrow)}
                marker-end="url(#tip)"
              />
            ))}
        </svg>
        <ol>{parts.map(box)}</ol>
      </div>
    </div>
  );
}
