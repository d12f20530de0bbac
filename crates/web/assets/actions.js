// The dialogs: a member's details with its process controls, and the confirmation of a switchover.

import { call, messageOf } from "./api.js";
import { byId, facts, h, say } from "./dom.js";
import { bytes, duration, nameOf } from "./format.js";

/** @import {Group, State} from "./api.js" */
/** @import {Child} from "./dom.js" */

/** @type {Record<string, string[] | undefined>} */
const ACTIONS = { paused: ["Resume", "Kill"], killed: ["Start"], exited: ["Start"], waiting: [] };

const dialog = /** @type {HTMLDialogElement} */ (byId("dialog"));
let toastTimer = 0;

export const closeDialog = () => dialog.close();

/**
 * @param {string} title
 * @param {Child[]} body
 * @param {string} dismiss
 * @param {Child[]} buttons
 */
function open(title, body, dismiss, buttons) {
  dialog.replaceChildren(
    h("h2", { id: "dialog-title" }, title),
    h("div.stack", {}, body, h("p.banner.bad", { id: "dialog-error", role: "alert", hidden: true })),
    h("footer", {}, h("button", { autofocus: true, onclick: closeDialog }, dismiss), buttons),
  );
  dialog.showModal();
}

/**
 * @param {string} path
 * @param {object} order
 */
async function send(path, order) {
  const buttons = dialog.querySelectorAll("button");
  buttons.forEach((button) => (button.disabled = true));
  try {
    say("toast", (await call(path, order)).message);
    clearTimeout(toastTimer);
    toastTimer = setTimeout(() => say("toast", ""), 4000);
    closeDialog();
  } catch (error) {
    say("dialog-error", messageOf(error));
    buttons.forEach((button) => (button.disabled = false));
  }
}

/**
 * @param {State} state
 * @param {string} address
 */
export function showMember(state, address) {
  const member = state.members[address];
  if (!member) return;
  const { process } = member;
  const info = member.error ? {} : member.info;
  const product = ["Redoubt", "Valkey", "Redis"].find((name) => info[`${name.toLowerCase()}_version`]);
  const limit = +info.maxmemory ? ` of ${bytes(+info.maxmemory)}` : "";
  const details = facts([
    [member.machine ? "Data port" : "Address", address],
    ["Process", process?.state],
    ["Error", member.error],
    ["Version", product && `${product} ${info[`${product.toLowerCase()}_version`]}`],
    ["Uptime", info.uptime_in_seconds && duration(1000 * +info.uptime_in_seconds)],
    ["Clients", info.connected_clients],
    ["Memory", info.used_memory && bytes(+info.used_memory) + limit],
    ["Follows", !member.error && member.follows && nameOf(state, member.follows)],
    ["Replication offset", info.master_repl_offset],
    ["Commit offset", info.sync_commit_offset],
    ["Sync state", info.sync_detail || info.sync_state],
    ["Remedy", info.sync_remedy],
  ]);
  const buttons = (process ? (ACTIONS[process.state] ?? ["Pause", "Kill"]) : []).map((label) => {
    const onclick = () => send("process", { action: label.toLowerCase(), name: process?.name });
    return h(label === "Kill" ? "button.danger" : "button.primary", { onclick }, label);
  });
  open(nameOf(state, address), [details], "Close", buttons);
}

/**
 * @param {State} state
 * @param {Group} group
 */
export function switchoverButton(state, group) {
  if (!group.views.length && !group.slots.length) return null;
  const master = state.members[group.master];
  const isSyncMachine = Boolean(master?.machine) && master?.info.replication_mode === "sync";
  const isChosenHere = isSyncMachine || group.slots.length > 0;
  const replicas = group.nodes.filter((address) => {
    const node = state.members[address];
    return node?.error === null && node.info.master_link_status === "up" && (!isSyncMachine || node.info.sync_member === "1");
  });
  const onclick = () => {
    const options = replicas.map((value) => h("option", { value }, nameOf(state, value)));
    const choice = /** @type {HTMLSelectElement} */ (h("select", {}, options));
    const confirm = () => send("switchover", { group: group.name, master: group.master, replica: isChosenHere ? choice.value : null });
    const effect = "pauses writes until the replica has all of them, and then becomes a replica itself.";
    const body = [
      h("p", {}, h("b", {}, nameOf(state, group.master)), ` ${effect} Clients move to the new master.`),
      isChosenHere ? h("label", {}, "New master", choice) : h("p.muted", {}, "The sentinels choose the replica."),
    ];
    open(`Switch over ${group.name}?`, body, "Cancel", [h("button.primary", { onclick: confirm }, "Switch over")]);
  };
  const disabled = !replicas.length || master?.error !== null;
  return h("button.end", { onclick, disabled, title: disabled && "Needs a master with a connected replica" }, "Switch over…");
}
