/** The leader's loop for one stack. It runs the oldest unfinished deployment to its end. */
import { CommandError } from '../../base/command-error.ts'
import { errorText, isSwarmError } from '../../base/errors.ts'
import { ApiError } from '../../client/connection.ts'
import { isOutage } from '../../stack/request-errors.ts'
import { DeploymentStop, resultOf } from '../../stack/result.ts'
import type { LoopBody, NextPass } from '../../store/loops/loop.ts'
import type { DeploymentResult } from '../../store/tables/deployments.ts'
import type { Change } from '../../store/view.ts'
import { deployStack } from './deploy.ts'
import { queueOf } from './history.ts'
import { partsOf, unpackRequest } from './request.ts'
import { rollBackStack } from './roll-back.ts'
import { Run, type RunComponents } from './run.ts'

/** Time limit for the parts of a large request to arrive. */
const PARTS_TIMEOUT_MS = 300_000

/** The loop's backoff spreads these over a few minutes. */
const OUTAGE_ATTEMPTS_MAX = 30

export class StackQueue implements LoopBody {
  readonly #components: RunComponents
  readonly #stack: string
  /** It outlasts a pass that fails, because it may hold progress that has not been saved. */
  #current: { readonly run: Run; readonly sinceMs: number; attempts: number } | undefined

  constructor(components: RunComponents, stack: string) {
    this.#components = components
    this.#stack = stack
  }

  onChange({ table }: Change): void {
    if (table === 'deployments') this.#current?.run.checkCancellation()
  }

  async pass(): Promise<NextPass> {
    const { store, clock } = this.#components
    const [deployment] = queueOf(store, this.#stack)
    if (deployment === undefined) return Infinity
    if (this.#current?.run.id !== deployment.id) {
      const run = new Run(this.#components, deployment)
      this.#current = { run, sinceMs: clock.monotonicMs(), attempts: 0 }
    }
    const current = this.#current
    const { run } = current
    if (run.hasResult()) return await run.storeResult()
    const parts = partsOf(store, deployment)
    if (parts === undefined) {
      const remainingMs = current.sinceMs + PARTS_TIMEOUT_MS - clock.monotonicMs()
      if (remainingMs > 0) return remainingMs
      return await run.end(resultOf('failed', 'Its request did not arrive in full. Deploy again.'))
    }
    try {
      const request = await unpackRequest(parts)
      const { Stack: stack } = request
      await (stack === undefined ? rollBackStack(run, request) : deployStack(run, request, stack))
    } catch (error) {
      this.#components.signal.throwIfAborted()
      const mayRetry = ++current.attempts < OUTAGE_ATTEMPTS_MAX && !run.isInterrupted
      if (run.hasResult() || (mayRetry && isTemporary(error))) throw error
      await run.end(this.#resultOf(error))
    }
  }

  #resultOf(error: unknown): DeploymentResult {
    if (error instanceof DeploymentStop) return error.result
    if (!(error instanceof CommandError || error instanceof ApiError || isSwarmError(error)))
      this.#components.log.error({ stack: this.#stack, err: error }, 'a deployment failed')
    return resultOf(isTemporary(error) ? 'outage' : 'failed', ...errorText(error).split('\n'))
  }
}

function isTemporary(error: unknown): boolean {
  return isOutage(error) || (isSwarmError(error) && !isSwarmError(error, 'INVALID_ARGUMENT'))
}
