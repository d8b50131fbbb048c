// The sites on the page of the links: the Highwaters that push to this cluster.

import { h } from "../dom.js";
import { count, duration, plural } from "../format.js";
import { sorted, table } from "../ui/table.js";
import { card, figure, matchesSearch, pending, status } from "../ui/widgets.js";

const STATES = {
  silent: ["Silent", "bad"],
  blocked: ["Blocked", "warn"],
  running: ["Running", "ok"],
};
const ROWS_MAX = 500;

const key = ({ site, cluster_id, link }) => `${site} ${cluster_id} ${link}`;
const seconds = (ms) => duration(ms == null ? null : Math.floor(ms / 1000));

function commands({ takes_commands, commands: waiting, is_commands_exact }) {
  if (!takes_commands) return "none taken";
  if (is_commands_exact) return figure(count(waiting));
  return figure(waiting ? `≥ ${count(waiting)}` : count(null));
}

const COLUMNS = [
  {
    title: "Site",
    hint: "The user of the site's link",
    cell: ({ site }) => h("b.clipped", site),
  },
  { title: "State", cell: ({ state }) => status(...STATES[state]) },
  {
    title: "Last contact",
    isNumber: true,
    cell: ({ contact_age_ms }) => `${seconds(contact_age_ms)} ago`,
  },
  {
    title: "Lag",
    isNumber: true,
    hint: "The offsets that the site has not pushed yet; unknown while it is silent",
    cell: ({ lag_records }) => figure(count(lag_records)),
  },
  { title: "Behind", isNumber: true, cell: ({ lag_ms }) => figure(seconds(lag_ms)) },
  {
    title: "Commands",
    isNumber: true,
    hint: "The messages that wait here for the site",
    cell: commands,
  },
  { title: "Version", cell: ({ version }) => version },
  {
    title: "Cluster",
    isWide: true,
    cell: ({ cluster_id, link, address }) => [h("code", cluster_id), `, link ${link}, ${address}`],
  },
];

/** The card for the query `source`; nothing if the cluster has no sites. Those with problems come first. */
export function sitesCard(source) {
  const all = source.data?.sites;
  if (!all) return card("Sites", null, pending(source));
  if (all.length === 0) return null;
  const found = all.filter((site) => matchesSearch(key(site)));
  const rows = sorted(found, ({ state }) => Object.keys(STATES).indexOf(state)).slice(0, ROWS_MAX);
  const summary = rows.length < all.length ? `${count(rows.length)} of ` : "";
  return card(
    "Sites",
    h("span.summary", summary + plural(all.length, "site")),
    table(COLUMNS, rows, key),
  );
}
