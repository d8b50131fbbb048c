// Starts the console, and selects the page for the current URL.

import { watchLogin } from "./api.js";
import { clearThroughput, sessionQuery } from "./cluster.js";
import { escaped, h, mount, redraw } from "./dom.js";
import { spelled } from "./names.js";
import { aclsPage } from "./pages/acls.js";
import { bridgesPage } from "./pages/bridges.js";
import { brokersPage } from "./pages/brokers.js";
import { clientsPage } from "./pages/clients.js";
import { groupPage, groupsPage } from "./pages/groups.js";
import { linksPage } from "./pages/links.js";
import { loginPage } from "./pages/login.js";
import { closeMessages, closeMessagesUnlessShown, reloadMessages } from "./pages/messages.js";
import { discardDownload } from "./pages/mqtt_chart.js";
import { mqttTreePage } from "./pages/mqtt_tree.js";
import { overviewPage } from "./pages/overview.js";
import { discardDraft } from "./pages/publish.js";
import { quotasPage } from "./pages/quotas.js";
import { rebalancePage } from "./pages/rebalance.js";
import { rulesPage } from "./pages/rules.js";
import { sessionPage, sessionsPage } from "./pages/sessions.js";
import { topicPage } from "./pages/topic.js";
import { topicsPage } from "./pages/topics.js";
import { discardTreeSearch } from "./pages/tree_search.js";
import { usersPage } from "./pages/users.js";
import { link, param, route } from "./router.js";
import { beginDraw, clearCache, reloadShown } from "./store.js";
import { closeDialog, overlays } from "./ui/dialog.js";
import { setMenuOpen, shell } from "./ui/shell.js";
import { emptyState, failure } from "./ui/widgets.js";

// A page returns `{title, section, content}`. `section` is the path of its entry in the sidebar.
const PAGES = new Map([
  ["/", overviewPage],
  ["/brokers", brokersPage],
  ["/topics", topicsPage],
  ["/topic", topicPage],
  ["/groups", groupsPage],
  ["/group", groupPage],
  ["/mqtt/sessions", sessionsPage],
  ["/mqtt/session", sessionPage],
  ["/mqtt/tree", mqttTreePage],
  ["/clients", clientsPage],
  ["/rebalance", rebalancePage],
  ["/links", linksPage],
  ["/mqtt/rules", rulesPage],
  ["/mqtt/bridges", bridgesPage],
  ["/users", usersPage],
  ["/acls", aclsPage],
  ["/quotas", quotasPage],
]);

/** Why the broker has rejected the login, if it has. */
let loginEnded = null;

function app() {
  beginDraw();
  const { data: session, error } = sessionQuery();
  if (!session) return error && h("main.centered", h("div.card", failure(error)));
  if (session.login_required && session.user === null) {
    setTitle("Log in");
    return loginPage(session, loginEnded);
  }
  const page = (PAGES.get(route.path) ?? notFoundPage)();
  closeMessagesUnlessShown();
  if (route.path !== "/mqtt/tree" || !param("q")) discardTreeSearch();
  setTitle(page.title);
  return [shell(page, session, reload), overlays()];
}

function notFoundPage() {
  const content = h(
    "div.card",
    emptyState({
      icon: "search",
      title: "Page not found",
      text: "The console has no page at this address.",
      action: h("a.button", { href: link("/") }, "Go to the overview"),
    }),
  );
  return { title: "Not found", section: null, content };
}

function setTitle(title) {
  const text = `${escaped(spelled(title))} · Highwater`;
  if (document.title !== text) document.title = text;
}

function reload() {
  reloadShown();
  reloadMessages();
  discardTreeSearch();
}

watchLogin(({ ended = null }) => {
  loginEnded = ended;
  clearCache();
  clearThroughput();
  closeMessages();
  discardDownload();
  discardTreeSearch();
  if (!ended) discardDraft();
  setMenuOpen(false);
  closeDialog();
});

addEventListener("keydown", (event) => {
  if (document.querySelector("dialog")) return;
  const isTyping = event.target.matches("input, textarea, select");
  const search = document.querySelector("input[type=search]");
  if (event.key === "/" && search && !isTyping && !event.ctrlKey && !event.metaKey) {
    event.preventDefault();
    search.focus();
  } else if (event.key === "Escape" && !isTyping) {
    document.querySelector(".panel .close")?.click();
  }
});

// The age of the data changes even if no response arrives.
setInterval(redraw, 1000);
mount(document.getElementById("app"), app);
