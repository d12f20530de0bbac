// The charts. The server records their samples, so they are there when the page opens.

import { call } from "./api.js";
import { h } from "./dom.js";
import { bytes, count, duration, nameOf } from "./format.js";

/** @import {State} from "./api.js" */
/** @typedef {Record<"time" | "rate" | "monitoring" | "latency" | "commit_latency" | "memory" | "lag", number>} Values The memory is null while no master has answered. */
/** @typedef {{title: string, format: (value: number) => string, field: keyof Values}} Chart */

/** In minutes. Before the last five, the server has a sample for each 30 seconds. */
const RANGES = { 5: "5 minutes", 60: "1 hour" };
const [FINE_MS, FINE_GAP_MS, COARSE_GAP_MS] = [295_000, 5000, 65_000];

/** @type {Values[]} */
let samples = [];
/** One node's address, or empty for all. */
let scope = "";
let minutes = "5";
/** @type {number | null} The pointer's position in a chart, from 0 to 1. */
let pointer = null;

/** @type {Chart[]} */
const CHARTS = [
  { title: "Commands per second", format: count, field: "rate" },
  { title: "Mean command latency", format: duration, field: "latency" },
  { title: "Memory", format: bytes, field: "memory" },
  { title: "Replication lag", format: bytes, field: "lag" },
];

/** @type {Chart} */
const COMMITS = { title: "Mean commit latency", format: duration, field: "commit_latency" };

export async function loadCharts() {
  const query = () => new URLSearchParams({ node: scope, minutes }).toString();
  const asked = query();
  const reply = await call(`charts?${asked}`);
  if (asked === query()) samples = reply;
}

/**
 * @param {State} state
 * @param {() => void} redraw
 */
export function chartPickers(state, redraw) {
  if (!state.members[scope]) scope = "";
  /**
   * @param {string} label
   * @param {string[][]} choices Values and their texts.
   * @param {string} chosen
   * @param {(value: string) => void} choose
   */
  const picker = (label, choices, chosen, choose) => {
    /** @param {{target: HTMLSelectElement}} event */
    const onchange = ({ target }) => {
      choose(target.value);
      // The next poll reports a failure.
      loadCharts().then(redraw, () => {});
    };
    const options = choices.map(([value, text]) => h("option", { value, selected: value === chosen }, text));
    return h("select", { "aria-label": label, "data-key": choices.join(), onchange }, options);
  };
  const nodes = state.groups.flatMap((group) => group.nodes).sort().map((node) => [node, nameOf(state, node)]);
  return h(
    "div.row.end",
    {},
    picker("Nodes in the charts", [["", "All nodes"], ...nodes], scope, (value) => (scope = value)),
    picker("Time in the charts", Object.entries(RANGES), minutes, (value) => (minutes = value)),
  );
}

/**
 * @param {State} state
 * @param {() => void} redraw
 */
export function charts(state, redraw) {
  const isSync = Object.values(state.members).some((member) => member?.info.replication_mode === "sync");
  return h("div.charts", {}, [...CHARTS, ...(isSync ? [COMMITS] : [])].map((one) => chart(one, state.time, memoryLimit(state), redraw)));
}

/**
 * The `maxmemory` of the nodes whose memory the chart shows: the chosen one, or the running masters. 0 if one has none.
 * @param {State} state
 */
function memoryLimit(state) {
  const nodes = scope ? [scope] : state.groups.map((group) => group.master);
  const shown = nodes.map((node) => state.members[node]).filter((member) => scope || holdsData(member));
  const limits = shown.map((member) => Number(member?.info.maxmemory ?? 0));
  return limits.every(Boolean) ? limits.reduce((sum, limit) => sum + limit, 0) : 0;
}

/** @param {import("./api.js").Member | undefined} member */
const holdsData = (member) => member?.info.role === "master" && !member.error && member.info.group_shard !== "0";

/**
 * @param {Chart} chart
 * @param {number} now
 * @param {number} limit Of the memory; 0 for none.
 * @param {() => void} redraw
 */
function chart({ title, format, field }, now, limit, redraw) {
  const span = Math.max(20_000, now - (samples[0]?.time ?? now));
  const known = samples.filter((values) => values[field] !== null);
  const points = known.map((values) => ({ ...values, x: 100 - (100 * (now - values.time)) / span, value: values[field] }));
  const peak = Math.max(0, ...points.map((point) => point.value));
  let [line, area] = ["", ""];
  points.forEach(({ time, x, value }, at) => {
    const place = `${x.toFixed(2)} ${(97 - (85 * value) / (peak || 1)).toFixed(1)}`;
    const starts = at === 0 || time - points[at - 1].time > (now - time > FINE_MS ? COARSE_GAP_MS : FINE_GAP_MS);
    line += `${starts ? "M" : "L"}${place}`;
    area += starts ? `${at ? "V100Z" : ""}M${x} 100L${place}` : `L${place}`;
  });
  const hovered = points.find((point) => pointer !== null && point.x >= 100 * pointer);
  const shown = hovered ?? points.findLast((point) => now - point.time < FINE_GAP_MS);
  /** @param {PointerEvent & {currentTarget: Element}} event */
  const track = (event) => {
    const box = event.currentTarget.getBoundingClientRect();
    pointer = event.type === "pointerleave" ? null : (event.clientX - box.left) / box.width;
    redraw();
  };
  const when = hovered ? new Date(hovered.time).toLocaleTimeString() : `last ${duration(Math.round(span / 1000) * 1000)}`;
  const share = limit && shown ? ` of ${bytes(limit)} (${Math.round((100 * shown.memory) / limit)}%)` : " without a limit";
  const remark = shown && (field === "rate" ? ` + ${count(shown.monitoring)} monitoring` : field === "memory" && share);
  const aside = remark && h("span.aside.muted", {}, remark);
  return h(
    "figure.panel.chart",
    {},
    h("figcaption.muted", {}, title),
    h("p", {}, h("strong", {}, shown ? format(shown.value) : "–"), aside),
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
