// Each failover with its phases, its explanation and its events.

import { badge, facts, h, table } from "./dom.js";
import { dateTime, duration, nameOf } from "./format.js";

/** @import {Failover, State} from "./api.js" */

const OUTCOMES = { failover: "Failover", switchover: "Switchover", unfinished: "No new master yet", abandoned: "No failover" };
const LOSSES = {
  none: ["good", "No writes lost"],
  possible: ["warn", "Writes may be lost"],
  likely: ["bad", "Writes probably lost"],
  unknown: ["", "Loss unknown"],
};
const PHASES = ["Detection", "Quorum", "Election", "Selection", "Promotion", "Announcement", "Remainder"];

/** @param {Failover} failover */
function heading({ outcome, group, old_master, new_master, loss, started, duration: ms, is_polled }) {
  const time = is_polled ? `within ${duration(Math.ceil(ms / 100) * 100)}` : `in ${duration(ms)}`;
  return [
    h("h2", {}, `${OUTCOMES[outcome]}${new_master ? ` ${time}` : ""}`),
    h("span", {}, `${group}: ${old_master}${new_master ? ` → ${new_master}` : ""}`),
    (new_master || loss !== "unknown") && badge(LOSSES[loss][0], LOSSES[loss][1]),
    h("small.muted.end", {}, dateTime(started)),
  ];
}

/** @param {Failover} failover */
function explanation({ phases, detection, election, selection, loss_reason, aftermath, missing }) {
  let end = 0;
  const bars = phases.map(([name, ms]) => {
    end += ms;
    return h(`rect.color-${PHASES.indexOf(name)}`, { x: end - ms, width: ms, height: 1 }, h("title", {}, name));
  });
  const legend = phases.map(([name, ms]) =>
    h("li", {}, h(`i.swatch.color-${PHASES.indexOf(name)}`), `${name} `, h("b", {}, ms ? duration(ms) : "<1 ms")),
  );
  return [
    end > 0 && h("svg.phases", { viewBox: `0 0 ${end} 1`, preserveAspectRatio: "none", "aria-hidden": true }, bars),
    end > 0 && h("ul.legend", {}, legend),
    facts([
      ["What was detected?", detection],
      ["Who voted?", election],
      ["Why this replica?", selection],
      ["Were writes lost?", loss_reason],
      ["What was left?", aftermath],
      ["What is missing?", missing.length > 0 && `The history of ${missing.join(", ")}, which may have been down or has restarted since.`],
    ]),
  ];
}

/** @param {Failover[]} failovers */
export function latestFailover(failovers) {
  const latest = failovers.find((failover) => failover.outcome !== "abandoned");
  const link = h("a", { href: "#failovers" }, "Timeline");
  return latest && h("section.panel.failover", {}, h("header", {}, heading(latest), link), explanation(latest));
}

/**
 * @param {State} state
 * @param {Failover[]} failovers
 */
export function failoverPage(state, failovers) {
  const silent = state.groups.flatMap((group) => group.views).filter((view) => !view.has_history);
  const names = [...new Set(silent.map((view) => nameOf(state, view.sentinel)))].join(", ");
  const panels = failovers.map((failover, index) => {
    const rows = failover.steps.map(({ time, sentinel, text, event }) => [
      `${time < failover.started ? "−" : "+"}${Math.abs(time - failover.started).toLocaleString("en")} ms`,
      sentinel,
      text,
      h("code.muted", {}, event),
    ]);
    return h(
      "details.panel.failover",
      { "data-key": failover.steps[0]?.time ?? failover.started, open: index === 0 },
      h("summary", {}, heading(failover)),
      explanation(failover),
      table(["Time", failover.is_polled ? "Node" : "Sentinel", "Step", "Event"], rows),
      failover.omitted_steps > 0 && h("p.muted", {}, `${failover.omitted_steps} steps in the middle are not shown.`),
    );
  });
  const [source, nothing] = {
    sentinel: ["Merged from all sentinels, newest first", "No failover is on record."],
    cluster: ["As the console's polls saw them, newest first", "No failover has happened while the console was watching."],
    replication: ["", "This deployment has no sentinels, so nothing fails over by itself."],
  }[state.layout];
  return [
    h("header", {}, h("h1", {}, "Failovers"), h("span.muted", {}, source)),
    names && h("p.banner.warn", {}, `Timelines may be incomplete: SENTINEL HISTORY is not available from ${names}.`),
    state.layout === "cluster" && h("p.banner.off", {}, "Failovers that happened while this console was not running are missing."),
    ...(panels.length ? panels : [h("p.panel.empty", {}, nothing)]),
  ];
}
