// Builds and updates elements. Strings always become text nodes, never markup.

/** @typedef {Node | string | false | null | undefined} Child */
/** @typedef {Record<string, string | number | boolean | ((event: any) => unknown)>} Attributes */

const SVG_TAGS = new Set(["svg", "path", "rect", "line", "title"]);
const HANDLERS = ["onclick", "onchange", "onpointermove", "onpointerleave"];

/**
 * @param {string} selector A tag with classes, such as `p.muted`.
 * @param {Attributes} attributes
 * @param {(Child | Child[])[]} children
 * @returns {Element}
 */
export function h(selector, attributes = {}, ...children) {
  const [tag, ...classes] = selector.split(".");
  const element = SVG_TAGS.has(tag)
    ? document.createElementNS("http://www.w3.org/2000/svg", tag)
    : document.createElement(tag);
  element.classList.add(...classes.filter(Boolean));
  for (const [name, value] of Object.entries(attributes)) {
    if (HANDLERS.includes(name)) Reflect.set(element, name, value);
    else if (value !== false) element.setAttribute(name, String(value));
  }
  for (const child of children.flat()) if (child) element.append(child);
  return element;
}

/** @param {string} id */
export const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/**
 * Shows a message, or hides its element if there is none.
 * @param {string} id
 * @param {string} text
 */
export function say(id, text) {
  if (byId(id).textContent !== text) byId(id).textContent = text;
  byId(id).hidden = !text;
}

/**
 * Updates the children of `parent` in place, which preserves focus, selection and open `details`.
 * @param {Element} parent
 * @param {Child[]} children
 */
export function render(parent, children) {
  const wanted = [...h("div", {}, children).childNodes];
  while (parent.childNodes.length > wanted.length) parent.lastChild?.remove();
  wanted.forEach((next, index) => {
    const old = parent.childNodes[index];
    if (!old) parent.append(next);
    else if (old instanceof Element && next instanceof Element && keyOf(old) === keyOf(next)) update(old, next);
    else if (!old.isEqualNode(next)) old.replaceWith(next);
  });
}

/** @param {Element} element */
const keyOf = (element) => `${element.tagName} ${element.getAttribute("data-key")}`;

/**
 * @param {Element} old
 * @param {Element} next
 */
function update(old, next) {
  for (const name of new Set([...old.getAttributeNames(), ...next.getAttributeNames()])) {
    const value = next.getAttribute(name);
    if (name === "open" || value === old.getAttribute(name)) continue;
    if (value === null) old.removeAttribute(name);
    else old.setAttribute(name, value);
  }
  for (const name of HANDLERS) Reflect.set(old, name, Reflect.get(next, name));
  render(old, [...next.childNodes]);
}

/**
 * @param {string} tone `good`, `warn`, `bad`, `accent` or nothing.
 * @param {string} text
 */
export const badge = (tone, text) => h(`span.badge.${tone}`, {}, text);

/**
 * @param {string} title
 * @param {Child[]} extras The rest of the heading.
 * @param {(Child | Child[])[]} body
 */
export const panel = (title, extras, ...body) =>
  h("section.panel", { "data-key": title }, h("header", {}, h("h2", {}, title), extras), ...body);

/**
 * @param {string[]} columns
 * @param {Child[][]} rows
 */
export function table(columns, rows) {
  const head = h("tr", {}, columns.map((column) => h("th", { scope: "col" }, column)));
  const body = rows.map((row) => h("tr", {}, row.map((cell, at) => h("td", { "data-column": columns[at] }, cell))));
  return h("table", {}, h("thead", {}, head), h("tbody", {}, body));
}

/** @param {[string, Child][]} pairs Those without a value are left out. */
export const facts = (pairs) =>
  h("dl.facts", {}, pairs.map(([name, value]) => value && h("div", {}, h("dt", {}, name), h("dd", {}, value))));

/** @param {number} share From 0 to 1. */
export const bar = (share) =>
  h("svg.bar", { viewBox: "0 0 1 1", preserveAspectRatio: "none", "aria-hidden": true }, h("rect", { width: share, height: 1 }));
