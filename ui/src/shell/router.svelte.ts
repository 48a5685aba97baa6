// Holds the current address, and moves between pages without loading the document again.
import { ownerOf } from "../text/format";
class Router {
  path = $state(location.pathname);
  #search = $state(location.search);

  /** A parameter of the address, or the empty string. */
  param(name: string): string {
    return new URLSearchParams(this.#search).get(name) ?? "";
  }

  /** Changes parameters of the address without a new entry in the history. An empty value removes its parameter. */
  setParams(values: Record<string, string>) {
    const url = new URL(location.href);
    for (const [name, value] of Object.entries(values)) {
      if (value) url.searchParams.set(name, value);
      else url.searchParams.delete(name);
    }
    history.replaceState(null, "", url);
    this.read();
  }

  go(address: string) {
    if (address !== location.pathname + location.search) history.pushState(null, "", address);
    this.read();
  }

  read() {
    this.path = location.pathname;
    this.#search = location.search;
  }

  /** Takes over a plain click on a link to another page of the dashboard. */
  follow(event: MouseEvent) {
    const link = (event.target as Element).closest("a");
    const modified = event.button !== 0 || event.metaKey || event.ctrlKey || event.shiftKey || event.altKey;
    if (!link || modified || event.defaultPrevented || link.origin !== location.origin || link.hash) return;
    event.preventDefault();
    this.go(link.pathname + link.search);
  }
}

export const router = new Router();

const address = (...parts: string[]) => `/ui/${parts.map(encodeURIComponent).join("/").replaceAll("%2B", "+")}`;

export const to = {
  pipeline: (name: string) => address("pipelines", ownerOf(name)),
  build: (id: string) => address("builds", id),
  rollout: (id: string) => address("rollouts", id),
  task: (id: string) => address("tasks", id),
  deployment: (pipeline: string, environment: string) => address("deployments", pipeline, environment),
  team: (name: string) => address("teams", name),
  target: (name: string) => address("targets", name),
};
