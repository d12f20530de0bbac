// The routers in front of the nodes, and their continuous backup.

import { trouble } from "./diagram.js";
import { badge, h, panel } from "./dom.js";
import { dateTime, duration, plural } from "./format.js";

/** @import {Group, State} from "./api.js" */

const ROUTER_TONES = { routing: "good", "no master": "warn", down: "bad", "": "" };
/** As in `doctor`. */
const STALE_SECONDS = 60;

/**
 * @param {string} name
 * @param {Element} status
 * @param {string} detail
 */
const item = (name, status, detail) =>
  h("li", {}, h("span.row", {}, h("b", {}, name), status), h("small.muted", {}, detail));

/**
 * @param {State} state
 * @param {string} title
 */
function routerPanel({ routers }, title) {
  const items = routers.map(({ name, address, state, detail }) =>
    item(name ?? address, badge(ROUTER_TONES[state], state || "checking"), [name && address, detail].filter(Boolean).join(" · ")),
  );
  return items.length > 0 && panel(title, [], h("ul.items", {}, items));
}

/**
 * What the master says of the backup, or else a replica.
 * @param {State} state
 * @param {Group} group
 */
function backupItem(state, group) {
  const node = [group.master, ...group.nodes].map((address) => state.members[address]).find((member) => !trouble(member));
  const { backup_age_seconds, backup_newest_time, backup_followers, backup_gaps, role } = node?.info ?? {};
  if (!backup_age_seconds) return item(group.name, badge("", node ? "none" : "unknown"), "");
  const [age, followers] = [Number(backup_age_seconds), Number(backup_followers)];
  const isOrphaned = role === "master" && !followers;
  const tone = age < 0 || age > STALE_SECONDS || isOrphaned ? "warn" : "good";
  const notes = [
    age >= 0 && `Restorable up to ${dateTime(1000 * Number(backup_newest_time))}`,
    Number(backup_gaps) > 0 && plural(Number(backup_gaps), "gap"),
    role === "master" && (isOrphaned ? "No follower is connected" : plural(followers, "follower")),
  ];
  return item(group.name, badge(tone, age < 0 ? "no point yet" : `${duration(1000 * age)} old`), notes.filter(Boolean).join(" · "));
}

/**
 * @param {State} state
 * @param {Group[]} serving The groups that hold data.
 * @param {string} routerTitle
 */
export function servicePanels(state, serving, routerTitle) {
  const hasBackup = Object.values(state.members).some((member) => member?.info.backup_age_seconds);
  const backup = hasBackup
    ? h("ul.items", {}, serving.map((group) => backupItem(state, group)))
    : h("p.muted", {}, "No master reports a continuous backup. See ", h("code", {}, "redoubt backup follow"), ".");
  return h("div.columns", {}, routerPanel(state, routerTitle), panel("Backup", [], backup));
}
