// @ts-check
// The shortcuts. Everything that they reach is also reachable with Tab.

/**
 * @param {{ toOverview: () => void }} actions
 */
export function listenToKeys({ toOverview }) {
  document.addEventListener("keydown", (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey || event.isComposing) return;
    const { target } = event;
    const action = target instanceof HTMLInputElement
      ? inField(target, event.key)
      : onPage(event.key, toOverview);
    if (!action) return;
    event.preventDefault();
    action();
  });
}

/**
 * @param {HTMLInputElement} field
 * @param {string} key
 */
function inField(field, key) {
  if (field.id === "search" && (key === "ArrowDown" || key === "Enter")) return () => move(1);
  // The browser clears a search field that has text.
  return key === "Escape" && !field.value ? () => field.blur() : null;
}

/**
 * @param {string} key
 * @param {() => void} toOverview
 */
function onPage(key, toOverview) {
  const search = document.getElementById("search");
  // Elsewhere, the arrows keep scrolling the page.
  const arrows = search || document.activeElement?.hasAttribute("data-stop");
  if (key === "j" || (arrows && key === "ArrowDown")) return () => move(1);
  if (key === "k" || (arrows && key === "ArrowUp")) return () => move(-1);
  if (key === "[" || key === "]") {
    return () => document.getElementById(key === "[" ? "previous" : "next")?.click();
  }
  if (search && (key === "s" || key === "r")) return () => sort(key === "s" ? 1 : 0);
  if (key === "Escape") return search instanceof HTMLInputElement ? () => clear(search) : toOverview;
  if (key !== "/") return null;
  return () => {
    if (!search) toOverview();
    document.getElementById("search")?.focus();
  };
}

/** @param {HTMLInputElement} field */
function clear(field) {
  if (!field.value) return;
  field.value = "";
  field.dispatchEvent(new Event("input", { bubbles: true }));
}

/**
 * Sorts the list by clicking a column's heading. Clicking the sorted column reverses the order.
 * @param {number} step The distance from the sorted column.
 */
function sort(step) {
  const headings = [...document.querySelectorAll(".listing th")];
  const sorted = headings.findIndex((heading) => heading.hasAttribute("aria-sort"));
  headings[(sorted + step) % headings.length]?.querySelector("a")?.click();
}

/** @param {number} step */
function move(step) {
  const stops = [...document.querySelectorAll("[data-stop]")];
  const stop = stops[stops.findIndex((stop) => stop === document.activeElement) + step];
  if (stop instanceof HTMLElement) stop.focus();
  else if (step < 0) document.getElementById("search")?.focus();
}
