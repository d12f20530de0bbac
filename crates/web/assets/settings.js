// Users and settings that a failover or a restart would change.

import { trouble } from "./diagram.js";
import { h } from "./dom.js";
import { nameOf } from "./format.js";

/** @import {Group, State} from "./api.js" */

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
