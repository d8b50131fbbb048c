// The form that writes one record, as a Kafka producer or as an MQTT client.

import { JsonText, post } from "../api.js";
import { toInput } from "../bytes.js";
import { h, redraw } from "../dom.js";
import { sentence } from "../format.js";
import { spaceWarning, spelled } from "../names.js";
import { choice, link, navigate, param } from "../router.js";
import { query } from "../store.js";
import { openDialog } from "../ui/dialog.js";
import { icon } from "../ui/icons.js";
import { VERBATIM, apiMessage, iconButton, notice, segments, select } from "../ui/widgets.js";
import { clearRetained } from "./retained.js";

const ENCODINGS = [
  ["text", "Text"],
  ["hex", "Hex"],
  ["base64", "Base64"],
];
const SUBJECTS_INTERVAL_MS = 10_000;
const QOS_LEVELS = [
  [0, "0: at most once"],
  [1, "1: at least once"],
  [2, "2: exactly once"],
];

// What the user has typed. It is kept while the form is closed, but is not put in the URL, because
// a payload may be large or secret.
let draft = null;

/** The form for an MQTT message to `name`, whichever Kafka topic stores it, if any exists yet. */
export function mqttPublishForm(name, onPublished) {
  const topic = { name: null, can_publish: true };
  if (draft?.topic !== null) draft = newDraft(null);
  if (draft.suggested !== name) draft.mqttTopic = draft.suggested = name;
  return publishForm(topic, onPublished);
}

/** The form for `topic`. `onPublished` is called before the new record is shown. */
export function publishForm(topic, onPublished) {
  if (draft?.topic !== topic.name) draft = newDraft(topic.name);
  const registry = query(
    "../registry/subjects",
    {},
    { intervalMs: SUBJECTS_INTERVAL_MS, isBackground: true },
  );
  const subjects = registry.data ?? [];
  for (const part of registry.data ? ["key", "value"] : [])
    draft[`${part}Subject`] ??= subjects.find((name) => name === `${topic.name}-${part}`) ?? "";
  const hasMqtt = mayPublishMqtt(topic);
  const hasKafka = topic.name !== null;
  const isMqtt = !hasKafka || (hasMqtt && choice("publish", ["kafka", "mqtt"]) === "mqtt");
  if (isMqtt && draft.encoding === "null") draft.encoding = "text";
  const onsubmit = (event) => {
    event.preventDefault();
    if (!draft.isBusy) publish(draft, topic, isMqtt, onPublished);
  };
  return h(
    "form.publish",
    { onsubmit },
    hasMqtt &&
      hasKafka &&
      segments("publish", isMqtt ? "mqtt" : "kafka", [
        ["mqtt", "As an MQTT client"],
        ["kafka", "As a Kafka producer"],
      ]),
    isMqtt ? mqttFields() : [kafkaFields(topic), schemaFields("key", "Key", subjects)],
    schemaFields("value", isMqtt ? "Payload" : "Value", subjects),
    registry.error &&
      notice("warn", `Schemas cannot be listed. ${sentence(registry.error.message)}`),
    h(
      "div.field",
      h(
        "div.line",
        h("label", { for: "value" }, isMqtt ? "Payload" : "Value"),
        draft.valueSubject
          ? h("span.muted", "as JSON")
          : select(
              { ...bind(draft, "encoding"), class: "small", "aria-label": "Encoding" },
              isMqtt ? ENCODINGS : [...ENCODINGS, ["null", "Null (tombstone)"]],
            ),
      ),
      h("textarea", {
        ...bind(draft, "value"),
        id: "value",
        rows: 7,
        disabled: draft.encoding === "null" && !draft.valueSubject,
      }),
    ),
    pairFields(isMqtt ? "user property" : "header"),
    draft.error && notice("bad", draft.error),
    draft.written && notice("info", draft.written),
    draft.written && draft.warning && notice("warn", draft.warning),
    h(
      "div.line",
      h(
        "button.button.primary",
        { type: "submit", "aria-disabled": draft.isBusy },
        icon("send"),
        draft.isBusy ? "Publishing…" : "Publish",
      ),
      !registry.data && !registry.error
        ? h("span.muted", "Still looking for schemas…")
        : !isMqtt && h("span.muted", "Waits for all in-sync replicas"),
    ),
  );
}

/** Whether the user may publish MQTT messages, and `topic` stores some as far as the user knows. */
export function mayPublishMqtt(topic) {
  return topic.can_publish && topic.mqtt_filters?.length !== 0;
}

/** Discards what the user has typed. */
export function discardDraft() {
  draft = null;
}

function newDraft(topic) {
  return {
    topic,
    key: "",
    toPartition: "",
    value: "",
    encoding: "text",
    mqttTopic: "",
    qos: "1",
    retain: false,
    contentType: "",
    pairs: [],
    isBusy: false,
    error: null,
    written: null,
  };
}

function bind(object, name) {
  const oninput = ({ target }) => {
    object[name] = target.value;
    redraw();
  };
  return { name, value: object[name], oninput, ...VERBATIM };
}

function kafkaFields(topic) {
  return h(
    "div.fields",
    { key: "kafka" },
    h(
      "label.field.grow",
      "Key",
      h("input", {
        ...bind(draft, "key"),
        placeholder: topic.mqtt_filters?.length ? "The MQTT topic" : "null",
      }),
    ),
    h(
      "label.field",
      "Partition",
      select(bind(draft, "toPartition"), [
        ["", "Automatic"],
        ...topic.partitions.map(({ partition }) => [partition, partition]),
      ]),
    ),
  );
}

