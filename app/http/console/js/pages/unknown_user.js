// The note about an ACL or a quota for a name that no user has.

import { get } from "../api.js";
import { spelled } from "../names.js";

/**
 * A list with the note, or an empty one if the user exists or the users cannot be listed.
 * @param {string | undefined} typed
 * @returns {Promise<string[]>}
 */
export async function unknownUserNotes(typed) {
  const name = typed?.replace(/^User:/, "");
  if (!name || ["*", "ANONYMOUS"].includes(name)) return [];
  /** @type {?{users: {name: string}[]}} */
  const listed = await get("admin/users").catch(() => null);
  if (!listed || listed.users.some((user) => user.name === name)) return [];
  return [
    `There is no user \`${spelled(name)}\`. This applies only if a certificate, a token or the login hook gives that name, or once you create the user.`,
  ];
}
