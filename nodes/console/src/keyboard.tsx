// Keyboard shortcuts. They only move the focus; everything also works with Tab and Enter.

import { useEffect, useRef } from "preact/hooks";
import { Facts } from "./components/values";

function moveToRow(step: number) {
  const rows = [...document.querySelectorAll("[data-row]")].filter((row) => row.querySelector("a, summary"));
  const current = rows.findIndex((row) => row.contains(document.activeElement));
  rows[current < 0 ? 0 : current + step]?.querySelector<HTMLElement>("a, summary")?.focus();
}

export function Shortcuts() {
  const help = useRef<HTMLDialogElement>(null);
  useEffect(() => {
    const search = () => document.querySelector<HTMLInputElement>("#search")?.focus();
    const plainKeys: Partial<Record<string, () => void>> = {
      "/": search,
      j: () => moveToRow(1),
      k: () => moveToRow(-1),
      "?": () => help.current?.showModal(),
    };
    const onKey = (event: KeyboardEvent) => {
      if (document.querySelector("dialog[open]") || event.altKey) return;
      const isTyping = event.target instanceof Element && event.target.matches("input, textarea, select");
      const hasModifier = event.ctrlKey || event.metaKey;
      const handle = hasModifier ? event.key === "k" && search : !isTyping && plainKeys[event.key];
      if (!handle) return;
      event.preventDefault();
      handle();
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, []);
  return (
    <>
      <button onClick={() => help.current?.showModal()}>Shortcuts</button>
      <dialog ref={help} aria-labelledby="keys">
        <h2 id="keys">Shortcuts</h2>
        <Facts
          of={{
            "/ or Ctrl+K": "search",
            "j, k": "next row, previous row",
            Enter: "open the row",
            Escape: "close a dialog",
            "?": "this list",
          }}
        />
        <button onClick={() => help.current?.close()}>Close</button>
      </dialog>
    </>
  );
}
