// The Hot keys page: the keys that take the most execution time and traffic.

import { call, messageOf } from "./api.js";
import { bar, h, panel, table } from "./dom.js";
import { bytes, dateTime, duration, nameOf } from "./format.js";
import { errorBanners } from "./reports.js";

/** @import {State} from "./api.js" */
/** @typedef {{name: string, db: number | null, node: string, cost: number, share: number}} HotKey */

/**
 * @typedef {object} Report
 * @property {boolean} is_running
 * @property {number | null} started
 * @property {number} duration_ms
 * @property {HotKey[]} by_time
 * @property {HotKey[]} by_traffic
 * @property {[string, string][]} errors
 */

/** @type {Report | undefined} */
let report;
/** @type {[string, string][]} Why the last start failed. It stays until the next one. */
let refusals = [];

export async function loadHotKeys() {
  report = await call("hotkeys");
}

/**
 * @param {State} state
 * @param {() => void} redraw
 */
export function hotKeysPage(state, redraw) {
  const measure = async () => {
    try {
      report = await call("hotkeys", {});
      refusals = report?.errors ?? [];
    } catch (error) {
      refusals = [["The console", messageOf(error)]];
    }
    redraw();
  };
  /**
   * @param {string} title
   * @param {HotKey[]} keys
   * @param {(cost: number) => string} format
   */
  const list = (title, keys, format) => {
    const rows = keys.map(({ name, db, node, cost, share }) => [
      h("code", {}, name),
      h("span.muted", {}, [db !== null && `db ${db}`, nameOf(state, node)].filter(Boolean).join(" · ")),
      h("b", {}, `${format(cost)} (${Math.round(100 * share)}%)`),
      bar(share),
    ]);
    return panel(title, [], rows.length ? table(["Key", "Where", "Cost", "Share"], rows) : h("p.muted", {}, "No key was used."));
  };
  const { is_running = false, started = null, duration_ms = 0, by_time = [], by_traffic = [], errors = [] } = report ?? {};
  const span = started === null ? "" : `${is_running ? "Measuring for" : "Measured for"} ${duration(duration_ms)} from ${dateTime(started)}`;
  const button = h("button.end", { onclick: measure, disabled: is_running || !report }, "Measure for 10 seconds");
  const nothing = report ? "Nothing has been measured. A measurement slows the masters a little while it runs." : "Loading…";
  return [
    h("header", {}, h("h1", {}, "Hot keys"), h("span.muted", {}, span), button),
    ...errorBanners(state, errors.length ? errors : refusals),
    started === null
      ? h("p.panel.empty", {}, nothing)
      : h("div.columns", {}, list("By execution time", by_time, (usec) => duration(usec / 1000)), list("By traffic", by_traffic, bytes)),
  ];
}
