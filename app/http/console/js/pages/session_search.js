// Filters MQTT sessions in the browser, because the API matches only case-sensitive client ids.

import { API_PAGE_LEN, queryPages } from "../paging.js";
import { choice, param } from "../router.js";
import { matchesSearch } from "../ui/widgets.js";

const INTERVAL_MS = 5000;
const SCAN_LEN = 5000;

/** @typedef {{client_id: string, user: string, is_connected: boolean, backlog: number}} Session */

/** @type {Record<string, {label: string, has: (session: Session) => boolean}>} */
export const STATES = {
  all: { label: "All sessions", has: () => true },
  connected: { label: "Connected", has: (session) => session.is_connected },
  offline: { label: "Offline", has: (session) => !session.is_connected },
  backlog: { label: "With a backlog", has: (session) => session.backlog > 0 },
};

/** @param {Session} session */
export const sessionKey = ({ client_id, user }) => `${client_id}\0${user}`;

/** The sessions that the URL selects, among the first `scan` of them. `further` is a larger `scan`. */
export function searchSessions() {
  const scanLen = Math.max(SCAN_LEN, Number(param("scan")) || 0);
  const pageCount = Math.ceil(scanLen / API_PAGE_LEN);
  const all = queryPages("mqtt/sessions", {}, pageCount, INTERVAL_MS);
  // Beyond those, the broker still finds the text in its exact case.
  const filter = !all.isWhole && !all.waiting && param("q");
  const exact = filter ? queryPages("mqtt/sessions", { filter }, pageCount, INTERVAL_MS) : null;
  const responses = [...all.responses, ...(exact?.responses ?? [])];
  /** @type {Session[]} */
  const read = responses.flatMap((response) => response.sessions);
  const distinct = [...new Map(read.map((session) => [sessionKey(session), session])).values()];
  const { has } = STATES[choice("state", Object.keys(STATES))];
  return {
    sessions: distinct.filter((session) => has(session) && matchesSearch(session.client_id)),
    readCount: distinct.length,
    waiting: all.waiting ?? exact?.waiting,
    isComplete: responses.every((response) => response.is_complete),
    further: all.isWhole ? null : 2 * scanLen,
  };
}
