/** Adds a listener, and returns the function that removes it. */
export type Subscribe<Args extends unknown[] = []> = (
  listener: (...args: Args) => void,
) => () => void

/** The listeners of one kind of event. They are called synchronously, oldest first. */
export class Listeners<Args extends unknown[] = []> {
  readonly #listeners = new Set<(...args: Args) => void>()

  /** It is bound, so that the owner can expose it without `notify`. */
  readonly subscribe: Subscribe<Args> = (listener) => {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  notify(...args: Args): void {
    for (const listener of this.#listeners) listener(...args)
  }

  clear(): void {
    this.#listeners.clear()
  }
}
