// Requests to the console's server, and the types of its replies.

/** @typedef {Record<string, string>} Fields */

/**
 * @typedef {object} Member
 * @property {string} name
 * @property {string | null} machine The name that the findings of `redoubt node` use.
 * @property {boolean} is_sentinel
 * @property {string | null} error If set, the other fields are the last known ones.
 * @property {boolean} is_denied
 * @property {boolean} is_late It has missed a poll, which has not timed out yet.
 * @property {boolean} is_machine_up Another port of its machine answers.
 * @property {{name: string, state: string} | null} process
 * @property {number} time
 * @property {Fields} info
 * @property {string | null} follows
 * @property {number | null} lag Bytes.
 * @property {number} keys
 * @property {number} calls
 * @property {number} usec
 */

/**
 * @typedef {object} View What one sentinel says of a group.
 * @property {string} sentinel
 * @property {boolean} is_up
 * @property {string} master
 * @property {string[]} down
 * @property {Fields} fields
 * @property {boolean} has_history
 */

/**
 * @typedef {object} Status The verdict of `redoubt node`.
 * @property {"ok" | "degraded" | "blocked"} state
 * @property {number} machines
 * @property {{level: "failure" | "warning" | "note", code: string, text: string}[]} findings
 */

/** @typedef {{name: string, master: string, nodes: string[], views: View[], slots: [number, number][], status: Status | null}} Group */

/**
 * @typedef {object} State
 * @property {"sentinel" | "cluster" | "replication"} layout
 * @property {Group[]} groups
 * @property {Status | null} status
 * @property {Record<string, Member | undefined>} members
 * @property {Fields[]} migrations
 * @property {Record<string, number>} databases
 * @property {number} time
 * @property {string | null} user
 * @property {boolean} is_truncated
 * @property {Record<string, number | undefined>} rates The clients' commands per second, by node.
 * @property {{name: string | null, address: string, state: "routing" | "no master" | "down" | "", detail: string}[]} routers
 * @property {string | null} history_problem
 */

/**
 * @typedef {object} Failover
 * @property {string} group
 * @property {number} started
 * @property {number} duration
 * @property {"failover" | "switchover" | "unfinished" | "abandoned"} outcome
 * @property {string} old_master
 * @property {string | null} new_master
 * @property {string} detection
 * @property {string} election
 * @property {string} selection
 * @property {"none" | "possible" | "likely" | "unknown"} loss
 * @property {string} loss_reason
 * @property {[string, number][]} phases
 * @property {{time: number, sentinel: string, event: string, text: string}[]} steps
 * @property {number} omitted_steps
 * @property {boolean} is_polled It is a cluster's, and its times are those of the console's polls.
 * @property {string | null} aftermath
 * @property {string[]} missing The sentinels whose part is unknown.
 */

const TOKEN = "redoubt-session";

export class LoginNeeded extends Error {}

/** @param {unknown} error */
export const messageOf = (error) => (error instanceof Error ? error.message : String(error));

/**
 * A GET, or with a body a POST.
 * @param {string} path
 * @param {object} [body]
 */
export async function call(path, body) {
  const token = sessionStorage.getItem(TOKEN);
  const response = await fetch(`api/${path}`, {
    method: body ? "POST" : "GET",
    headers: { ...(token && { [TOKEN]: token }), ...(body && { "Content-Type": "application/json" }) },
    body: JSON.stringify(body),
    signal: AbortSignal.timeout(body ? 60_000 : 15_000),
  }).catch(() => {
    throw new Error("The console's server does not answer.");
  });
  if (response.ok) return response.json();
  if (response.status !== 401) throw new Error(await response.text());
  if (sessionStorage.getItem(TOKEN) === token) sessionStorage.removeItem(TOKEN);
  throw new LoginNeeded(await response.text());
}

/** @param {object} credentials */
export async function logIn(credentials) {
  sessionStorage.setItem(TOKEN, (await call("login", credentials)).token);
}

export async function logOut() {
  try {
    await call("logout", {});
  } finally {
    sessionStorage.removeItem(TOKEN);
    location.reload();
  }
}
