// The colour theme. CSS follows the system unless the root element's `data-theme` overrides it.

const KEY = "rookery.theme";
const root = document.documentElement;
const announce = () => window.dispatchEvent(new Event("themechange"));

/** "light", "dark" or "system". */
export function theme() {
  return root.getAttribute("data-theme") ?? "system";
}

/** @param {string} name */
export function setTheme(name) {
  root.setAttribute("data-theme", name);
  storage()?.setItem(KEY, name);
  announce();
}

/**
 * The current value of a colour variable as `rgb(r, g, b)`, for a canvas. It is valid until the
 * window's next `themechange` event.
 * @param {string} variable such as "--accent"
 */
export function color(variable) {
  // The variable's own value is an unresolved light-dark().
  const probe = document.head;
  probe.style.color = `var(${variable})`;
  return getComputedStyle(probe).color;
}

function storage() {
  try {
    return localStorage;
  } catch {
    return undefined; // the browser blocks site data
  }
}

root.setAttribute("data-theme", storage()?.getItem(KEY) ?? "system");
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", announce);
