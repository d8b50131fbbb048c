// Requests to the JSON API (docs/users/http.md), and the login token that they carry.

import { queryString } from "./router.js";

// Several clusters may share an origin behind a reverse proxy.
const TOKEN_KEY = `highwater.token:${location.pathname}`;
const GET_TIMEOUT_MS = 30_000;
const POST_TIMEOUT_MS = 60_000;

let onLoginChange = () => {};

/** A failed request. `status` is 0 if there was no response. */
export class ApiError extends Error {
  constructor(status, message, code) {
    super(message);
    this.status = status;
    this.code = code;
  }
}

/** Local storage, or memory where the browser's settings deny it. */
export const storage = (() => {
  try {
    return localStorage;
  } catch {
    const items = new Map();
    return {
      getItem: (key) => items.get(key) ?? null,
      setItem: (key, value) => items.set(key, value),
      removeItem: (key) => items.delete(key),
    };
  }
})();

/** Calls `listener` after a login or logout in any tab, and when the broker rejects the token. */
export function watchLogin(listener) {
  onLoginChange = listener;
  addEventListener("storage", (event) => event.key === TOKEN_KEY && listener({}));
}

/** The body of the response to `GET api/PATH`. Throws ApiError, also if `signal` aborts. */
export function get(path, params = {}, signal = null, timeoutMs = GET_TIMEOUT_MS) {
  const signals = [AbortSignal.timeout(timeoutMs), signal].filter(Boolean);
  return request(path + queryString(params), { signal: AbortSignal.any(signals) });
}

/** Like `get` without a timeout, and returns the complete body as a Blob. */
export function getFile(path, params, signal) {
  return request(path + queryString(params), { signal }, true);
}

/** The body of the response to `POST api/PATH`. Throws ApiError. */
export function post(path, body = {}, options = {}) {
  return request(path, {
    ...options,
    method: "POST",
    headers: { "Content-Type": "application/json" },
    body: toJson(body),
    signal: AbortSignal.timeout(POST_TIMEOUT_MS),
  });
}

/** Logs in. Throws ApiError. */
export async function logIn(user, password) {
  storage.setItem(TOKEN_KEY, (await post("login", { user, password })).token);
  onLoginChange({});
}

/** Discards the token at once, and then revokes it if the broker responds. */
export function logOut() {
  // The request takes the token before this returns.
  post("logout", {}, { keepalive: true }).catch(() => {});
  storage.removeItem(TOKEN_KEY);
  onLoginChange({});
}

async function request(path, options, isFile = false) {
  const token = storage.getItem(TOKEN_KEY);
  const headers = { ...options.headers, ...(token && { Authorization: `Bearer ${token}` }) };
  let response, text;
  try {
    response = await fetch(`api/${path}`, { ...options, headers, cache: "no-store" });
    if (isFile && response.ok) return await response.blob();
    text = await response.text();
  } catch {
    if (isFile && response) throw new ApiError(0, "The transfer broke off before its end.");
    throw new ApiError(0, "The broker that serves this console does not respond.");
  }
  const body = response.status === 204 ? null : parseJson(text);
  if (response.status === 401 && path !== "login" && token === storage.getItem(TOKEN_KEY)) {
    storage.removeItem(TOKEN_KEY);
    if (token || path !== "session") onLoginChange({ ended: token && (body?.error ?? "The session has ended.") });
  }
  if (response.status === 204) return null;
  if (response.ok && body) return body;
  throw new ApiError(
    response.status,
    body?.error ?? body?.message ?? `Unexpected response (HTTP ${response.status}).`,
    body?.code,
  );
}

/**
 * Like JSON.parse, but an integer that a number would round becomes a string of its digits. `count`,
 * `sum` and `difference` accept both. Returns null for invalid JSON, such as a proxy's error page.
 */
export function parseJson(text) {
  let isInString = false;
  const quoted = text.replace(/\\.|"|(?<=[:,[])-?\d{16,}(?=[,}\]])/g, (token) => {
    if (token === '"') isInString = !isInString;
    else if (!isInString && !Number.isSafeInteger(Number(token))) return `"${token}"`;
    return token;
  });
  try {
    return JSON.parse(quoted);
  } catch {
    return null;
  }
}

/** A JSON document that is sent as it was typed. It must be valid. */
export class JsonText extends String {}

/** Like JSON.stringify, and writes a BigInt as an integer and a JsonText unchanged. */
export function toJson(value) {
  const texts = [];
  const isRaw = (part) => typeof part === "bigint" || part instanceof JsonText;
  const mark = (_, part) => (isRaw(part) ? { $raw: texts.push(String(part)) - 1 } : part);
  return JSON.stringify(value, mark).replace(/\{"\$raw":(\d+)\}/g, (_, index) => texts[index]);
}
