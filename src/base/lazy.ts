/**
 * A value that is created on first use. Subsystems that a node may never need are loaded this way,
 * so that their code costs no memory or start-up time:
 *
 * ```ts
 * const builder = new Lazy(async () => (await import('./node-builder.ts')).NodeBuilder.open(…))
 * ```
 *
 * Everything else must refer to such a module with `import type` only. Add it to the list in
 * `cluster-tests/limits/idle-modules.test.ts`, which checks that an idle node does not load it.
 */
export class Lazy<T> {
  readonly #create: () => Promise<T>
  #value: Promise<T> | undefined

  constructor(create: () => Promise<T>) {
    this.#create = create
  }

  /** Concurrent calls share one attempt to create the value. If it fails, the next call retries. */
  get(): Promise<T> {
    this.#value ??= this.#create().catch((error: unknown) => {
      this.#value = undefined
      throw error
    })
    return this.#value
  }

  /**
   * Returns the value without creating it, for example to close it at shutdown. It waits for an
   * attempt in progress, whose failure is reported only to the callers of `get`.
   */
  async peek(): Promise<T | undefined> {
    const [result] = await Promise.allSettled([this.#value])
    return result.status === 'fulfilled' ? result.value : undefined
  }
}
