// The login form, shown in place of any page until the user has logged in.

import { logIn } from "../api.js";
import { h, redraw } from "../dom.js";
import { sentence } from "../format.js";
import { brand, themeSwitch } from "../ui/shell.js";
import { notice } from "../ui/widgets.js";

const state = { isBusy: false, error: null };

export function loginPage(session, ended) {
  return h(
    "main.centered",
    { key: "login" },
    brand(),
    h(
      "form.card.login",
      { onsubmit: submit },
      h(
        "div",
        h("h1", "Log in"),
        h("p.muted", "Use the same user and password as your Kafka or MQTT clients."),
      ),
      state.error
        ? notice("bad", sentence(state.error.message))
        : ended && notice("info", ended),
      h(
        "label.field",
        "User",
        h("input", {
          name: "user",
          required: true,
          autofocus: true,
          autocomplete: "username",
          autocapitalize: "none",
        }),
      ),
      h(
        "label.field",
        "Password",
        h("input", {
          name: "password",
          type: "password",
          required: true,
          autocomplete: "current-password",
        }),
      ),
      h(
        "button.button.primary",
        { type: "submit", "aria-disabled": state.isBusy },
        state.isBusy ? "Logging in…" : "Log in",
      ),
    ),
    h(
      "div.about",
      h("span.muted", `v${session.version} · broker ${session.broker}`),
      themeSwitch(),
    ),
  );
}

async function submit(event) {
  event.preventDefault();
  if (state.isBusy) return;
  const { user, password } = event.target.elements;
  Object.assign(state, { isBusy: true, error: null });
  redraw();
  try {
    await logIn(user.value, password.value);
  } catch (error) {
    state.error = error;
    password.select();
  }
  state.isBusy = false;
  redraw();
}
