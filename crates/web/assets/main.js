// Polls the server, and draws the login form or the page that the URL's fragment names.

import { closeDialog } from "./actions.js";
import { LoginNeeded, call, logIn, logOut, messageOf } from "./api.js";
import { loadCharts } from "./charts.js";
import { dataPage, loadData } from "./data.js";
import { badge, byId, h, render, say } from "./dom.js";
import { failoverPage } from "./failovers.js";
import { hotKeysPage, loadHotKeys } from "./hotkeys.js";
import { health, overview } from "./overview.js";
import { doctorPage, forgetCheckup, slowLogPage } from "./reports.js";
import { forgetSettings, settingsPage } from "./settings.js";

/** @import {Failover, State} from "./api.js" */

/** @type {State | undefined} */
let state;
/** @type {Failover[]} */
let failovers = [];
/** @type {import("./reports.js").SlowLog | undefined} */
let slowLog;
let problem = "";
/** The page and the health that were drawn last. What Doctor and Settings have read is outdated when either changes. */
let situation = "";

/**
 * While a page is open, its `load` runs once a second.
 * @type {{hash: string, title: string, load?: () => Promise<unknown>, content: (state: State) => import("./dom.js").Child[]}[]}
 */
const PAGES = [
  { hash: "#overview", title: "Overview", load: loadCharts, content: (state) => overview(state, failovers, draw) },
  { hash: "#failovers", title: "Failovers", content: (state) => failoverPage(state, failovers) },
  { hash: "#data", title: "Data", load: loadData, content: (state) => dataPage(state) },
  { hash: "#hotkeys", title: "Hot keys", load: loadHotKeys, content: (state) => hotKeysPage(state, draw) },
  { hash: "#settings", title: "Settings", content: (state) => settingsPage(state, draw) },
  { hash: "#slowlog", title: "Slow log", load: async () => (slowLog = await call("slowlog")), content: (state) => slowLogPage(state, slowLog) },
  { hash: "#doctor", title: "Doctor", content: () => doctorPage(draw) },
];

const currentPage = () => PAGES.find(({ hash }) => hash === location.hash.split("/")[0]) ?? PAGES[0];

function draw() {
  say("problem", problem && `${problem}${state ? " This is the last known state." : ""} Retrying…`);
  byId("page").classList.toggle("stale", Boolean(problem));
  if (!state) return ["tabs", "account", "page"].forEach((id) => byId(id).replaceChildren());
  const page = currentPage();
  const [tone, word] = problem ? ["", "Disconnected"] : health(state);
  if (situation !== `${page.hash} ${word}`) [forgetCheckup, forgetSettings].forEach((forget) => forget());
  situation = `${page.hash} ${word}`;
  document.title = `${word} · Redoubt console`;
  render(byId("tabs"), PAGES.map((one) => h("a", { href: one.hash, "aria-current": one === page && "page" }, one.title)));
  render(byId("account"), [
    badge(tone, word),
    state.user && h("span.muted", {}, state.user),
    state.user && h("button", { onclick: logOut }, "Log out"),
  ]);
  render(byId("page"), page.content(state));
}

async function poll() {
  let delay = 1000;
  try {
    const wanted = [call("state"), call("failovers"), currentPage().load?.()];
    [state, failovers] = /** @type {[State, Failover[]]} */ (await Promise.all(wanted));
    problem = "";
    // The server polls the members on each full second, and records them 150 ms later.
    delay = 1250 - (state.time % 1000);
  } catch (error) {
    if (error instanceof LoginNeeded) return showLogin(error.message);
    problem = messageOf(error);
  }
  setTimeout(poll, delay);
  draw();
}

/** @param {string} why */
function showLogin(why) {
  [state, problem, document.title] = [undefined, "", "Redoubt console"];
  closeDialog();
  draw();
  say("login-error", why);
  const form = /** @type {HTMLFormElement} */ (byId("login"));
  form.hidden = false;
  form.querySelector("input")?.focus();
  form.onsubmit = async (event) => {
    event.preventDefault();
    say("login-error", "");
    try {
      await logIn(Object.fromEntries(new FormData(form)));
      // Nothing that the previous user saw stays in memory.
      location.reload();
    } catch (error) {
      say("login-error", messageOf(error) || "Enter a password.");
    }
  };
}

addEventListener("hashchange", () => {
  draw();
  // The next poll reports a failure.
  if (state) currentPage().load?.().then(draw, () => {});
});
poll();
