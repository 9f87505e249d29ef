// Buttons that change something. Each one opens a dialog that says what will happen, and shows the command line.
//
// The dialog belongs to the application and not to the button, because a refresh can remove the button.

import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { currentUser } from "../actAs";
import { ApiError, newKey, type Target } from "../api/http";
import { commandLine, tenantName, type CommandLine } from "../format";
import { useSession } from "../session";
import { changes, Store, useStore } from "../store";
import { ErrorNotice, Notice } from "./layout";
import { SignIn } from "./SignIn";
import { Message } from "./values";

export interface Field {
  name: string;
  label: string;
  kind: "text" | "json" | "switch" | "choice";
  choices?: string[];
  initial?: string;
  isRequired?: boolean;
}

export const REASON: Field = { name: "reason", label: "Reason (stored and logged)", kind: "text", isRequired: true };

/** The text of a field. A switch that is off has the empty text. */
export type Values = (name: string) => string;

export interface Action {
  label: string;
  /** Tells it apart from another button with the same verb. */
  option?: string;
  /** The verbs of roles that it needs. */
  rights: string[];
  target: Target;
  /** What will happen. */
  description: string;
  /** A dry run. Its result is shown before the operator confirms. */
  preview?: (value: Values) => Promise<string>;
  /** The fields that the dry run needs. Then it begins with a button, and not when the dialog opens. */
  previewNeeds?: Field[];
  fields?: Field[];
  isDestructive?: boolean;
  command: (value: Values) => CommandLine;
  /** Returns the result. `key` is an idempotency key: it is the same for each attempt with the same values. */
  run: (value: Values, key: string) => Promise<string>;
}

const opened = new Store<Action | undefined>(undefined);

interface ActionsProps {
  of: (Action | false | null | undefined)[];
  suggested?: boolean;
  /** The buttons appear only after a click on this text. */
  behind?: string;
}

export function Actions({ of, suggested, behind }: ActionsProps) {
  const { me, may } = useSession();
  const allowed = of.filter((action): action is Action => !!action && !me.read_only && action.rights.every(may));
  if (allowed.length === 0) return null;

  const buttons = (
    <div class="actions">
      {allowed.map((action, at) => (
        <button
          key={action.label}
          class={suggested && at === 0 ? "primary" : action.isDestructive ? "risky" : ""}
          data-verb={[action.command(() => "").verb, action.option ?? []].flat().join(" ")}
          onClick={() => opened.set(action)}
        >
          {action.label}
        </button>
      ))}
    </div>
  );
  if (!behind) return buttons;
  return (
    <details class="bulk">
      <summary>{behind}</summary>
      {buttons}
    </details>
  );
}

export function ActionDialog() {
  const action = useStore(opened);
  return action ? <Dialog action={action} /> : null;
}

function Input({ field, value, set }: { field: Field; value: string; set: (value: string) => void }) {
  const onInput = (event: { currentTarget: { value: string } }) => set(event.currentTarget.value);
  const required = field.isRequired;
  switch (field.kind) {
    case "switch":
      return (
        <input type="checkbox" checked={!!value} onChange={(event) => set(event.currentTarget.checked ? "on" : "")} />
      );
    case "json":
      return <textarea rows={6} spellcheck={false} value={value} required={required} onInput={onInput} />;
    case "choice":
      return (
        <select value={value} required={required} onChange={onInput}>
          {["", ...(field.choices ?? [])].map((choice) => (
            <option key={choice}>{choice}</option>
          ))}
        </select>
      );
    case "text":
      return (
        <input
          value={value}
          required={required}
          pattern={required ? ".*\\S.*" : undefined}
          title="Enter a text."
          onInput={onInput}
        />
      );
  }
}

