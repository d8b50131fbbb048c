// Derives rates from the counters in successive API responses.

import { difference } from "./format.js";

const PROTOCOLS = ["kafka", "mqtt"];
const COUNTERS = ["records_in", "bytes_in", "bytes_out"];
const HISTORY_MS = 16 * 60_000;
// No rate is derived from responses that are further apart, such as around a hidden tab.
const GAP_MS = 20_000;

/** The growth of a counter per second; null if a value is unknown or the counter was reset. */
export function perSecond(before, after, elapsedMs) {
  const growth = difference(after, before);
  if (growth == null || growth < 0 || !(elapsedMs > 0)) return null;
  return (growth * 1000) / elapsedMs;
}

/** The topics of a query of `/api/topics`, each with `rate` in records per second. */
export function topicsWithRates({ data, earlier }) {
  const before = new Map(earlier?.topics.map((topic) => [topic.name, topic]));
  return data.topics.map((topic) => {
    const old = before.get(topic.name);
    const isComparable = old && !old.offline && !topic.offline;
    const rate = isComparable
      ? perSecond(old.high_watermarks, topic.high_watermarks, data.time_ms - earlier.time_ms)
      : null;
    return { ...topic, rate };
  });
}

/**
 * The throughput of the cluster over time, from responses of `/api/cluster`.
 *
 * Each broker's rate is derived from its own counters and clock, and the rates are added. A sum of
 * the counters would jump whenever a broker stops, restarts or responds again.
 */
export class Throughput {
  /**
   * `{time_ms, isPartial, kafka, mqtt}`, oldest first. A protocol has a rate for each counter, or
   * is null if no broker's rate is known. `isPartial` is set if the rate of some broker is unknown.
   */
  samples = [];
  /** The latest `{kafka, mqtt, fsyncs, fsync_seconds}` per second, by broker id. */
  brokers = new Map();
  #previous = null;

  add(cluster) {
    const previous = this.#previous;
    this.#previous = cluster;
    if (!previous || cluster.time_ms === previous.time_ms) return;
    if (cluster.time_ms < previous.time_ms) this.samples = [];
    this.brokers = new Map();
    if (Math.abs(cluster.time_ms - previous.time_ms) <= GAP_MS) {
      for (const { id, status } of cluster.brokers) {
        const rates = brokerRates(
          previous.brokers.find((broker) => broker.id === id)?.status,
          status,
        );
        if (rates) this.brokers.set(id, rates);
      }
    }
    const known = [...this.brokers.values()];
    const total = (protocol, counter) =>
      known.reduce((all, rates) => all + rates[protocol][counter], 0);
    this.samples = this.samples.filter((sample) => cluster.time_ms - sample.time_ms < HISTORY_MS);
    this.samples.push({
      time_ms: cluster.time_ms,
      isPartial: known.length < cluster.brokers.length,
      ...(known.length ? byProtocol(total) : { kafka: null, mqtt: null }),
    });
  }
}

/**
 * The samples of `/api/history`, followed by the `live` ones of a Throughput. Live samples are finer,
 * so a short chart prefers them back to their last gap.
 */
export function withHistory(history, live, spanMs) {
  const recent = live.slice(live.findLastIndex((sample) => !sample.kafka) + 1);
  const untilMs = spanMs < HISTORY_MS && recent.length ? recent[0].time_ms : Infinity;
  const older = history
    .filter((sample) => sample.time_ms < untilMs)
    .map((sample) => ({ ...sample, isPartial: sample.is_partial }));
  return [...older, ...live.filter((sample) => sample.time_ms > (older.at(-1)?.time_ms ?? 0))];
}

function byProtocol(value) {
  const counters = (protocol) =>
    Object.fromEntries(COUNTERS.map((name) => [name, value(protocol, name)]));
  return Object.fromEntries(PROTOCOLS.map((protocol) => [protocol, counters(protocol)]));
}

function brokerRates(before, after) {
  if (!before || !after) return null;
  const hasRestarted = after.started_ms !== before.started_ms;
  const elapsedMs = after.time_ms - before.time_ms;
  // After a restart the counters begin at 0.
  const of = (counter) => perSecond(hasRestarted ? 0 : counter(before), counter(after), elapsedMs);
  const traffic = byProtocol((protocol, name) => of((status) => status[protocol][name]));
  if (PROTOCOLS.some((protocol) => Object.values(traffic[protocol]).includes(null))) return null;
  return {
    ...traffic,
    fsyncs: of((status) => status.fsync_count),
    fsync_seconds: of((status) => status.fsync_seconds),
  };
}
