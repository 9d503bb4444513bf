/** Loads the code for posted stacks on first use. */
import type { StackRequest, StackTarget, Stacks } from '../api/stacks/interfaces.ts'
import type { DeployLineJson, StackDefinitionJson } from '../api/stacks/stack-json.ts'
import { Lazy } from '../base/lazy.ts'
import type { PostedStacks } from './posted/posted-stacks.ts'
import type { ClockAndLog } from '../base/components.ts'
import type { StackPlanJson } from '../api/stacks/plan-json.ts'

export class LazyStacks implements Stacks, AsyncDisposable {
  readonly #stacks: Lazy<PostedStacks>

  constructor(components: ClockAndLog) {
    this.#stacks = new Lazy(async () => {
      return new (await import('./posted/posted-stacks.ts')).PostedStacks(components)
    })
  }

  async describe(request: StackTarget): Promise<StackDefinitionJson> {
    return await (await this.#stacks.get()).describe(request)
  }

  async plan(request: StackRequest): Promise<StackPlanJson> {
    return await (await this.#stacks.get()).plan(request)
  }

  async deploy(request: StackRequest, onLine: (line: DeployLineJson) => void): Promise<void> {
    await (await this.#stacks.get()).deploy(request, onLine)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await (await this.#stacks.peek())?.close()
  }
}
