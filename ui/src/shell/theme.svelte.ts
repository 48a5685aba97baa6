// Follows the system's light or dark appearance, unless the person has chosen the other one.
import { MediaQuery } from "svelte/reactivity";

const storageName = "swell.theme";
const systemIsDark = new MediaQuery("(prefers-color-scheme: dark)");

class Theme {
  #chosen = $state<string | null>(null);

  constructor() {
    this.#choose(localStorage.getItem(storageName));
  }

  get dark() {
    return this.#chosen ? this.#chosen === "dark" : systemIsDark.current;
  }

  toggle() {
    const dark = !this.dark;
    const chosen = dark === systemIsDark.current ? null : dark ? "dark" : "light";
    if (chosen) localStorage.setItem(storageName, chosen);
    else localStorage.removeItem(storageName);
    this.#choose(chosen);
  }

  /** The present values of color tokens, for drawing on a canvas. An effect that calls this runs again when the theme changes. */
  colors<Token extends string>(...tokens: Token[]): Record<Token, string> {
    const probe = document.body.appendChild(document.createElement("span"));
    probe.style.colorScheme = this.dark ? "dark" : "light";
    const values = tokens.map((token) => {
      probe.style.color = `var(--${token})`;
      return [token, getComputedStyle(probe).color];
    });
    probe.remove();
    return Object.fromEntries(values);
  }

  #choose(chosen: string | null) {
    this.#chosen = chosen;
    document.documentElement.dataset.theme = chosen ?? "system";
  }
}

export const theme = new Theme();
