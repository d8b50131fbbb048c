// The modal form in which every administrative change is entered and confirmed.

import { sessionQuery } from "../cluster.js";
import { h, redraw, redrawNow } from "../dom.js";
import { spaceWarning } from "../names.js";
import { plainRefusal } from "../refusal.js";
import { reloadShown } from "../store.js";
import { icon } from "./icons.js";
import { VERBATIM, apiMessage, iconButton, notice, select } from "./widgets.js";

const RESULT_MS = 8000;

let current = null;
let result = null;

/** Whether the broker accepts administrative changes from this client. The ACLs still apply. */
export function mayAdminister() {
  return sessionQuery().data?.mode === "admin";
}

/** A button that opens the dialog `describe()`; nothing if the console may not administer. */
export function action(id, label, describe, className = null) {
  const onclick = () => openDialog(describe());
  return (
    mayAdminister() && h("button.button", { id, type: "button", class: className, onclick }, label)
  );
}

/** The last column of a table, if the ACLs allow. `actions(row)` returns a list of `[icon, label, describe]`. */
export function actionColumn(isAllowed, actions) {
  const button = ([name, label, describe]) => iconButton(name, label, () => openDialog(describe()));
  const column = {
    title: h("span.hidden", "Actions"),
    isControls: true,
    cell: (row) => h("div.row-actions", actions(row).map(button)),
  };
  return isAllowed && mayAdminister() ? [column] : [];
}

/**
 * Opens a dialog, which is described by:
 *
 * - `title`, `text`, and `label` for its button. `isDangerous` makes the button red.
 * - `values`, the initial texts, and `fields(values)`, a list of `{name, label, hint, options, isName, ...attributes}`.
 * - `confirm`, a name that the user must type, for a change that destroys data.
 * - `plan(values)` and `preview(plan)`. The user must see the plan for the current values first.
 * - `dryRun(values)`, which returns `{losses}`. Only if there are any, they are shown and need `confirm`.
 * - `submit(values, plan)`, which makes the change, and `done(values, response)`, which describes it.
 * - `warnings(response)`, a list of sentences that are shown with that description.
 */
export function openDialog(description) {
  current = { ...description, values: { ...description.values } };
  // A name with other characters may be impossible to type.
  if (current.confirm != null && !/^[!-~]+$/.test(current.confirm)) current.confirm = "delete";
  result = null;
  redrawNow();
  document.querySelector("dialog").showModal();
}

/** Closes the dialog, and discards what was typed. */
export function closeDialog() {
  document.querySelector("dialog")?.close();
  current = null;
  redrawNow();
}

/** The open dialog, and the outcome of the last one. */
export function overlays() {
  return [
    current && dialog(current),
    h(
      "div.toast",
      { "aria-live": "polite" },
      Date.now() < result?.until && notice(result.tone, apiMessage(result.text)),
    ),
  ];
}

/** The number in a field, or null if it is empty. */
export function optionalNumber(text) {
  return text ? Number(text) : null;
}

function dialog(form) {
  const needsPlan = form.plan && !form.planned;
  const hasLosses = form.losses?.length > 0;
  const needsName = form.confirm && !needsPlan && (!form.dryRun || hasLosses);
  const isConfirmed = !needsName || form.values.confirm === form.confirm;
  const onsubmit = (event) => {
    event.preventDefault();
    if (isConfirmed && !form.isBusy) send(form, needsPlan);
  };
  // Holding Enter must not confirm a plan that has just appeared.
  const onkeydown = (event) => event.repeat && event.key === "Enter" && event.preventDefault();
  const confirmation = {
    name: "confirm",
    label: ["Type ", h("code", form.confirm), " to confirm"],
  };
  return h(
    "dialog.card",
    { "aria-labelledby": "dialog-title", oncancel: closeDialog, onkeydown },
    h(
      "form",
      { onsubmit },
      h("h2", { id: "dialog-title" }, form.title),
      form.text && (form.isDangerous ? notice("warn", form.text) : h("p.muted", form.text)),
      form.fields?.(form.values).map((one) => one && field(form, one)),
      form.planned && h("div.preview", form.preview(form.planned)),
      hasLosses && notice("warn", form.losses.join(" ")),
      needsName && field(form, confirmation),
      form.error && notice("bad", apiMessage(form.error)),
      h(
        "footer",
        h(
          "button.button",
          { type: "button", onclick: closeDialog },
          form.isBusy ? "Close" : "Cancel",
        ),
        h(
          "button.button.primary",
          {
            type: "submit",
            class: (form.isDangerous || hasLosses) && !needsPlan && "danger",
            "aria-disabled": !isConfirmed || form.isBusy === true,
          },
          form.isBusy ? "Working…" : needsPlan ? ["Preview", icon("right")] : form.label,
        ),
      ),
    ),
  );
}

function field(form, { name, label, hint, options, isHalf, isName, ...more }) {
  const oninput = ({ target }) => {
    form.values = { ...form.values, [name]: target.value };
    if (name !== "confirm") form.planned = form.losses = null;
    redrawNow();
  };
  const attributes = {
    name,
    value: form.values[name] ?? "",
    oninput,
    ...VERBATIM,
    ...more,
  };
  const warning = isName && spaceWarning(attributes.value);
  return h(
    "label.field",
    { key: name, class: isHalf && "half" },
    h("span", label),
    options ? select(attributes, options) : h(more.rows ? "textarea" : "input", attributes),
    warning && h("span.hint.warning", { role: "status" }, apiMessage(warning)),
    hint && h("span.hint", apiMessage(hint)),
  );
}

async function send(form, needsPlan) {
  const { values } = form;
  const report = (tone, text) => (result = { tone, text, until: Date.now() + RESULT_MS });
  Object.assign(form, { isBusy: true, error: null });
  redrawNow();
  try {
    if (needsPlan) {
      const plan = await form.plan(values);
      if (form.values === values) form.planned = plan;
    } else if (await isReviewed(form)) {
      const response = await form.submit(values, form.planned);
      const warnings = form.warnings?.(response) ?? [];
      const text = [form.done(values, response), ...warnings].join(" ");
      report(warnings.length > 0 ? "warn" : "info", text);
      if (current === form) closeDialog();
      reloadShown();
    }
  } catch (error) {
    const isUnknown = error.status === 0 && !needsPlan;
    form.error =
      plainRefusal(error.message) + (isUnknown ? " The change may or may not have been made." : "");
    if (current !== form) report("bad", form.error);
  }
  form.isBusy = false;
  redraw();
}

/** Whether the change loses no data, or the user has seen what it loses. */
async function isReviewed(form) {
  if (!form.dryRun || form.losses?.length > 0) return true;
  const { values } = form;
  const { losses } = await form.dryRun(values);
  if (form.values === values) Object.assign(form, { losses, values: { ...values, confirm: "" } });
  return losses.length === 0;
}

addEventListener("popstate", () => current && closeDialog());
