// The users that log in with a password.

import { post } from "../api.js";
import { may, sessionQuery } from "../cluster.js";
import { h } from "../dom.js";
import { spelled } from "../names.js";
import { link } from "../router.js";
import { action, actionColumn } from "../ui/dialog.js";
import { adminQuery, listPage } from "../ui/list.js";
import { chip } from "../ui/widgets.js";

export function usersPage() {
  const source = adminQuery("users");
  return listPage({
    title: "Users",
    text: "One password serves Kafka, MQTT and this console. Clients with a certificate or a token need no entry.",
    actions: may("alter") && action("create", "Create user", () => setPassword(null), "primary"),
    noun: "user",
    source,
    rows: source.data?.users,
    key: ({ name }) => name,
    columns: [
      { title: "User", isWide: true, cell: ({ name }) => h("b", spelled(name)) },
      {
        title: "Mechanisms",
        cell: ({ mechanisms }) =>
          h(
            "div.line",
            mechanisms.map((one) => chip(one)),
          ),
      },
      {
        title: "Rights",
        cell: ({ name }) => h("a", { href: link("/acls", { user: name }) }, "ACLs"),
      },
      ...actionColumn(may("alter"), ({ name }) => [
        ["edit", `Change the password of ${spelled(name)}`, () => setPassword(name)],
        ["delete", `Delete ${spelled(name)}`, () => deleteUser(name)],
      ]),
    ],
    empty: { icon: "user", title: "No users", text: "Users can log in on listeners with SASL." },
  });
}

function ownUserNote(name) {
  return name === sessionQuery().data.user && " This is your own user, so you will be logged out.";
}

function setPassword(existing) {
  const isNew = existing === null;
  const secret = { type: "password", autocomplete: "new-password", required: true, isHalf: true };
  return {
    title: isNew ? "Create a user" : `Change the password of ${spelled(existing)}`,
    label: isNew ? "Create" : "Change password",
    text: [
      isNew ? "The password cannot be shown again." : "New logins need the new password at once.",
      ownUserNote(existing),
      !isSecureContext && " This page does not use HTTPS, so the password is sent unencrypted.",
    ],
    values: { name: existing },
    fields: () => [
      isNew && { name: "name", label: "Name", isName: true, required: true },
      { name: "password", label: "Password", ...secret },
      { name: "repeated", label: "Repeat the password", ...secret },
      !isNew && {
        name: "grace",
        label: "Close open connections after",
        placeholder: "At once",
        hint: "A duration, such as `10m` or `1h`.",
      },
    ],
    submit: ({ name, password, repeated, grace }) => {
      if (password !== repeated) throw new Error("The passwords differ.");
      return post("admin/users/set", {
        name,
        password,
        grace: grace || null,
        is_new: isNew,
        must_exist: !isNew,
      });
    },
    done: ({ name }) =>
      `${isNew ? "Created" : "Changed the password of"} the user \`${spelled(name)}\`.`,
  };
}

function deleteUser(name) {
  return {
    title: `Delete the user ${spelled(name)}`,
    label: "Delete",
    isDangerous: true,
    confirm: name,
    text: ["Its connections are closed. Its ACLs and quotas remain.", ownUserNote(name)],
    submit: () => post("admin/users/delete", { name }),
    done: () => `Deleted the user \`${spelled(name)}\`.`,
  };
}
