// The slow log, and the findings of `doctor`.

import { call, messageOf } from "./api.js";
import { badge, h, table } from "./dom.js";
import { dateTime, duration, nameOf } from "./format.js";

/** @import {State} from "./api.js" */
/** @typedef {{time: number, usec: number, command: string, client: string, client_name: string}} SlowCommand */
/** @typedef {{entries: [string, SlowCommand][], errors: [string, string][]}} SlowLog */
/** @typedef {{group: string, grade: keyof typeof GRADES, text: string}} Finding */

const GRADES = { broken: "bad", risk: "warn", advice: "" };

/** @type {{time?: number, findings?: Finding[], error?: string} | undefined} Has no time while it runs. */
let checkup;

export const forgetCheckup = () => (checkup = undefined);

/**
 * One banner for each error, with the nodes that gave it.
 * @param {State} state
 * @param {[string, string][]} errors
 */
export const errorBanners = (state, errors) =>
  [...new Set(errors.map(([, error]) => error))].map((error) => {
    const nodes = errors.filter(([, other]) => other === error).map(([node]) => nameOf(state, node));
    return h("p.banner.warn", {}, `${nodes.join(", ")}: ${error}`);
  });

/**
 * @param {State} state
 * @param {SlowLog | undefined} log
 */
export function slowLogPage(state, log) {
  const rows = (log?.entries ?? []).map(([node, entry]) => [
    dateTime(entry.time),
    nameOf(state, node),
    h("b", {}, duration(entry.usec / 1000)),
    h("code", {}, entry.command),
    h("span.muted", {}, `${entry.client_name} ${entry.client}`),
  ]);
  const errors = errorBanners(state, log?.errors ?? []);
  const nothing = log ? "No command has taken longer than slowlog-log-slower-than." : "Loading…";
  return [
    h("header", {}, h("h1", {}, "Slow log"), h("span.muted", {}, "All nodes, newest first")),
    ...errors,
    rows.length
      ? h("div.panel", {}, table(["Time", "Node", "Duration", "Command", "Client"], rows))
      : !errors.length && h("p.panel.empty", {}, nothing),
  ];
}

/** @param {() => void} redraw */
export function doctorPage(redraw) {
  const run = async () => {
    // If a newer check has replaced this one by the time of its answer, nobody reads it.
    const own = (checkup = {});
    queueMicrotask(redraw);
    try {
      Object.assign(own, { findings: await call("doctor", {}), time: Date.now() });
    } catch (error) {
      Object.assign(own, { error: messageOf(error), time: Date.now() });
    }
    redraw();
  };
  if (!checkup) run();
  const { time, findings, error } = checkup ?? {};
  const rows = (findings ?? []).map(({ grade, group, text }) => [badge(GRADES[grade], grade), group, text]);
  const again = h("button.end", { onclick: run, disabled: !time }, "Check again");
  return [
    h("header", {}, h("h1", {}, "Doctor"), h("span.muted", {}, time ? `Checked ${dateTime(time)}` : ""), again),
    rows.length
      ? h("div.panel", {}, table(["Severity", "Group", "Finding"], rows))
      : h(error ? "p.banner.bad" : "p.panel.empty", {}, error ?? (time ? "Nothing is wrong." : "Checking every member…")),
  ];
}
