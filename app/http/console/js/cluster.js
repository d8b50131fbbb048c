// What all pages share: the login session, the state of the cluster and its throughput history.

import { Throughput } from "./rates.js";
import { query } from "./store.js";
import { HIDDEN, OUTDATED } from "./ui/figure.js";
import { apiMessage, notice } from "./ui/widgets.js";

/** @typedef {{code: string, severity: string, message: string, details: string[]}} Reason */

/** The health codes of a backlog that makes writers wait, now or soon. Their details are topics. */
export const HELD_BACKLOG = ["link_holds_writers", "link_backlog"];

/** How many names a health reason has at most. */
const DETAILS_MAX = 5;
const DEFAULT_ADDRESSES = { kafka: "127.0.0.1:9092", mqtt: "127.0.0.1:1883" };

/** The throughput since the console was opened. */
export let throughput = new Throughput();

/** The query of `/api/session`. */
export function sessionQuery() {
  return query("session", {}, { intervalMs: Infinity });
}

/** The query of `/api/cluster`. The sidebar shows it, so the history grows on every page. */
export function clusterQuery() {
  return query("cluster", {}, { onData: (cluster) => throughput.add(cluster) });
}

/** Whether the user has DESCRIBE on the cluster, without which `upgrade` is null. */
export function describesCluster() {
  return clusterQuery().data?.upgrade != null;
}

/** Why a count of topics, partitions, groups or subscriptions may be too low, if it may. */
export function hiddenCaveat() {
  return (!describesCluster() || clusterQuery().data.is_restricted) && HIDDEN;
}

/**
 * Whether the ACLs allow the user a change of the cluster.
 * @param {"alter" | "alter_configs" | "create_topics"} change
 */
export function may(change) {
  return clusterQuery().data?.rights[`can_${change}`] === true;
}

/**
 * Whether the ACLs allow a change of a privileged setting, such as the mapping rules and bridges.
 * @returns {boolean}
 */
export function mayChangePrivileged() {
  return may("alter") && may("alter_configs");
}

/** Why leaders and in-sync replicas may have changed unnoticed, if they may. */
export function metadataCaveat() {
  const { offline, health } = clusterQuery().data ?? {};
  const isCutOff = health?.reasons.some(({ code }) => code === "no_controller");
  return (offline === null || isCutOff) && OUTDATED;
}

/**
 * Repeats the health reasons with one of `codes`, for a page that would look fine without them.
 * @param {string[]} codes
 * @param {?string} subject Keeps only the reasons that name it, or whose full list of names may omit it.
 */
export function healthNotices(codes, subject = null) {
  /** @type {Reason[]} */
  const reasons = clusterQuery().data?.health.reasons ?? [];
  /** @param {string[]} details */
  const applies = (details) => !subject || details.includes(subject) || details.length >= DETAILS_MAX;
  return reasons
    .filter(({ code, details }) => codes.includes(code) && applies(details))
    .map(({ severity, message, details }) =>
      notice(
        severity === "warning" ? "warn" : "bad",
        apiMessage(message),
        details.length > 0 && ` Among the affected: ${details.join(", ")}.`,
        subject && !details.includes(subject) && ` That may include ${subject}.`,
      ),
    );
}

/** Discards the history, which another user may not be allowed to see. */
export function clearThroughput() {
  throughput = new Throughput();
}

/** The option with which a `highwater` command reaches this cluster, or "" if it needs none. */
export function addressOption(protocol) {
  const { broker, mqtt_port } = sessionQuery().data ?? {};
  const kafka = clusterQuery().data?.brokers.find(({ id }) => id === broker)?.listeners[0]?.address;
  const address = protocol === "mqtt" ? mqtt_port && kafka?.replace(/\d+$/, mqtt_port) : kafka;
  if (!address || address === DEFAULT_ADDRESSES[protocol]) return "";
  return ` ${protocol === "mqtt" ? "--mqtt" : "-b"} ${shellWord(address)}`;
}

/** `text` as one word of a shell command. */
export function shellWord(text) {
  return /^[\w./:-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}
