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

/**
 * The numbers of the whole databases in these slots.
 * @param {State} state
 * @param {number[][]} ranges
 */
export const databasesIn = (state, ranges) =>
  Object.entries(state.databases)
    .filter(([, slot]) => ranges.some(([first, last = first]) => first <= slot && slot <= last))
    .map(([number]) => number);

/** @param {string} slots */
const rangesOf = (slots) => slots.split(/[ ,]+/).map((range) => range.split("-").map(Number));

/**
 * @param {State} state
 * @param {string} slots
 */
function cargo(state, slots) {
  if (!Object.keys(state.databases).length) return `${/\D/.test(slots) ? "Slots" : "Slot"} ${slots}`;
  const whole = databasesIn(state, rangesOf(slots));
  const others = rangesOf(slots).reduce((total, [first, last = first]) => total + last - first + 1, 0) - whole.length;
  const named = `${whole.length === 1 ? "Database" : "Databases"} ${whole.join(", ")}`;
  return [whole.length > 0 && named, others > 0 && plural(others, "slot")].filter(Boolean).join(" and ");
}

/**
 * @param {State} state
 * @param {string} address
 */
function party(state, address) {
  const shard = Number(state.members[address]?.info.group_shard);
  return shard ? `Shard ${shard}` : nameOf(state, address);
}

/** @param {State} state */
export function slotPanel(state) {
  const owned = state.groups.flatMap((group, index) => {
    const kind = trouble(state.members[group.master]) ? "unserved" : colorOf(index);
    return group.slots.map((range) => block(kind, range, `${group.name}, ${nameOf(state, group.master)}`));
  });
  const active = state.migrations.filter((one) => FINAL_TONES[one.state] === undefined);
  const moving = active.flatMap((one) => rangesOf(one.slots).map((range) => block("moving", range, "migrating")));
  const rows = state.migrations.slice(0, active.length + FINISHED_SHOWN).map((one) => [
    cargo(state, one.slots),
    `${party(state, one.source)} → ${party(state, one.dest)}`,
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
