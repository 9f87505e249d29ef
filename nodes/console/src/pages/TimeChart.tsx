// The messages, work items and timers of an instance on a time axis. The list of steps below it has the details.
//
// Limits: the last `BARS_MAX` work items and timers, and the last `MARKS_MAX` messages.

import type { Instance, Step } from "../api/types";
import { clock } from "../clock";
import { Icon } from "../components/Icon";
import { count, formatDuration, formatTime } from "../format";
import { progressOf, type Progress } from "../progress";
import { isMessage } from "../sagaDiagram";
import { spansOf, type Span } from "../spans";
import { timeZone, useStore } from "../store";
import { timeAxis, type TimeAxis } from "../timeAxis";

const BARS_MAX = 30;
const MARKS_MAX = 100;

interface Bar {
  span: Span;
  progress: Progress;
  /** Missing if nobody has recorded when it ended. */
  to?: number;
}

const percent = (fraction: number) => `${(100 * fraction).toFixed(2)}%`;

function Scale({ axis: { segments, ticks } }: { axis: TimeAxis }) {
  const gaps = segments.filter(({ isGap }) => isGap);
  return (
    <div class="scale measured" aria-hidden="true">
      {ticks.map(({ left, label }) => (
        <span key={left} class="tick" style={{ left: percent(left) }}>
          {label}
        </span>
      ))}
      {gaps.map(({ from, to, left, width }) => (
        <span key={from} class="gap" style={{ left: percent(left), width: percent(width) }}>
          {formatDuration(to - from)}
        </span>
      ))}
    </div>
  );
}

function durationText({ span, progress, to }: Bar): string {
  if (progress.word === "waiting" && span.due !== undefined) return `due in ${formatDuration(span.due - clock.now())}`;
  return to === undefined ? "" : formatDuration(to - span.from);
}

function BarRow({ bar, axis }: { bar: Bar; axis: TimeAxis }) {
  const { span, progress, to = span.from } = bar;
  const left = axis.position(span.from);
  const width = axis.position(to) - left;
  return (
    <li class={progress.tone}>
      <span class="name" title={span.undoes ? `${span.name} compensates ${span.undoes}` : span.name}>
        <Icon name={progress.icon} /> {span.name}
      </span>
      <span class="track measured">
        <span
          class={`bar ${span.kind} ${progress.isOpen ? "open" : ""}`}
          style={{ left: percent(left), width: percent(width) }}
        />
        {span.attempts.map((at, nth) => (
          <span key={nth} class="mark attempt" title="a failed attempt" style={{ left: percent(axis.position(at)) }} />
        ))}
      </span>
      <span class="result">
        {progress.word} <span class="duration quiet measured">{durationText(bar)}</span>
      </span>
    </li>
  );
}

export function TimeChart({ instance, steps }: { instance: Instance; steps: Step[] }) {
  const isUtc = useStore(timeZone) === "utc";
  // The clock of the browser can be behind that of the node.
  const now = Math.max(clock.now(), steps.at(-1)?.at ?? 0);

  const spans = spansOf(steps);
  const bars = spans.slice(-BARS_MAX).map((span): Bar => {
    const progress = progressOf(span, instance);
    return { span, progress, to: span.to ?? (progress.isOpen ? now : undefined) };
  });
  const hidden = spans.length - bars.length;
  const since = hidden > 0 ? (bars[0]?.span.from ?? 0) : 0;
  const marks = steps
    .filter((step) => step.at >= since && (isMessage(step) || step.kind === "operator"))
    .slice(-MARKS_MAX);

  const moments = [
    ...bars.flatMap(({ span, to }) => [span.from, to ?? span.from, ...span.attempts]),
    ...marks.map(({ at }) => at),
    ...(instance.ended_at === null ? [now] : []),
  ];
  if (moments.length === 0) return null;

  const axis = timeAxis(moments);
  return (
    <figure class="time-chart" aria-label="Time axis">
      <Scale axis={axis} />
      <ol>
        <li class="busy">
          <span class="name">
            <Icon name="message" /> messages
          </span>
          <span class="track measured">
            {marks.map(({ at, name, kind }, nth) => (
              <span
                key={nth}
                class={`mark ${kind === "operator" ? "warning" : ""}`}
                title={`${name}, ${formatTime(at, isUtc)}`}
                style={{ left: percent(axis.position(at)) }}
              />
            ))}
          </span>
          <span class="result quiet">{marks.length}</span>
        </li>
        {bars.map((bar, at) => (
          <BarRow key={at} bar={bar} axis={axis} />
        ))}
      </ol>
      {hidden > 0 && <figcaption class="quiet">Not shown: {count(hidden, "earlier bar")}.</figcaption>}
    </figure>
  );
}
