// The frame around every page: sidebar, breadcrumbs, refresh controls and theme.

import { logOut, storage } from "../api.js";
import { clusterQuery } from "../cluster.js";
import { h, redraw } from "../dom.js";
import { count, duration } from "../format.js";
import { spelled } from "../names.js";
import { link, route } from "../router.js";
import { freshness, refresh } from "../store.js";
import { status } from "./figure.js";
import { icon } from "./icons.js";
import { apiMessage, chip, iconButton, notice } from "./widgets.js";

const THEME_KEY = "highwater.theme";
const THEMES = { system: "Follow the system's theme", light: "Light theme", dark: "Dark theme" };
const HEALTH = {
  ok: ["Healthy", "ok"],
  warning: ["Warnings", "warn"],
  degraded: ["Degraded", "warn"],
  down: ["Down", "bad"],
};

const NAVIGATION = [
  [
    "Cluster",
    [
      { path: "/", label: "Overview", icon: "overview" },
      {
        path: "/brokers",
        label: "Brokers",
        icon: "brokers",
        count: (cluster) => cluster.brokers.length,
      },
      { path: "/clients", label: "Clients", icon: "clients" },
      { path: "/rebalance", label: "Rebalance", icon: "rebalance" },
    ],
  ],
  [
    "Kafka",
    [
      { path: "/topics", label: "Topics", icon: "topics" },
      { path: "/groups", label: "Consumer groups", icon: "groups" },
      { path: "/links", label: "Links", icon: "links" },
    ],
  ],
  [
    "MQTT",
    [
      { path: "/mqtt/sessions", label: "Sessions", icon: "sessions" },
      { path: "/mqtt/tree", label: "Topic tree", icon: "tree" },
      { path: "/mqtt/rules", label: "Mapping rules", icon: "rules" },
      { path: "/mqtt/bridges", label: "Bridges", icon: "bridges" },
    ],
  ],
  [
    "Access",
    [
      { path: "/users", label: "Users", icon: "user" },
      { path: "/acls", label: "ACLs", icon: "lock" },
      { path: "/quotas", label: "Quotas", icon: "quotas" },
    ],
  ],
];

// On a narrow screen, the navigation is behind a button.
let isMenuOpen = false;

document.documentElement.dataset.theme = storage.getItem(THEME_KEY) ?? "system";

/** The whole console around `page`. `reload` requests the page's data again. */
export function shell(page, session, reload) {
  const cluster = clusterQuery();
  const { ageMs, error } = freshness();
  return h(
    "div.shell",
    h(
      "button.button.skip",
      { type: "button", onclick: () => document.querySelector("main").focus() },
      "Skip to content",
    ),
    h(
      "aside.sidebar",
      { class: isMenuOpen && "open" },
      brand(),
      menuButton(),
      navigation(page, cluster.data),
      account(session),
    ),
    h(
      "div.workspace",
      h("header.topbar", breadcrumbs(page), refreshControls(ageMs, reload), healthChip(cluster)),
      h(
        "main",
        { tabindex: -1 },
        error && notice("bad", apiMessage(error.message), " The data on this page is not current."),
        h("div.page", { key: route.path }, page.content),
      ),
    ),
  );
}

/** The logo and the name. */
export function brand() {
  return h(
    "a.brand",
    { href: link("/") },
    h("img", { src: "logo.svg", alt: "", width: 28, height: 28 }),
    "Highwater",
  );
}

/** The buttons that select the theme. */
export function themeSwitch() {
  const root = document.documentElement;
  const apply = (theme) => {
    storage.setItem(THEME_KEY, theme);
    root.dataset.theme = theme;
    redraw();
  };
  return h(
    "div.themes",
    { role: "group", "aria-label": "Theme" },
    Object.entries(THEMES).map(([theme, label]) =>
      iconButton(theme, label, () => apply(theme), {
        "data-value": theme,
        "aria-pressed": root.dataset.theme === theme,
      }),
    ),
  );
}

/** Opens or closes the navigation of a narrow screen. */
export function setMenuOpen(isOpen) {
  isMenuOpen = isOpen;
  redraw();
}

function menuButton() {
  return h(
    "button.button.menu",
    {
      id: "menu",
      type: "button",
      "aria-expanded": isMenuOpen,
      "aria-controls": "pages",
      onclick: () => setMenuOpen(!isMenuOpen),
    },
    icon(isMenuOpen ? "close" : "menu"),
    "Menu",
  );
}

function navigation(page, cluster) {
  const entry = (item) =>
    h(
      "a",
      {
        href: link(item.path),
        "aria-current": item.path === page.section && "page",
        onclick: () => setMenuOpen(false),
      },
      icon(item.icon),
      item.label,
      cluster && item.count && h("span.count", count(item.count(cluster))),
    );
  return h(
    "nav",
    { id: "pages", "aria-label": "Pages" },
    NAVIGATION.map(([heading, items]) => h("div", h("div.heading", heading), items.map(entry))),
  );
}

function account(session) {
  return h(
    "footer",
    session.login_required &&
      h(
        "div.account",
        h("span.avatar", { "aria-hidden": true }, [...session.user][0]),
        h("span.user", { title: session.user }, spelled(session.user)),
        iconButton("logout", "Log out", logOut, { id: "logout" }),
      ),
    h(
      "div.about",
      h("span.version", `v${session.version}`, h("br"), `via broker ${session.broker}`),
      themeSwitch(),
    ),
    session.mode === "read" && chip("Read-only", "neutral", "console.mode=read"),
  );
}

function breadcrumbs(page) {
  const [heading, items] =
    NAVIGATION.find(([, all]) => all.some(({ path }) => path === page.section)) ?? [];
  const item = items?.find(({ path }) => path === page.section);
  return h(
    "nav.breadcrumbs",
    { "aria-label": "Breadcrumbs" },
    heading && [h("span.muted", heading), icon("right")],
    item &&
      item.path !== route.path && [h("a", { href: link(item.path) }, item.label), icon("right")],
    h("span.current", spelled(page.title)),
  );
}

function refreshControls(ageMs, reload) {
  const togglePause = () => {
    refresh.isPaused = !refresh.isPaused;
    redraw();
  };
  const age = ageMs < 3000 ? "just now" : `${duration(Math.floor(ageMs / 1000))} ago`;
  return h(
    "div.refresh",
    h("span.age", refresh.isPaused && h("b", "Paused · "), ageMs !== null && `Updated ${age}`),
    iconButton(
      refresh.isPaused ? "play" : "pause",
      refresh.isPaused ? "Resume auto-refresh" : "Pause auto-refresh",
      togglePause,
      { id: "pause" },
    ),
    iconButton("refresh", "Refresh now", reload, { id: "reload" }),
  );
}

function healthChip({ data, error }) {
  const health = error ? [] : HEALTH[data?.health.status];
  return (
    health &&
    h("a", { id: "health", href: link("/"), title: "Health of the cluster" }, status(...health))
  );
}
