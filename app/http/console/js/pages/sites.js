// The sites on the page of the links: the Highwaters that push to this cluster.

import { healthNotices } from "../cluster.js";
import { h } from "../dom.js";
import { count, duration, plural } from "../format.js";
import { spelled } from "../names.js";
import { figure, status } from "../ui/figure.js";
import { paged, sorted, table } from "../ui/table.js";
import { card, matchesSearch, noMatches, pending, searchField } from "../ui/widgets.js";

/**
 * @typedef {object} Site An entry of `GET admin/sites`.
 * @property {string} site
 * @property {string} cluster_id
 * @property {string} link
 * @property {string} address
 * @property {string} version
 * @property {"silent" | "blocked" | "running"} state
 * @property {number} contact_age_ms
 * @property {number | null} lag_records
 * @property {number | null} lag_ms
 * @property {boolean} takes_commands
 * @property {number | null} commands
 * @property {boolean} is_commands_exact
 */

/** @type {Record<Site["state"], [string, string]>} */
const STATES = {
  silent: ["Silent", "bad"],
  blocked: ["Blocked", "warn"],
  running: ["Running", "ok"],
};

/** @param {Site} site */
const key = ({ site, cluster_id, link }) => `${site} ${cluster_id} ${link}`;
/** @param {number | null} ms */
const seconds = (ms) => duration(ms == null ? null : Math.floor(ms / 1000));

/** @param {Site} site */
function commands({ takes_commands, commands: waiting, is_commands_exact }) {
  if (!takes_commands) return "none taken";
  return figure(waiting, count, !is_commands_exact && "Not all messages were counted");
}

/** @type {{ title: string, hint?: string, isNumber?: boolean, isWide?: boolean, cell: (site: Site) => unknown }[]} */
const COLUMNS = [
  {
    title: "Site",
    hint: "The user of the site's link",
    cell: ({ site }) => h("b.clipped", spelled(site)),
  },
  {
    title: "State",
    hint: "Silent: no report for a minute. Blocked: its link waits for an operator at the site",
    cell: ({ state }) => status(...STATES[state]),
  },
  {
    title: "Last contact",
    isNumber: true,
    cell: ({ contact_age_ms }) => `${seconds(contact_age_ms)} ago`,
  },
  {
    title: "Lag",
    isNumber: true,
    hint: "The offsets that the site has not pushed yet; unknown while it is silent",
    cell: ({ lag_records }) => figure(lag_records),
  },
  { title: "Behind", isNumber: true, cell: ({ lag_ms }) => figure(lag_ms, seconds) },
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

/**
 * The card for the query `source`; nothing if the cluster has no sites. Those with problems come first.
 * @param {{ data?: { sites: Site[] }, error: unknown }} source
 * @param {boolean} hasSearch Whether the card has the page's search field.
 */
export function sitesCard(source, hasSearch) {
  const all = source.data?.sites;
  if (!all) return card("Sites", null, pending(source));
  if (all.length === 0) return null;
  const found = all.filter((site) => matchesSearch(`${key(site)} ${site.address}`));
  /** @param {Site} site */
  const rank = ({ state }) => Object.keys(STATES).indexOf(state);
  const { items, footer } = paged(sorted(found, rank));
  const summary = found.length < all.length ? `${count(found.length)} of ` : "";
  return [
    healthNotices(["site_silent", "site_blocked"]),
    card(
      "Sites",
      h("span.summary", summary + plural(all.length, "site")),
      hasSearch && h("div.toolbar", searchField("Search sites")),
      items.length > 0 ? [table(COLUMNS, items, key), footer] : noMatches("sites"),
    ),
  ];
}
