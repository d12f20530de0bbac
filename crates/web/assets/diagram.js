// A group's replication tree, and what each sentinel sees.

import { showMember } from "./actions.js";
import { badge, h } from "./dom.js";
import { bytes, count, nameOf } from "./format.js";

/** @import {Group, Member, State, View} from "./api.js" */

/**
 * A word for why a member does not work, or nothing.
 * @param {Member | undefined} member
 */
export function trouble(member) {
  const process = member?.process?.state ?? "";
  if (["paused", "killed", "exited"].includes(process)) return process;
  if (!member) return "not polled";
  if (member.is_denied) return "no access";
  if (member.error) return member.error.startsWith("BUSY") ? "busy" : member.is_machine_up ? "not serving" : "down";
  if (member.is_late) return "not answering";
  return member.info.loading === "1" ? "loading" : "";
}

/**
 * The tone and label of the link above a node.
 * @param {State} state
 * @param {Group} group
 * @param {string} address
 */
export function linkOf(state, group, address) {
  const node = state.members[address];
  if (node?.info.master_sync_in_progress === "1" && !node.error) return ["warn", "full sync"];
  if (!node || trouble(node)) return ["off", "no report"];
  if (!node.follows) return ["bad", "second master"];
  if (node.info.master_link_status !== "up") return ["bad", "link down"];
  // An address that the console cannot reach may be another name of the master.
  const isForeign = !group.nodes.includes(node.follows) && state.members[node.follows]?.error === null;
  if (isForeign) return ["bad", "other master"];
  if (node.info.sync_reason === "standby") return ["good", "standby"];
  if (node.info.replication_mode === "sync" && node.info.sync_member === "0") return ["warn", "not in sync"];
  return ["good", node.lag === null ? "link up" : `lag ${bytes(node.lag)}`];
}

/**
 * @param {State} state
 * @param {Group} group
 */
export function diagram(state, group) {
  /** @param {string} address */
  const upstream = (address) => (trouble(state.members[address]) ? "" : (state.members[address]?.follows ?? ""));
  /** @type {Map<string, string>} */
  const parents = new Map([[group.master, ""]]);
  for (const parent of parents.keys()) {
    for (const node of group.nodes) if (!parents.has(node) && upstream(node) === parent) parents.set(node, parent);
  }
  /** @type {(address: string) => Element[]} */
  const subtree = (address) => {
    const children = group.nodes.filter((node) => (parents.get(node) ?? group.master) === address);
    const branches = children.map((child) => {
      const [tone, label] = linkOf(state, group, child);
      return h(`li.${tone}`, {}, h("span.link", {}, label), subtree(child));
    });
    return [nodeCard(state, group, address), h("ul", {}, branches)];
  };
  const shape = group.nodes.length > 4 ? "many" : state.layout === "cluster" ? "" : "few";
  return h(`div.tree.${shape}`, {}, subtree(group.master));
}

/**
 * @param {State} state
 * @param {Group} group
 * @param {string} address
 */
function nodeCard(state, group, address) {
  const node = state.members[address];
  const [problem, role] = [trouble(node), node?.follows ? "replica" : "master"];
  const keys = node?.keys === 1 ? "1 key" : `${count(node?.keys ?? 0)} keys`;
  const rate = state.rates[address];
  const figures =
    node && !problem
      ? [`${rate === undefined ? "–" : count(rate)} ops/s`, keys, bytes(+node.info.used_memory)]
      : [node?.error && node.is_machine_up ? "Its machine runs, but turns clients away" : (node?.error ?? problem)];
  const votes = group.views.map((view) => {
    const [tone, verdict] = !view.is_up ? ["off", "unknown"] : view.down.includes(address) ? ["bad", "down"] : ["good", "up"];
    return h(`i.dot.${tone}`, { title: `${nameOf(state, view.sentinel)}: ${verdict}` });
  });
  const seenUp = group.views.filter((view) => view.is_up && !view.down.includes(address)).length;
  return h(
    `button.node.${problem ? "failed" : role}`,
    { "data-key": address, onclick: () => showMember(state, address) },
    h("span.row", {}, h("b", {}, nameOf(state, address)), badge(problem ? "bad" : node?.follows ? "" : "accent", problem || role)),
    h("small.muted", {}, figures.join(" · ")),
    node?.process && node.machine && h("small.muted", {}, node.machine),
    node?.info.group_zone && h("small.muted", {}, `Zone ${node.info.group_zone}`),
    votes.length > 0 && h("small.muted.votes", {}, votes, `up for ${seenUp} of ${votes.length} sentinels`),
  );
}

/**
 * The tone and summary of a sentinel's view.
 * @param {State} state
 * @param {Group} group
 * @param {View} view
 */
export function opinion(state, group, view) {
  const problem = trouble(state.members[view.sentinel]);
  if (problem || !view.is_up) return ["bad", problem || "not monitoring"];
  if (view.fields.flags.includes("failover_in_progress")) return ["warn", "failing over"];
  if (view.down.includes(view.master)) return ["bad", "master down"];
  if (view.master !== group.master) return ["warn", "disagrees"];
  return view.fields["sync-voter"] === "0" ? ["warn", "not a voter"] : ["good", "agrees"];
}

/**
 * @param {State} state
 * @param {Group} group
 */
export function sentinelCards(state, group) {
  return group.views.map((view) => {
    const [tone, summary] = opinion(state, group, view);
    const down = view.down.map((address) => nameOf(state, address)).join(", ");
    const master = `Master ${nameOf(state, view.master)} · epoch ${view.fields["sync-epoch"] ?? view.fields["config-epoch"]}`;
    return h(
      `button.node.sentinel.${view.is_up ? "" : "failed"}`,
      { "data-key": view.sentinel, onclick: () => showMember(state, view.sentinel) },
      h("span.row", {}, h("b", {}, nameOf(state, view.sentinel)), badge(tone, summary)),
      h("small.muted", {}, view.is_up ? master : state.members[view.sentinel]?.error, down && ` · down:\u00a0${down}`),
    );
  });
}
