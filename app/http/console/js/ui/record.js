// Shows a record: its value as JSON, text or hex, and what Kafka and MQTT clients receive.

import { hexDump, indentJson, isJson, toArray, toHex, toText } from "../bytes.js";
import { block, h } from "../dom.js";
import * as format from "../format.js";
import { spelled } from "../names.js";
import { choice } from "../router.js";
import { apiMessage, chip, copyButton, iconButton, properties, segments } from "./widgets.js";

const PREVIEW_LEN = 200;
// Browsers take seconds to lay out more than this. The download has all bytes.
const TEXT_LEN_MAX = 512 * 1024;
const HEX_LEN_MAX = 64 * 1024;
const HIGHLIGHTED_TOKENS_MAX = 20_000;
const FORMATS = [
  ["json", "JSON"],
  ["text", "Text"],
  ["hex", "Hex"],
];

// Formatting a large value is too slow to repeat on each redraw.
const formatted = new WeakMap();

/** The start of BYTES on one line: their decoded JSON, their text, or else hex. */
export function preview(bytes, lenMax = PREVIEW_LEN) {
  const label = schemaChip(bytes);
  const content = rawPreview(bytes?.decoded ? decodedText(bytes) : bytes, lenMax);
  return [label, label && " ", content];
}

/** A preview for a narrow column, in which a leading label would leave no room for the content. */
export const narrowPreview = (bytes) => preview(bytes).toReversed();

/** A preview, and below it the bytes of what is decoded, or the reason why it is not. */
export function explained(bytes, lenMax = PREVIEW_LEN) {
  return [
    h("code", preview(bytes, lenMax)),
    bytes?.decoded &&
      h("details", h("summary.muted", "Bytes"), h("code", rawPreview(bytes, TEXT_LEN_MAX))),
    undecodedRemark(bytes),
  ];
}

function decodedText({ decoded: { json, is_truncated } }) {
  return { len: json.length, text: json, is_truncated };
}

function schemaChip(bytes) {
  if (bytes?.undecoded) return chip("not decoded", "warn", bytes.undecoded);
  const { format: name, schema_id: id } = bytes?.decoded ?? {};
  return name && (id == null ? chip(name) : chip(`${name} #${id}`, "neutral", `Schema id ${id}`));
}

function undecodedRemark(bytes) {
  return bytes?.undecoded && h("p.remark", apiMessage(`Shown as bytes: ${bytes.undecoded}`));
}

function rawPreview(bytes, lenMax) {
  if (bytes == null) return h("span.absent", "null");
  if (bytes.len === 0) return h("span.absent", "empty");
  if (bytes.text != null) {
    return [
      bytes.text.slice(0, lenMax),
      (bytes.text.length > lenMax || bytes.is_truncated === true) && "…",
    ];
  }
  // Four characters of Base64 are three bytes.
  const array = toArray({ base64: bytes.base64.slice(0, 4 * Math.ceil(lenMax / 9)) });
  return h("span.binary", toHex(array), array.length < bytes.len && " …");
}

/** The label of the protocol that wrote a record. */
export function originChip({ origin }) {
  const name = origin === "mqtt" ? "MQTT" : "Kafka";
  return chip(name, origin, `Written with ${name}`);
}

/** The value of a record. `loadAction` is offered if the value is truncated. */
export function valueSection(record, loadAction) {
  const { value } = record;
  if (value == null) {
    return h(
      "section.part",
      h("header", h("h3", "Value")),
      h("pre.payload", h("span.absent", "null (a tombstone)")),
    );
  }
  const json = value.decoded ? decodedText(value) : value;
  if (!formatted.has(value)) formatted.set(value, { isJson: isJson(json) });
  const cache = formatted.get(value);
  const detected = cache.isJson || value.decoded ? "json" : value.text != null ? "text" : "hex";
  const current = choice("format", [detected, ...FORMATS.map(([name]) => name)]);
  const shown = current === "json" ? json : value;
  const fileName = `${record.partition}-${record.offset}.${shown === value ? "bin" : "json"}`;
  cache[current] ??= payload(shown, current, cache.isJson);
  return h(
    "section.part",
    h(
      "header",
      h("h3", "Value"),
      h("span.muted", format.bytes(value.len)),
      schemaChip(value),
      h(
        "div.actions",
        segments("format", current, FORMATS),
        !shown.is_truncated && [
          shown.text != null && copyButton(shown.text, "Copy the value"),
          iconButton("download", "Download the value", () => saveFile(toArray(shown), fileName)),
        ],
      ),
    ),
    cache[current],
    undecodedRemark(value),
    shown.is_truncated && h("p.remark", "Only the start of the value is shown. ", loadAction),
  );
}

