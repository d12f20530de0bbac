// The first page: health, charts and a panel for each group or shard.

import { switchoverButton } from "./actions.js";
import { chartPickers, charts } from "./charts.js";
import { diagram, linkOf, opinion, sentinelCards, trouble } from "./diagram.js";
import { badge, h, panel } from "./dom.js";
import { latestFailover } from "./failovers.js";
import { nameOf, plural } from "./format.js";
import { servicePanels } from "./services.js";
import { settingsBanner } from "./settings.js";
import { SLOTS, colorOf, databasesIn, slotCount, slotPanel } from "./slots.js";

/** @import {Failover, Group, State, Status} from "./api.js" */

const TITLES = { sentinel: "Sentinel", cluster: "Cluster", replication: "Replication" };

/**
 * A group's replication mode as its master reports it, or else as a sentinel or replica does.
 * @param {State} state
 * @param {Group} group
 */
function modeOf(state, group) {
  const live = [group.master, ...group.nodes].map((address) => state.members[address]).filter((node) => !trouble(node));
  const hasMaster = !trouble(state.members[group.master]);
  const info = (hasMaster ? live[0] : (live.find((node) => node?.info.sync_reason) ?? live[0]))?.info ?? {};
  const views = group.views.map((view) => view.fields).filter((fields) => fields["replication-mode"] === "sync");
  const view = views.find((fields) => fields["sync-reason"]) ?? views[0] ?? {};
  const isSync = (info.replication_mode ?? view["replication-mode"]) === "sync";
  const isBlocked = isSync && (!hasMaster || info.sync_state === "blocked");
  // Only a sentinel knows why an election does not finish.
  const [reason, detail, remedy] = ["reason", "detail", "remedy"].map((field) =>
    view["sync-reason"] && (isBlocked || !info.sync_reason) ? view[`sync-${field}`] : info[`sync_${field}`],
  );
  return {
    name: isSync ? "sync" : live.length ? "async" : "",
    tone: isBlocked ? "bad" : reason || info.sync_state === "degraded" ? "warn" : isSync ? "good" : "",
    // Without a master, the last record counts copies that may be gone.
    copies: isSync && hasMaster && (info.sync_copies ?? view["sync-copies"]),
    minimum: info.sync_min_copies,
    pending: info.replication_mode_pending,
    lossEpoch: Number(info.sync_possible_loss_epoch),
    reason,
    detail,
    remedy,
    whyAsync: info.async_reason && group.nodes.length > 1 && `${info.async_detail} ${info.async_remedy}`,
  };
}

const BANNERS = { failure: "p.banner.bad", warning: "p.banner.warn", note: "p.banner.off" };

/** @param {Status | null} status */
const findingBanners = (status) =>
  (status?.findings ?? []).map(({ level, code, text }) => h(BANNERS[code === "out-of-memory" ? "warning" : level], {}, text));

/**
 * @param {State} state
 * @param {Group} group
 */
const isSpare = (state, group) => state.members[group.master]?.info.group_shard === "0";

/** @param {State} state */
const servingGroups = (state) =>
  state.groups.filter((group) => state.layout === "replication" || group.views.length || group.slots.length);

/**
 * A warning if nothing could replace a group's master.
 * @param {State} state
 * @param {Group} group
 */
function lastCopyBanner(state, group) {
  const isRunning = (/** @type {string} */ node) => !trouble(state.members[node]) || state.members[node]?.is_denied;
  const replicas = group.nodes.filter((node) => node !== group.master);
  if (!(group.slots.length || group.views.length) || !isRunning(group.master) || replicas.some(isRunning)) return null;
  const headline = `${group.name} ${replicas.length ? "has lost its last replica" : "has no replica"}.`;
  const stake = group.slots.length ? `its ${plural(slotCount([group]), "slot")} go offline` : "the group goes offline";
  return h("p.banner.warn", {}, h("b", {}, headline), ` If ${nameOf(state, group.master)} fails, ${stake}.`);
}

/** @param {import("./api.js").Member | undefined} member */
const isFull = (member) =>
  member?.info.maxmemory_policy === "noeviction" && +member.info.maxmemory > 0 && +member.info.used_memory >= +member.info.maxmemory;

/**
 * The tone and word for the whole deployment. For `redoubt node` that is the verdict, unless the console lacks a report to show.
 * @param {State} state
 */
export function health(state) {
  const verdicts = [state, ...state.groups].flatMap(({ status }) => status ?? []);
  if (!verdicts.length) return separateHealth(state);
  if (verdicts.some((status) => status.state === "blocked")) return ["bad", "Writes blocked"];
  if (verdicts.some((status) => status.findings.some(({ code }) => code === "out-of-memory"))) return ["warn", "Out of memory"];
  if (verdicts.some((status) => status.state === "degraded")) return ["warn", "Degraded"];
  const isSilent = (/** @type {string} */ node) => trouble(state.members[node]) && !state.members[node]?.is_denied;
  const isMachine = (/** @type {string} */ node) => state.members[node]?.machine && state.members[node].info.sync_reason !== "standby";
  const awaited = servingGroups(state).flatMap((group) => group.nodes.filter((node) => node === group.master || isMachine(node)));
  return awaited.some(isSilent) ? ["warn", "Not answering"] : ["good", "Healthy"];
}

/**
 * The same for separate servers, which publish no verdict.
 * @param {State} state
 */