// `part` is "key" or "value". A chosen subject stays in the list if it is deleted meanwhile.
function schemaFields(part, label, subjects) {
  const subject = draft[`${part}Subject`];
  const names = [...new Set(subject ? [...subjects, subject] : subjects)];
  if (names.length === 0) return null;
  const options = [["", "None"], ...names.map((name) => [name, spelled(name)])];
  const message = { ...bind(draft, `${part}Message`), placeholder: "The first" };
  return h(
    "div.fields",
    h("label.field.grow", `${label} schema`, select(bind(draft, `${part}Subject`), options)),
    subject && h("label.field.grow", "Message, if Protobuf", h("input", message)),
  );
}

function mqttFields() {
  const warning = spaceWarning(draft.mqttTopic);
  return h(
    "div.fields",
    { key: "mqtt" },
    h(
      "label.field.whole",
      "MQTT topic",
      h("input", { ...bind(draft, "mqttTopic"), required: true, placeholder: "sensors/kitchen" }),
      warning && notice("warn", apiMessage(warning)),
    ),
    h(
      "label.field.grow",
      "Content type",
      h("input", { ...bind(draft, "contentType"), placeholder: "Optional" }),
    ),
    h("label.field", "QoS", select(bind(draft, "qos"), QOS_LEVELS)),
    h(
      "label.toggle",
      h("input", {
        type: "checkbox",
        role: "switch",
        name: "retain",
        checked: draft.retain,
        onchange: ({ target }) => (draft.retain = target.checked),
      }),
      "Retain",
    ),
  );
}

function pairFields(noun) {
  const change = (pairs) => {
    draft.pairs = pairs;
    redraw();
  };
  const added = { id: (draft.pairs.at(-1)?.id ?? 0) + 1, pairKey: "", pairValue: "" };
  return h(
    "div.field",
    draft.pairs.map((pair) =>
      h(
        "div.line.pair",
        { key: pair.id },
        h("input", {
          ...bind(pair, "pairKey"),
          required: true,
          placeholder: "Name",
          "aria-label": `Name of the ${noun}`,
        }),
        h("input", {
          ...bind(pair, "pairValue"),
          placeholder: "Value",
          "aria-label": `Value of the ${noun}`,
        }),
        iconButton("close", `Remove the ${noun}`, () =>
          change(draft.pairs.filter((other) => other !== pair)),
        ),
      ),
    ),
    h(
      "div",
      h(
        "button.button.small",
        { id: "add-pair", type: "button", onclick: () => change([...draft.pairs, added]) },
        icon("plus"),
        `Add a ${noun}`,
      ),
    ),
  );
}

// The INPUT that encodes the key or the value with its subject, or null if it has none.
function schemaInput(form, part) {
  const [subject, message] = [form[`${part}Subject`], form[`${part}Message`]?.trim() || undefined];
  if (!subject) return null;
  try {
    JSON.parse(form[part]);
  } catch (cause) {
    throw new Error(`With a schema, the ${part} must be JSON: ${cause.message}`, { cause });
  }
  return { schema: { subject, message, json: new JsonText(form[part]) } };
}

function valueInput(form) {
  return schemaInput(form, "value") ?? toInput(form.value, form.encoding);
}

function isEmpty(input) {
  return (input.text ?? input.base64) === "";
}

function send(form, isMqtt) {
  const value = valueInput(form);
  if (isMqtt) {
    return post("mqtt/publish", {
      topic: form.mqttTopic,
      payload: value,
      qos: Number(form.qos),
      retain: form.retain,
      content_type: form.contentType || undefined,
      user_properties: form.pairs.map((pair) => ({ key: pair.pairKey, value: pair.pairValue })),
    });
  }
  return post("records", {
    topic: form.topic,
    partition: form.toPartition === "" ? undefined : Number(form.toPartition),
    key: form.key === "" ? null : (schemaInput(form, "key") ?? { text: form.key }),
    value,
    headers: form.pairs.map((pair) => ({ key: pair.pairKey, value: { text: pair.pairValue } })),
  });
}

async function publish(form, topic, isMqtt, onPublished) {
  const { mqttTopic } = form;
  Object.assign(form, { isBusy: true, error: null, written: null });
  redraw();
  try {
    if (isMqtt && form.retain && isEmpty(valueInput(form))) {
      const seen = { ...form };
      form.isBusy = false;
      openDialog(clearRetained(seen.mqttTopic, () => send(seen, true).then(onPublished)));
      return;
    }
    const written = await send(form, isMqtt);
    const record = `${written.partition}:${written.offset}`;
    const isFormShown = param("publish") && param("name") === topic.name;
    form.warning = written.warning;
    if (topic.name === null) {
      form.written = `Published to ${spelled(mqttTopic)}.`;
      onPublished();
    } else if (written.topic === null) {
      form.written = "Published.";
    } else if (!isFormShown || !topic.can_read || written.warning) {
      form.written = `Written to ${written.topic}, partition ${written.partition}, offset ${written.offset}.`;
    } else if (written.topic === topic.name) {
      onPublished();
      navigate({ publish: null, record, full: null });
    } else {
      // A mapping rule stored the MQTT message in another Kafka topic.
      location.hash = link("/topic", { name: written.topic, tab: "messages", record });
    }
  } catch (error) {
    form.error =
      sentence(error.message) +
      (error.status === 0 ? " The record may or may not have been written." : "");
  }
  form.isBusy = false;
  redraw();
}
