// Charts of the last five minutes. The samples live in this tab.

import { h } from "./dom.js";
import { bytes, count, duration, nameOf } from "./format.js";

/** @import {Member, State} from "./api.js" */
/** @typedef {ReturnType<typeof measure>} Sample */
/** @typedef {{title: string, format: (value: number) => string, of: (nodes: Sample[]) => number}} Chart */

const WINDOW_MS = 300_000;
const GAP_MS = 5000;

/** @type {{time: number, nodes: Map<string, Sample>}[]} */
let history = [];
/** @type {State | undefined} */
let previous;
/** One node's address, or empty for all. */
let scope = "";
/** @type {number | null} The pointer's position in a chart, from 0 to 1. */
let pointer = null;

/**
 * @param {Sample[]} nodes
 * @param {keyof Sample} field
 */
const sum = (nodes, field) => nodes.reduce((total, node) => total + (node[field] || 0), 0);

/** @type {Chart[]} */
const CHARTS = [
  { title: "Commands per second", format: count, of: (nodes) => sum(nodes, "rate") },
  { title: "Mean command latency", format: duration, of: (nodes) => sum(nodes, "ms") / (sum(nodes, "calls") || 1) },
  { title: "Memory", format: bytes, of: (nodes) => sum(nodes, "memory") },
  { title: "Replication lag", format: bytes, of: (nodes) => Math.max(...nodes.map((node) => node.lag)) },
];

/** @type {Chart} */
const COMMITS = {
  title: "Mean commit latency",
  format: duration,
  of: (nodes) => sum(nodes, "commitMs") / (sum(nodes, "commits") || 1),
};

/**
 * @param {Member} now
 * @param {Member} before
 */
function measure(now, before) {
  /** @param {string} field */
  const growth = (field) => Math.max(0, Number(now.info[field]) - Number(before.info[field]));
  const seconds = (now.time - before.time) / 1000;
  return {
    rate: seconds > 0 ? growth("total_commands_processed") / seconds : Number(now.info.instantaneous_ops_per_sec),
    calls: Math.max(0, now.calls - before.calls),
    ms: Math.max(0, now.usec - before.usec) / 1000,
    commits: growth("sync_commits"),
    commitMs: growth("sync_commit_usec") / 1000,
    memory: Number(now.info.used_memory),
    lag: now.lag ?? 0,
  };
}

/** @param {State} state */
export function addSamples(state) {
  const nodes = new Map();
  for (const [address, now] of Object.entries(state.members)) {
    if (!now || now.is_sentinel || now.error) continue;
    const before = previous?.members[address];
    const unchanged = before?.time === now.time && history.at(-1)?.nodes.get(address);
    nodes.set(address, unchanged || measure(now, before?.info.run_id === now.info.run_id ? before : now));
  }
  history = [...history.filter(({ time }) => time > state.time - WINDOW_MS), { time: state.time, nodes }];
  previous = state;
  if (!state.members[scope]) scope = "";
}

/**
 * @param {State} state
 * @param {() => void} redraw
 */
export function scopePicker(state, redraw) {
  /** @param {{target: HTMLSelectElement}} event */
  const onchange = ({ target }) => {
    scope = target.value;
    redraw();
  };
  const addresses = ["", ...state.groups.flatMap((group) => group.nodes).sort()];
  const options = addresses.map((value) =>
    h("option", { value, selected: value === scope }, value ? nameOf(state, value) : "All nodes"),
  );
  return h("select.end", { "aria-label": "Nodes in the charts", "data-key": addresses.join(), onchange }, options);
}

/**
 * @param {State} state
 * @param {() => void} redraw
 */
export function charts(state, redraw) {
  const isSync = Object.values(state.members).some((member) => member?.info.replication_mode === "sync");
  return h("div.charts", {}, [...CHARTS, ...(isSync ? [COMMITS] : [])].map((one) => chart(one, state.time, redraw)));
}

/**
 * @param {Chart} chart
 * @param {number} now
 * @param {() => void} redraw
 */
function chart({ title, format, of }, now, redraw) {
  const span = Math.max(20_000, now - history[0].time);
  const points = history.flatMap(({ time, nodes }) => {
    const chosen = [...nodes].filter(([address]) => !scope || address === scope).map(([, sample]) => sample);
    return chosen.length ? [{ time, x: 100 - (100 * (now - time)) / span, value: of(chosen) }] : [];
  });
  const peak = Math.max(0, ...points.map((point) => point.value));
  let [line, area] = ["", ""];
  points.forEach(({ time, x, value }, at) => {
    const place = `${x.toFixed(2)} ${(97 - (85 * value) / (peak || 1)).toFixed(1)}`;
    const starts = at === 0 || time - points[at - 1].time > GAP_MS;
    line += `${starts ? "M" : "L"}${place}`;
    area += starts ? `${at ? "V100Z" : ""}M${x} 100L${place}` : `L${place}`;
  });
  const shown = points.find((point) => point.x >= 100 * (pointer ?? 1));
  /** @param {PointerEvent & {currentTarget: Element}} event */
  const track = (event) => {
    const box = event.currentTarget.getBoundingClientRect();
    pointer = event.type === "pointerleave" ? null : (event.clientX - box.left) / box.width;
    redraw();
  };
  const hovered = pointer !== null && shown;
  const when = hovered ? new Date(hovered.time).toLocaleTimeString() : `last ${duration(Math.round(span / 1000) * 1000)}`;
  return h(
    "figure.panel.chart",
    {},
    h("figcaption.muted", {}, title),
    h("strong", {}, shown ? format(shown.value) : "–"),
    h(
      "svg",
      { viewBox: "0 0 100 100", preserveAspectRatio: "none", onpointermove: track, onpointerleave: track },
      h("path.area", { d: area && `${area}V100Z` }),
      h("path.line", { d: line }),
      hovered && h("line", { x1: hovered.x, x2: hovered.x, y1: 0, y2: 100 }),
    ),
    h("small.muted", {}, h("span", {}, when), h("span", {}, `peak ${format(peak)}`)),
  );
}
