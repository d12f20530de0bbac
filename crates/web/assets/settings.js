// The nodes' users and settings, and those that a failover or a restart would change.

import { call, messageOf } from "./api.js";
import { trouble } from "./diagram.js";
import { badge, h, panel, table } from "./dom.js";
import { dateTime, nameOf } from "./format.js";
import { errorBanners } from "./reports.js";

/** @import {Group, State} from "./api.js" */
/** @typedef {{rows: Record<string, {value: string, nodes: string[]}[] | undefined>, nodes: string[], errors: [string, string][]}} Table */

const MAIN = [
  "appendfsync",
  "appendonly",
  "eviction-databases",
  "maxclients",
  "maxmemory",
  "maxmemory-policy",
  "min-replicas-to-write",
  "notify-keyspace-events",
  "replication-mode",
  "save",
  "sync-min-copies",
  "timeout",
];

/** @type {{time?: number, settings?: {users: Table, directives: Table}, error?: string} | undefined} Has no time while it runs. */
let reading;

export const forgetSettings = () => (reading = undefined);

/**
 * Compares each node with its master, and a shard's master with the first shard's.
 * @param {State} state
 * @param {Group} group
 */
export function settingsBanner(state, group) {
  /** @param {string} node */
  const infoOf = (node) => (trouble(state.members[node]) ? undefined : state.members[node]?.info) ?? {};
  const first = (state.layout === "cluster" && state.groups[0]?.master) || group.master;
  const notes = group.nodes.flatMap((node) => {
    const model = node === group.master ? first : group.master;
    const [own, other, name] = [infoOf(node), infoOf(model), nameOf(state, node)];
    const differing = ["users", "settings"].filter((kind) => {
      const digests = [own[`${kind}_digest`], other[`${kind}_digest`]];
      return digests.every(Boolean) && digests[0] !== digests[1];
    });
    const unsaved = [own.users_unsaved === "1" && "users", own.settings_unsaved_names?.replaceAll(",", ", ")].filter(Boolean);
    return [
      differing.length > 0 && `${name} has other ${differing.join(" and ")} than ${nameOf(state, model)}.`,
      unsaved.length > 0 && `${name} has not saved its changes to ${unsaved.join(", ")}.`,
      own.group_settings === "waiting" && `${name} is waiting for the group's users and settings.`,
    ].filter(Boolean);
  });
  return notes.length > 0 && h("p.banner.warn", {}, `${notes.join(" ")} The Doctor page has the details.`);
}

/**
 * @param {State} state
 * @param {Table} source
 * @param {string} name
 * @param {string} tone That of a difference between nodes.
 */
function row(state, source, name, tone) {
  const variants = source.rows[name] ?? [];
  const isSame = variants.length === 1 && variants[0].nodes.length === source.nodes.length;
  const lines = variants.map(({ value, nodes }) =>
    h("p", {}, h("code", {}, value), !isSame && h("small.muted", {}, ` on ${nodes.map((node) => nameOf(state, node)).join(", ")}`)),
  );
  return [h("span", {}, h("b", {}, name), !isSame && " ", !isSame && badge(tone, "differs")), h("div", {}, lines)];
}

/**
 * @param {State} state
 * @param {() => void} redraw
 */
export function settingsPage(state, redraw) {
  const load = async () => {
    const own = (reading = { settings: reading?.settings });
    queueMicrotask(redraw);
    try {
      Object.assign(own, { settings: await call("settings"), time: Date.now() });
    } catch (error) {
      Object.assign(own, { settings: undefined, error: messageOf(error), time: Date.now() });
    }
    redraw();
  };
  if (!reading) load();
  const { time, settings, error } = reading ?? {};
  const again = h("button.end", { onclick: load, disabled: !time }, "Read again");
  const header = h("header", {}, h("h1", {}, "Users and settings"), h("span.muted", {}, time ? `Read ${dateTime(time)}` : ""), again);
  if (!settings) return [header, h(error ? "p.banner.bad" : "p.panel.empty", {}, error ?? "Asking every data node…")];
  const { users, directives } = settings;
  const names = Object.keys(directives.rows);
  const userRows = Object.keys(users.rows).map((name) => row(state, users, name, "warn"));
  const mainRows = names.filter((name) => MAIN.includes(name)).map((name) => row(state, directives, name, "warn"));
  const otherRows = names.filter((name) => !MAIN.includes(name)).map((name) => row(state, directives, name, ""));
  const isShared = Object.values(state.members).some((member) => member?.info.group_settings);
  const scope = h("small.muted", {}, isShared ? "shared by the group" : "each node has its own");
  return [
    header,
    ...state.groups.map((group) => settingsBanner(state, group)),
    panel("Users", [scope], errorBanners(state, users.errors), userRows.length > 0 && table(["User", "Rules"], userRows)),
    panel("Main settings", [], errorBanners(state, directives.errors), mainRows.length > 0 && table(["Directive", "Value"], mainRows)),
    otherRows.length > 0 &&
      h("details.panel", {}, h("summary", {}, h("b", {}, `${otherRows.length} other settings`)), table(["Directive", "Value"], otherRows)),
  ];
}
