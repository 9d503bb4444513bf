/** A set of listeners for one kind of event. Each is called once per event. */
export class Listeners<T> {
  readonly #listeners = new Set<(value: T) => void>()

  /** Adds a listener and returns a function that removes it. */
  add(listener: (value: T) => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  notify(value: T): void {
    for (const listener of this.#listeners) listener(value)
  }
}
