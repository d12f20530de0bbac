// A cluster's slot map and migrations.

import { trouble } from "./diagram.js";
import { badge, h, panel, table } from "./dom.js";
import { bytes, nameOf, plural } from "./format.js";

/** @import {Group, State} from "./api.js" */

export const SLOTS = 16384;
/** @type {Record<string, string | undefined>} */
const FINAL_TONES = { completed: "good", failed: "bad", canceled: "" };
const FINISHED_SHOWN = 5;

/** @param {number} index */
export const colorOf = (index) => `color-${index % 10}`;

/** @param {Group[]} groups */
export const slotCount = (groups) =>
  groups.flatMap((group) => group.slots).reduce((total, [first, last]) => total + last - first + 1, 0);

/**
 * @param {string} kind
 * @param {number[]} range
 * @param {string} owner
 */
function block(kind, [first, last = first], owner) {
  const place = { x: first, width: last - first + 1, ...(kind === "moving" ? { y: 0, height: 4 } : { y: 7, height: 30 }) };
  return h(`rect.${kind}`, place, h("title", {}, `${first}–${last}: ${owner}`));
}

/** @param {State} state */
export function slotPanel(state) {
  const owned = state.groups.flatMap((group, index) => {
    const kind = trouble(state.members[group.master]) ? "unserved" : colorOf(index);
    return group.slots.map((range) => block(kind, range, `${group.name}, ${nameOf(state, group.master)}`));
  });
  const active = state.migrations.filter((one) => FINAL_TONES[one.state] === undefined);
  const moving = active.flatMap((one) =>
    one.slots.split(/[ ,]+/).map((range) => block("moving", range.split("-").map(Number), "migrating")),
  );
  const rows = state.migrations.slice(0, active.length + FINISHED_SHOWN).map((one) => [
    `${/\D/.test(one.slots) ? "Slots" : "Slot"} ${one.slots}`,
    `${nameOf(state, one.source)} → ${nameOf(state, one.dest)}`,
    badge(FINAL_TONES[one.state] ?? "warn", one.state),
    one.last_error || (one.copied_keys && `${plural(+one.copied_keys, "key")}, ${bytes(+one.copied_bytes)}`),
  ]);
  const summary = `${plural(slotCount(state.groups), "slot")} assigned · ${plural(active.length, "migration")} running`;
  const map = { viewBox: `0 0 ${SLOTS} 37`, preserveAspectRatio: "none", role: "img", "aria-label": "Slot map" };
  return panel(
    "Slots",
    [h("small.muted", {}, summary)],
    h("svg.slots", map, block("unassigned", [0, SLOTS - 1], "unassigned"), owned, moving),
    h("small.muted.row", {}, ["0", "4096", "8192", "12288", "16383"].map((tick) => h("span", {}, tick))),
    rows.length > 0 && table(["Migration", "Nodes", "State", "Progress"], rows),
  );
}