function separateHealth(state) {
  const serving = servingGroups(state);
  const masters = serving.map((group) => state.members[group.master]);
  if (masters.some((master) => trouble(master) && !master?.is_denied)) return ["bad", "Master unavailable"];
  if (state.layout === "cluster" && slotCount(serving) < SLOTS) return ["bad", "Slots unassigned"];
  if (masters.some((master) => master?.info.cluster_state === "fail")) return ["bad", "Cluster down"];
  if (serving.some((group) => modeOf(state, group).tone === "bad")) return ["bad", "Writes blocked"];
  if (masters.some(isFull)) return ["warn", "Out of memory"];
  const isDegraded = state.groups.some(
    (group) =>
      trouble(state.members[group.master]) ||
      state.members[group.master]?.follows ||
      modeOf(state, group).tone === "warn" ||
      group.nodes.some((node) => node !== group.master && linkOf(state, group, node)[0] !== "good") ||
      group.views.some((view) => view.down.length || opinion(state, group, view)[0] !== "good"),
  );
  const hasBadRouter = state.routers.some((router) => router.state && router.state !== "routing");
  return isDegraded || hasBadRouter ? ["warn", "Degraded"] : ["good", "Healthy"];
}

/**
 * @param {State} state
 * @param {Group} group
 * @param {number} index
 */
function groupPanel(state, group, index) {
  const { name, tone, copies, minimum, pending, lossEpoch, reason, detail, remedy, whyAsync } = modeOf(state, group);
  const verdict = group.status ?? state.status;
  const headline = tone === "bad" ? "Writes are blocked" : pending ? `The change to ${pending} is pending` : "Degraded";
  const whole = databasesIn(state, group.slots);
  const notes = [
    group.slots.length > 0 && plural(slotCount([group]), "slot"),
    whole.length > 0 && `${whole.length === 1 ? "database" : "databases"} ${whole.join(", ")}`,
    copies && `${copies} in-sync ${copies === "1" ? "copy" : "copies"}${minimum ? `, minimum ${minimum}` : ""}`,
  ];
  return panel(
    group.name,
    [
      group.slots.length > 0 && h(`i.swatch.${colorOf(index)}`),
      name && badge(tone, name),
      h("small.muted", {}, notes.filter(Boolean).join(" · ")),
      switchoverButton(state, group),
    ],
    ...findingBanners(group.status),
    !verdict && reason && h(`div.banner.${tone}`, {}, h("b", {}, `${headline} (${reason})`), h("p", {}, detail), h("p", {}, remedy)),
    whyAsync && h("div.banner.warn", {}, h("b", {}, "A failover can lose writes"), h("p", {}, whyAsync)),
    !verdict && lossEpoch > 0 && h("p.banner.warn", {}, `Epoch ${lossEpoch} began with possible data loss.`),
    lastCopyBanner(state, group),
    settingsBanner(state, group),
    diagram(state, group),
  );
}

/**
 * @param {State} state
 * @param {Failover[]} failovers
 * @param {() => void} redraw
 */
export function overview(state, failovers, redraw) {
  const totals = Object.entries({
    shard: state.groups.filter((group) => group.slots.length).length,
    "data node": state.groups.flatMap((group) => group.nodes).length,
    sentinel: new Set(state.groups.flatMap((group) => group.views.map((view) => view.sentinel))).size,
    router: state.routers.length,
  });
  const spares = state.groups.filter((group) => isSpare(state, group)).map((group) => nameOf(state, group.master));
  const machines = state.status?.machines ?? state.groups.reduce((sum, group) => sum + (group.status?.machines ?? 0), 0);
  const parts = totals.filter(([, total]) => total).map(([noun, total]) => plural(total, noun));
  const [title, summary] = machines ? ["Group", [plural(machines, "machine")]] : [TITLES[state.layout], parts];
  const groups = state.groups.map((group, index) => {
    if (isSpare(state, group)) return null;
    const nodes = groupPanel(state, group, index);
    if (!group.views.length || group.status) return nodes;
    const quorum = group.views.find((view) => view.is_up)?.fields.quorum;
    const cards = h("div.stack", {}, sentinelCards(state, group));
    return h("div.watched", {}, nodes, panel("Sentinels", [quorum && h("small.muted", {}, `quorum ${quorum}`)], cards));
  });
  const problems = state.groups.flatMap((group) => {
    const failed = group.nodes.filter((node) => trouble(state.members[node]));
    const notes = failed.map((node) => `${nameOf(state, node)} ${trouble(state.members[node])}`);
    if (modeOf(state, group).tone === "bad" && !isSpare(state, group)) notes.push("writes blocked");
    if (notes.length && lastCopyBanner(state, group)) notes.push("no replica left");
    return notes.length ? [h("p", {}, h("b", {}, `${group.name}: `), notes.join(", "))] : [];
  });
  const hasControl = Object.values(state.members).some((member) => member?.process);
  return [
    h("header", {}, h("h1", {}, title), h("span.muted", {}, summary.join(" · ")), chartPickers(state, redraw)),
    state.is_truncated && h("p.banner.warn", {}, "The console has reached its limit of members. Some are not polled."),
    state.history_problem && h("p.banner.warn", {}, state.history_problem),
    groups.length > 3 && problems.length > 0 && h("div.banner.warn", {}, problems),
    ...findingBanners(state.status),
    charts(state, redraw),
    ...(state.layout === "cluster" ? [slotPanel(state), h("div.shards", {}, groups)] : groups),
    spares.length > 0 && panel("Spares", [], h("p", {}, spares.join(", "))),
    latestFailover(failovers),
    servicePanels(state, servingGroups(state), machines ? "Client ports" : "Routers"),
    h("small.muted", {}, `Select a member to see its details${hasControl ? ", or to kill, pause or start it" : ""}.`),
  ];
}