/** What a Kafka consumer and an MQTT subscriber receive of a record. */
export function protocolSections(record) {
  return [
    h(
      "section.part.as-kafka",
      h("header", chip("Kafka", "kafka"), h("h3", "What a consumer receives")),
      record.kafka
        ? kafkaView(record)
        : h("p.muted", "The record was deleted, or you may not read its topic."),
    ),
    h(
      "section.part.as-mqtt",
      h("header", chip("MQTT", "mqtt"), h("h3", "What a subscriber receives")),
      record.mqtt ? mqttView(record.mqtt) : h("p.muted", format.sentence(record.mqtt_absent ?? "")),
    ),
  ];
}

function payload(value, name, isValidJson) {
  const pre = (content, remark) => [
    h(
      "pre.payload",
      { class: name, tabindex: 0, "aria-label": "Value" },
      value.len ? content : h("span.absent", "empty"),
    ),
    remark && h("p.remark", remark),
  ];
  const cutAt = (len) =>
    `The first ${format.bytes(len)} are shown. Download the value to see all of it.`;
  if (name === "hex") {
    const array = toArray(value);
    return pre(
      block(hexDump(array.subarray(0, HEX_LEN_MAX))),
      array.length > HEX_LEN_MAX && cutAt(HEX_LEN_MAX),
    );
  }
  const text = toText(value);
  if (text.length > TEXT_LEN_MAX)
    return pre(block(text.slice(0, TEXT_LEN_MAX)), cutAt(TEXT_LEN_MAX));
  if (name === "text")
    return pre(
      block(text),
      value.text == null && "The value is binary. Bytes that are not UTF-8 are shown as \ufffd.",
    );
  if (!isValidJson)
    return pre(
      block(text),
      !value.is_truncated && "The value is not valid JSON, and is shown as text.",
    );
  const parts = indentJson(text);
  if (!parts) return pre(block(text), "The value is nested too deeply to be indented.");
  if (parts.length > HIGHLIGHTED_TOKENS_MAX)
    return pre(block(parts.map(([, part]) => part).join("")));
  return pre(parts.map(([kind, part]) => h("span", { class: `json-${kind}` }, block(part))));
}

/** Saves a Blob or an array of bytes among the browser's downloads. */
export function saveFile(content, name) {
  // With this type, the browser never renders the bytes as a document of the console's origin.
  const url = URL.createObjectURL(new Blob([content], { type: "application/octet-stream" }));
  Object.assign(document.createElement("a"), { href: url, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(url), 60_000);
}

function code(content) {
  return content != null && h("code", content);
}

function whole(bytes) {
  return preview(bytes, TEXT_LEN_MAX);
}

function pairs(items) {
  if (items.length === 0) return h("span.absent", "none");
  return h(
    "ol.pairs",
    items.map(([key, value]) => h("li", h("code.muted", key), h("code", value))),
  );
}

function kafkaView({ partition, offset, timestamp_ms, kafka }) {
  return properties([
    ["Key", explained(kafka.key, TEXT_LEN_MAX)],
    ["Position", `partition ${partition}, offset ${format.count(offset)}`],
    [
      "Timestamp",
      h("span", { title: `${timestamp_ms} ms since 1970` }, format.timestamp(timestamp_ms)),
    ],
    [
      "Producer id",
      kafka.producer_id != null &&
        kafka.producer_id >= 0 && [
          kafka.producer_id,
          " ",
          kafka.is_transactional && chip("transactional"),
        ],
    ],
    ["Headers", pairs(kafka.headers.map(({ key, value }) => [whole(key), whole(value)]))],
    ["Not shown", kafka.omitted_headers > 0 && format.plural(kafka.omitted_headers, "header")],
  ]);
}

function mqttView(mqtt) {
  return properties([
    ["Topic", code(spelled(mqtt.topic))],
    ["Delivery", `QoS ${mqtt.qos}${mqtt.retain ? ", retained" : ""}`],
    ["Publisher", code(mqtt.client_id && spelled(mqtt.client_id))],
    ["Content type", code(mqtt.content_type)],
    [
      "Payload format",
      mqtt.payload_format != null && (Number(mqtt.payload_format) ? "UTF-8" : "bytes"),
    ],
    ["Response topic", code(mqtt.response_topic)],
    ["Correlation data", mqtt.correlation_data && code(whole(mqtt.correlation_data))],
    ["Expires", mqtt.expires_ms != null && format.timestamp(mqtt.expires_ms)],
    ["User properties", pairs(mqtt.user_properties.map(({ key, value }) => [key, value]))],
  ]);
}
