// The Data page: queues, memory by database and prefix, and the largest keys. A prefix opens to show its parts.

import { call } from "./api.js";
import { badge, bar, h, panel, table } from "./dom.js";
import { bytes, count, duration, nameOf, plural } from "./format.js";
import { errorBanners } from "./reports.js";

/** @import {State} from "./api.js" */
/** @typedef {{db: number, prefix: string | null, raw: number[], keys: number, bytes: number}} Usage */

/**
 * @typedef {object} Queue
 * @property {string} library
 * @property {string} name
 * @property {string | null} group
 * @property {number} db
 * @property {string} node
 * @property {number} depth
 * @property {number | null} age Seconds.
 * @property {number | null} growth
 * @property {number[]} depths
 */

/**
 * @typedef {object} Survey
 * @property {{db: number, bytes: number[]} | null} focus
 * @property {Usage[]} databases
 * @property {Usage[]} prefixes
 * @property {number} omitted_prefixes
 * @property {Usage[]} patterns
 * @property {{db: number, name: string, bytes: number, kind: string, node: string}[]} largest
 * @property {Queue[]} queues
 * @property {number} refused
 * @property {number} scanned
 * @property {number} keys
 * @property {boolean} is_complete
 * @property {boolean} is_truncated
 * @property {[string, string][]} errors
 */

/** @type {Survey | undefined} Of all keys. */
let whole;
/** @type {Survey | undefined} Of the prefix that was opened last. */
let part;

/** @typedef {{db: number, raw: number[]}} Place */

/**
 * The URL of a place: `#data/DB/HEX/HEX…`, with the opened prefixes from the outermost on.
 * @param {Place[]} path
 */
const urlOf = (path) =>
  ["#data", ...path.slice(0, 1).map(({ db }) => db), ...path.map(({ raw }) => raw.map((byte) => byte.toString(16).padStart(2, "0")).join(""))].join("/");

/** @returns {Place[]} */
function openedPath() {
  const [, db, ...prefixes] = /^#data\/\d{1,5}(\/([0-9a-f]{2}){1,200})+$/.test(location.hash) ? location.hash.split("/") : [];
  return prefixes.map((hex) => ({ db: Number(db), raw: (hex.match(/../g) ?? []).map((byte) => parseInt(byte, 16)) }));
}

function focus() {
  const last = openedPath().at(-1);
  return last ? { db: last.db, bytes: last.raw } : null;
}

export async function loadData() {
  /** @type {Survey} */
  const survey = await call("data", { focus: focus() });
  if (survey.focus) part = survey;
  else whole = survey;
}

/** @param {number[]} depths */
function trend(depths) {
  const peak = 1.25 * Math.max(1, ...depths);
  const places = depths.map((depth, at) => `${at} ${(19 - (18 * depth) / peak).toFixed(1)}`);
  const box = { viewBox: `0 0 ${Math.max(1, depths.length - 1)} 20`, preserveAspectRatio: "none", "aria-hidden": true };
  return h("svg.trend", box, h("path.area", { d: `M0 20L${places.join("L")}V20Z` }), h("path.line", { d: `M${places.join("L")}` }));
}

/** @param {number | null} perSecond */
function growth(perSecond) {
  if (perSecond === null) return badge("", "measuring");
  const perMinute = Math.round(60 * perSecond);
  return perMinute ? badge(perMinute > 0 ? "warn" : "good", `${perMinute > 0 ? "+" : "−"}${count(Math.abs(perMinute))} per min`) : badge("", "steady");
}

