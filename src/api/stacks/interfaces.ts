/** The API's view of `src/stack/`, which is a client of the API and therefore a higher layer. */
import type { Duplex } from 'node:stream'
import type { DeployLineJson, StackDefinitionJson, StackRequestJson } from './stack-json.ts'
import type { StackPlanJson } from './plan-json.ts'

export interface StackTarget {
  readonly name: string
  /** Connects to the API with the permissions of the user who made the request. */
  readonly connect: () => Duplex
  /** Aborts when that user disconnects. */
  readonly signal: AbortSignal
}

export interface StackRequest extends StackTarget, StackRequestJson {}

export interface Stacks {
  /** @throws NOT_FOUND if the stack has no services */
  describe(request: StackTarget): Promise<StackDefinitionJson>
  /**
   * Resolves to a `StackPlanJson`, whose definition depends on the API's components.
   * @throws INVALID_ARGUMENT with a line for each problem, or the error of an API request
   */
  plan(request: StackRequest): Promise<StackPlanJson>
  /**
   * Once the file has been loaded, this runs to its end even if the request's signal aborts.
   * `onLine` is not called until the stack has been validated.
   * @throws as `plan`; ALREADY_EXISTS while the same stack is being deployed
   */
  deploy(request: StackRequest, onLine: (line: DeployLineJson) => void): Promise<void>
}
