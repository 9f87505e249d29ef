// In `dev`: the user that the developer acts as. The store has it as the options of the command line.

import { actAs } from "./store";

export interface User {
  /** The roles, with commas between them. */
  as?: string;
  user?: string;
  /** As they were typed, so that large numbers keep their digits. */
  claims?: string;
}

export function currentUser(): User {
  return JSON.parse(actAs.value || "{}") as User;
}

export function headerOf({ as, user, claims = "{}" }: User): string | undefined {
  if (as === undefined) return undefined;

  const json = `{"roles":${JSON.stringify(as.split(","))},"user":${JSON.stringify(user ?? null)},"claims":${claims}}`;
  const escape = (unit: string) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return json.replace(/[\t\r\n]/g, " ").replace(/[^ -~]/g, escape);
}
