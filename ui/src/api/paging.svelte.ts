// Remembers the way through the pages of a list.
export class Paging {
  #filter: () => unknown;
  #trail: string[];

  /** The list returns to its first page whenever a reactive value that `filter` reads changes. */
  constructor(filter: () => unknown = () => {}) {
    this.#filter = filter;
    this.#trail = $derived.by(() => {
      this.#filter();
      return [];
    });
  }

  get cursor() {
    return this.#trail.at(-1);
  }

  get number() {
    return this.#trail.length + 1;
  }

  forward(cursor: string) {
    this.#trail = [...this.#trail, cursor];
  }

  back() {
    this.#trail = this.#trail.slice(0, -1);
  }
}
