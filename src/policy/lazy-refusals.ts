/** Loads the reporter of policy violations when there is one to report. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { Lazy } from '../base/lazy.ts'
import type { RefusalReporter, ReporterComponents } from './refusal-reporter.ts'
import type { Refusal, Refusals } from './refusals.ts'

export class LazyRefusals implements Refusals {
  readonly #components: ReporterComponents
  readonly #reporter: Lazy<RefusalReporter>
  #isClosed = false

  constructor(
    components: ReporterComponents,
    { nodeId, dataDirectory }: { readonly nodeId: string; readonly dataDirectory: string },
  ) {
    const path = join(dataDirectory, 'swarm', 'refusals.json')
    this.#components = components
    this.#reporter = new Lazy(async () => {
      const { RefusalReporter } = await import('./refusal-reporter.ts')
      return await RefusalReporter.open(components, { nodeId, path })
    })
    // The previous daemon left reports that it could not send.
    if (existsSync(path)) this.#reporter.get().catch((error: unknown) => this.#onFailure(error))
  }

  record(refusal: Refusal): void {
    if (refusal.violations.length === 0 || this.#isClosed) return
    this.#reporter
      .get()
      .then((reporter) => reporter.record(refusal))
      .catch((error: unknown) => this.#onFailure(error))
  }

  async close(): Promise<void> {
    this.#isClosed = true
    await (await this.#reporter.peek())?.close()
  }

  #onFailure(error: unknown): void {
    this.#components.log.error({ err: error }, 'cannot record policy violations')
  }
}