function Dialog({ action }: { action: Action }) {
  const { label, description, fields = [], target, isDestructive } = action;
  const dialog = useRef<HTMLDialogElement>(null);
  const [key, setKey] = useState(newKey);
  const [values, setValues] = useState(Object.fromEntries(fields.map(({ name, initial }) => [name, initial ?? ""])));
  const [preview, setPreview] = useState<string | Error>();
  const [outcome, setOutcome] = useState<{ result?: string; error?: Error; isRunning?: boolean }>({});
  const isDone = outcome.result !== undefined;
  const needsPreview = !!action.previewNeeds && preview === undefined;
  const awaitsPreview = !!isDestructive && !!action.preview && !action.previewNeeds && preview === undefined;
  const isBusy = outcome.isRunning || awaitsPreview;
  useLayoutEffect(() => {
    dialog.current?.showModal();
    if (!action.previewNeeds) action.preview?.(() => "").then(setPreview, setPreview);
  }, [action]);
  useLayoutEffect(() => {
    if (isDone) dialog.current?.querySelector<HTMLElement>(".close")?.focus();
  }, [isDone]);
  const value = (name: string) => values[name] ?? "";
  const change = (field: Field, text: string) => {
    setValues((all) => ({ ...all, [field.name]: text }));
    // With other values it is another request. With another reason it is still a repetition.
    if (field !== REASON) setKey(newKey());
    if (action.previewNeeds?.includes(field)) setPreview(undefined);
  };
  // The page behind it has changed. Actions that have run may lead to another page themselves.
  const isIdle = !outcome.isRunning && !isDone;
  useLayoutEffect(() => {
    const close = () => isIdle && dialog.current?.close();
    addEventListener("hashchange", close);
    return () => removeEventListener("hashchange", close);
  }, [isIdle]);
  const submit = async (event: Event) => {
    event.preventDefault();
    if (isBusy || isDone) return;
    setOutcome({ isRunning: true });
    try {
      if (needsPreview) setPreview(await action.preview?.(value));
      setOutcome(needsPreview ? {} : { result: await action.run(value, key) });
    } catch (error) {
      setOutcome({ error: error as Error });
    }
    changes.set(changes.value + 1);
  };
  const command = action.command(value);
  const tenant = target.tenant === undefined ? undefined : tenantName(target.tenant);
  return (
    <dialog
      ref={dialog}
      aria-labelledby="action"
      onCancel={(event) => outcome.isRunning && event.preventDefault()}
      onClose={() => opened.set(undefined)}
    >
      <form onSubmit={(event) => void submit(event)}>
        <h2 id="action">
          {label} {tenant !== undefined && <span class="tag">tenant {tenant}</span>}{" "}
          {target.node && <span class="tag">node {target.node}</span>}
        </h2>
        <p>
          <Message text={description} />
        </p>
        {typeof preview === "string" && !isDone && (
          <Notice tone="neutral">
            <Message text={preview} />
          </Notice>
        )}
        {preview instanceof Error && <ErrorNotice error={preview} />}
        <fieldset disabled={isDone}>
          {fields.map((field) => (
            <label key={field.name} class={field.kind}>
              {field.label}
              <Input field={field} value={value(field.name)} set={(text) => change(field, text)} />
            </label>
          ))}
        </fieldset>
        <p class="quiet">The same on the command line:</p>
        <code class="command">
          {commandLine({
            ...command,
            options: {
              ...(action.rights.length > 0 && currentUser()),
              ...command.options,
              tenant,
              target: target.node,
            },
          })}
        </code>
        {outcome.error && <ErrorNotice error={outcome.error} />}
        <div role="status">
          {outcome.result !== undefined && (
            <Notice tone="neutral">
              <Message text={outcome.result} />
            </Notice>
          )}
        </div>
        <div class="actions">
          {!isDone && (
            <button class={isDestructive && !needsPreview ? "destructive" : "primary"} aria-disabled={isBusy}>
              {isBusy ? "Waiting for the response…" : needsPreview ? "Dry run" : label}
            </button>
          )}
          <button type="button" class="close" disabled={outcome.isRunning} onClick={() => dialog.current?.close()}>
            Close
          </button>
        </div>
      </form>
      {outcome.error instanceof ApiError && outcome.error.status === 401 && <SignIn />}
    </dialog>
  );
}
