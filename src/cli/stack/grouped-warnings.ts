/** Prints each cause of a warning once, however many services of a project it applies to. */
import { groupMessages, parseMessage, type ServiceNames } from '../../base/repeated-notices.ts'

/**
 * Warnings that are raised together are merged. One whose cause has been printed before, as when
 * the services are created one by one, is held back until the end.
 */
export class GroupedWarnings implements Disposable {
  readonly #write: (text: string) => void
  readonly #names: ServiceNames
  readonly #printedCauses = new Set<string>()
  readonly #seen = new Set<string>()
  readonly #pending: string[] = []
  readonly #held: string[] = []

  constructor(write: (text: string) => void, names: ServiceNames) {
    this.#write = write
    this.#names = names
  }

  add(text: string): void {
    if (this.#seen.has(text)) return
    this.#seen.add(text)
    if (this.#printedCauses.has(parseMessage(text, this.#names).cause)) this.#held.push(text)
    else if (this.#pending.push(text) === 1) queueMicrotask(() => this.flush())
  }

  flush(): void {
    const messages = this.#pending.splice(0)
    for (const text of messages) this.#printedCauses.add(parseMessage(text, this.#names).cause)
    for (const text of groupMessages(messages, this.#names)) this.#write(text)
  }

  [Symbol.dispose](): void {
    this.#pending.push(...this.#held.splice(0))
    this.flush()
  }
}
