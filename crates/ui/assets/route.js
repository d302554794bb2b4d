// @ts-check
// The address bar's fragment selects the page and its filters, so every view has a link.

/** @typedef {{ path: string[], parameters: URLSearchParams }} Route */

/** @returns {Route} */
export function currentRoute() {
  const [path, ...query] = location.hash.slice(1).split("?");
  const parameters = new URLSearchParams(query.join("?"));
  try {
    return { path: path.split("/").filter(Boolean).map(decodeURIComponent), parameters };
  } catch {
    return { path: [path], parameters };
  }
}

/**
 * The link to a page. It always starts with `#/`, whatever its parts contain.
 * @param {string[]} path
 * @param {Record<string, string>} [parameters] Empty ones are omitted.
 */
export function href(path, parameters = {}) {
  const query = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value)).toString();
  return `#/${path.map(encodeURIComponent).join("/")}${query && "?"}${query}`;
}

/**
 * The link to the current page with other parameters.
 * @param {Record<string, string>} changes
 */
export function changed(changes) {
  const { path, parameters } = currentRoute();
  return href(path, { ...Object.fromEntries(parameters), ...changes });
}
