/**
 * Keeps a clean-up that fails, because of an immutable file, a mount or an I/O error, from holding
 * up anything else. It is reported and retried until it succeeds.
 */
import { randomUUID } from 'node:crypto'
import { mkdir, rename } from 'node:fs/promises'
import { join } from 'node:path'
import type { BaseComponents } from '../base/components.ts'
import { errorText } from '../base/errors.ts'
import { listDirectory } from '../base/json-file.ts'
import { RetryLoop, type BackoffOptions } from '../base/retry-loop.ts'
import { removeTree } from './files/tree-removal.ts'

const BACKOFF: BackoffOptions = { backoffMinMs: 1_000, backoffMaxMs: 60_000 }

type Work = () => Promise<unknown>

export interface CleanUpComponents {
  /** If omitted, as in commands that run once, a clean-up that fails throws its error. */
  readonly cleanUps?: CleanUps | undefined
}

/** Runs `work`, which must be safe to repeat at any later time. It defaults to removing `path`. */
export async function cleanUp(
  { cleanUps }: CleanUpComponents,
  path: string,
  work: Work = () => removeTree(path),
): Promise<void> {
  await (cleanUps === undefined ? work() : cleanUps.attempt(path, work))
}

/** Removes a tree whose path may be used again. @throws if its remains cannot be moved either */
export function discardTree({ cleanUps }: CleanUpComponents, path: string): Promise<void> {
  return cleanUps === undefined ? removeTree(path) : cleanUps.discard(path)
}

interface Components extends BaseComponents {
  /** Receives the causes of all outstanding failures whenever they may have changed. */
  readonly report: (causes: readonly string[]) => void
}

export class CleanUps implements AsyncDisposable {
  readonly #components: Components
  /** Holds the remains of trees, so that their paths are free and a later daemon finds them. */
  readonly #trash: string
  readonly #failures = new Map<string, { readonly work: Work; readonly cause: string }>()
  readonly #retries: RetryLoop

  constructor(components: Components, dataDirectory: string) {
    this.#components = components
    this.#trash = join(dataDirectory, 'trash')
    this.#retries = new RetryLoop(components, BACKOFF, {
      isNeeded: () => this.#failures.size > 0,
      attempt: async () => {
        for (const [path, { work }] of this.#failures) await this.attempt(path, work)
      },
    })
  }

  /** Takes over the remains that earlier daemons left. The data directory must be locked. */
  resume(): Promise<void> {
    return this.attempt(this.#trash, async () => {
      for (const name of await listDirectory(this.#trash)) await this.#empty(name)
    })
  }

  async attempt(path: string, work: Work): Promise<void> {
    const { log, report } = this.#components
    try {
      await work()
      if (!this.#failures.delete(path)) return
    } catch (error) {
      if (!this.#failures.has(path)) log.warn({ path, err: error }, 'a clean-up failed; retrying')
      this.#failures.set(path, { work, cause: errorText(error) })
      this.#retries.scheduleWithin(BACKOFF.backoffMinMs)
    }
    report([...this.#failures.values()].map(({ cause }) => cause))
  }

  async discard(path: string): Promise<void> {
    try {
      await removeTree(path)
    } catch (error) {
      const name = randomUUID()
      await mkdir(this.#trash, { recursive: true, mode: 0o700 })
      await rename(path, join(this.#trash, name)).catch(() => Promise.reject(error))
      await this.#empty(name)
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#retries.stop()
    await this.#retries.settled()
  }

  #empty(name: string): Promise<void> {
    return cleanUp({ cleanUps: this }, join(this.#trash, name))
  }
}
