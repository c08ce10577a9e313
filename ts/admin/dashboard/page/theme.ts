/** The light or dark theme: the system preference, unless overridden. */
import { byId, setText } from "./dom.ts";

const STORAGE_KEY = "raft-kv-theme";
type Theme = "light" | "dark";

/** Sets up the theme toggle. Calls `changed` when the theme changes. */
export function themeSwitch(changed: () => void): void {
  const button = byId<HTMLButtonElement>("theme");
  const system = matchMedia("(prefers-color-scheme: dark)");
  const systemTheme = (): Theme => (system.matches ? "dark" : "light");
  let chosen = read();
  const show = () => {
    const now = chosen ?? systemTheme();
    if (chosen === undefined) delete document.documentElement.dataset.theme;
    else document.documentElement.dataset.theme = chosen;
    setText(button, now === "dark" ? "Light" : "Dark");
    button.setAttribute("aria-label", `Use ${now === "dark" ? "light" : "dark"} colours`);
    changed();
  };
  button.addEventListener("click", () => {
    const next: Theme = (chosen ?? systemTheme()) === "dark" ? "light" : "dark";
    // Switching back to the system's theme clears the override.
    chosen = next === systemTheme() ? undefined : next;
    write(chosen);
    show();
  });
  system.addEventListener("change", show);
  show();
}

function read(): Theme | undefined {
  try {
    const stored = localStorage.getItem(STORAGE_KEY);
    return stored === "light" || stored === "dark" ? stored : undefined;
  } catch {
    return undefined;
  }
}

function write(theme: Theme | undefined): void {
  try {
    if (theme === undefined) localStorage.removeItem(STORAGE_KEY);
    else localStorage.setItem(STORAGE_KEY, theme);
  } catch {
    // The toggle still works without storage.
  }
}
