// The form for a token.

import { token } from "../store";
import { submitted } from "./layout";

export function SignIn() {
  return (
    <form class="sign-in" onSubmit={(event) => token.set((submitted(event).token ?? "").trim())}>
      <label>
        API key, JWT or admin token
        <input name="token" type="password" autocomplete="off" required pattern=" *[!-~]+ *" />
      </label>
      <button class="primary">Sign in</button>
      <p class="quiet">The token is kept in this tab, and is sent only to this gateway.</p>
    </form>
  );
}