/** @param {State} state */
export function dataPage(state) {
  const [path, opened] = [openedPath(), focus()];
  const isCurrent = part?.focus?.db === opened?.db && String(part?.focus?.bytes) === String(opened?.bytes);
  const survey = opened ? isCurrent && part : whole;
  /**
   * @param {string} text
   * @param {Place[]} target
   */
  const link = (text, target) => h("button.link", { onclick: () => (location.hash = urlOf(target)) }, h("code", {}, text));
  const title = h("h1", {}, "Data");
  const steps = path.map(({ raw }, at) => link(new TextDecoder().decode(Uint8Array.from(raw)), path.slice(0, at + 1)));
  const trail = opened && h("p.trail", {}, link("All keys", []), h("span.muted", {}, `› db ${opened.db}`), steps.flatMap((step) => ["›", step]));
  if (!survey) return [h("header", {}, title), trail, h("p.panel.empty", {}, "Sampling…")];
  const { databases, prefixes, largest, is_complete, scanned, keys, refused, errors } = survey;
  const total = databases.reduce((sum, usage) => sum + usage.bytes, 0);
  const about = is_complete ? "" : "≈ ";
  const hasSeveralMasters = state.groups.length > 1;
  /** @param {{db: number, node?: string}} place */
  const where = ({ db, node }) => h("span.muted", {}, `db ${db}${node && hasSeveralMasters ? ` · ${nameOf(state, node)}` : ""}`);
  /** @param {Usage} usage */
  const figures = (usage) => [
    about + (usage.keys < 1000 ? plural(Math.round(usage.keys), "key") : `${count(usage.keys)} keys`),
    h("b", {}, about + bytes(usage.bytes)),
    bar(usage.bytes / (total || 1)),
  ];
  const queues = survey.queues
    .toSorted((a, b) => a.library.localeCompare(b.library) || a.name.localeCompare(b.name) || a.db - b.db)
    .map((one) => [
      h("code", {}, one.group === null ? one.name : `${one.name} (${one.group})`),
      one.library,
      where(one),
      h("span", {}, h("b", {}, plural(one.depth, "job")), one.age !== null && h("span.muted", {}, `, the next for ${duration(1000 * one.age)}`)),
      growth(one.growth),
      trend(one.depths),
    ]);
  const byDatabase = databases.map((usage) => [`db ${usage.db}`, ...figures(usage)]);
  const others = () => h("span.muted", {}, "Other keys");
  const byPrefix = prefixes.map((usage) => [usage.prefix === null ? others() : link(usage.prefix, [...path, usage]), where(usage), ...figures(usage)]);
  const byPattern = survey.patterns.map((usage) => [usage.prefix === null ? others() : h("code", {}, usage.prefix), ...figures(usage)]);
  const byKey = largest.map((key) => [h("code", {}, key.name), where(key), key.kind, h("b", {}, bytes(key.bytes))]);
  const progress = is_complete ? `${plural(scanned, "key")} scanned` : `Estimated from ${count(scanned)} of ${count(keys)} keys so far`;
  const omitted = survey.omitted_prefixes > 0 && h("small.muted", {}, `${survey.omitted_prefixes} smaller ones are not shown`);
  const noQueue = `No queue of Celery, RQ, Sidekiq or BullMQ, and no stream group, was found${is_complete ? "" : " so far"}.`;
  const panels = [
    !opened && panel(
      "Queues",
      [],
      queues.length ? table(["Queue", "Library", "Database", "Waiting", "Growth", "Last minute"], queues) : h("p.muted", {}, noQueue),
    ),
    h(
      "div.columns",
      {},
      h(
        "div.stack",
        {},
        opened
          ? panel("Memory by pattern", [], table(["Pattern", "Keys", "Memory", "Share"], byPattern))
          : panel("Memory by database", [], table(["Database", "Keys", "Memory", "Share"], byDatabase)),
        panel("Memory by prefix", [omitted], table(["Prefix", "Database", "Keys", "Memory", "Share"], byPrefix)),
      ),
      panel(`Largest keys${is_complete ? "" : " so far"}`, [], table(["Key", "Database", "Type", "Memory"], byKey)),
    ),
  ];
  return [
    h("header", {}, title, h("span.muted", {}, progress)),
    trail,
    ...errorBanners(state, errors),
    refused > 0 && h("p.banner.warn", {}, `${plural(refused, "key")} that this user may not read ${refused === 1 ? "is" : "are"} left out.`),
    survey.is_truncated && h("p.banner.warn", {}, "The console has reached its limit of databases. Some are not scanned."),
    ...(databases.length || queues.length ? panels : [!errors.length && !refused && h("p.panel.empty", {}, is_complete ? "There are no keys." : "Sampling…")]),
  ];
}
