// Boxes with arrows between them. Each box is a link. While one has the focus or the pointer, its arrows are marked.

import { useState } from "preact/hooks";
import { px, showControls } from "../format";

/** A wide diagram shrinks down to this, and then scrolls. */
const SCALE_MIN = 0.75;

export interface DiagramBox {
  x: number;
  y: number;
  width: number;
  height: number;
  /** Small, above the name. In a row, beside it. */
  caption: string;
  name: string;
  href?: string;
  isRow?: boolean;
  isFailed?: boolean;
}

export interface DiagramProps {
  label: string;
  width: number;
  height: number;
  boxes: DiagramBox[];
  edges: { from: number; to: number; path: string; isDashed?: boolean }[];
}

function cut(text: string, length: number): string {
  const shown = showControls(text);
  return shown.length > length ? `${shown.slice(0, length - 1)}…` : shown;
}

export function Diagram({ label, width, height, boxes, edges }: DiagramProps) {
  const [chosen, choose] = useState<number>();
  const targets = boxes.map((): string[] => []);
  edges.forEach(({ from, to }) => targets[from]?.push(`${boxes[to]?.caption} ${boxes[to]?.name}`));
  return (
    <div class="diagram" role="region" aria-label={label} tabIndex={0}>
      <svg viewBox={`0 0 ${width} ${height}`} style={{ minWidth: px(width * SCALE_MIN), maxWidth: px(width) }}>
        <marker
          id="arrow"
          markerUnits="userSpaceOnUse"
          markerWidth="9"
          markerHeight="8"
          refX="8"
          refY="4"
          orient="auto"
        >
          <path d="M0 0L8 4L0 8Z" />
        </marker>
        {edges.map(({ from, to, path, isDashed }, at) => (
          <path
            key={at}
            class={`edge ${isDashed ? "dashed" : ""} ${from === chosen || to === chosen ? "chosen" : ""}`}
            d={path}
            marker-end="url(#arrow)"
          />
        ))}
        {boxes.map(({ x, y, width, height, caption, name, href, isRow, isFailed }, at) => (
          <a
            key={at}
            href={href}
            onFocus={() => choose(at)}
            onBlur={() => choose(undefined)}
            onPointerEnter={() => choose(at)}
            onPointerLeave={() => choose(undefined)}
          >
            <title>
              {showControls(`${caption} ${name}${targets[at]?.length ? `; leads to ${targets[at].join(", ")}` : ""}`)}
            </title>
            <rect class={isRow ? "row" : isFailed ? "failed" : ""} x={x} y={y} width={width} height={height} />
            <text class="caption" x={x + 12} y={y + 15}>
              {cut(caption, Math.floor((width - 16) / 6.1))}
            </text>
            <text x={x + (isRow ? 66 : 12)} y={y + (isRow ? 15 : 32)}>
              {cut(`${isFailed ? "✕ " : ""}${name}`, Math.floor((width - 16) / 7.9))}
            </text>
          </a>
        ))}
      </svg>
    </div>
  );
}
