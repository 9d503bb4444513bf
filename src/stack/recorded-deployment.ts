/** Submits a deployment to the leader, and watches it. Losing the connection does not stop it. */
import { randomBytes } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import type { DeploymentJson, DeploymentRequestJson } from '../api/stacks/deployment-json.ts'
import type { QueueHeadJson, StackHistoryJson } from '../api/stacks/deployment-json.ts'
import { CommandError } from '../base/command-error.ts'
import { isSwarmError } from '../base/errors.ts'
import { identifierFrom } from '../base/identifiers.ts'
import { printableLine } from '../base/printable.ts'
import { nameList } from '../base/wording.ts'
import { ignoreStatus } from '../client/connection-errors.ts'
import { ApiClient, ApiError, ConnectionError, type CallOptions } from '../client/connection.ts'
import { SwarmApi } from '../client/swarm-api.ts'
import type { DeploymentResult, DeploymentWait } from '../store/tables/deployments.ts'
import type { DeployContext } from './deploy-context.ts'
import type { Upload } from './mounts/uploads.ts'
import { promotionLines } from './progress/canary-progress.ts'
import { DeploymentStop, explainedStop, resultOf } from './result.ts'

/** How long to keep trying a daemon that does not answer, and how often. */
const RECONNECT_TIMEOUT_MS = 120_000
const RECONNECT_DELAY_MS = 500

/** How long the leader gets to confirm that Ctrl-C has stopped the deployment. */
const CANCEL_TIMEOUT_MS = 10_000

/** Resolves to an empty history if the daemon is too old to have one. */
export async function fetchHistory(client: ApiClient, name: string): Promise<StackHistoryJson> {
  const history = await client
    .request('GET /skein/stacks/{name}/deployments', { parameters: { name } })
    .catch(ignoreStatus(404))
  return history ?? { Recorded: false, IsCurrent: true, Deployments: [], OwnedLabels: {} }
}

export function hasEnded({ State }: DeploymentJson): boolean {
  return State !== 'queued' && State !== 'running'
}

/**
 * Waits for the stack's deployments, except for one that the next would supersede. Resolves to
 * whether there were any.
 */
export async function awaitTurn(context: DeployContext, name: string): Promise<boolean> {
  const signal = context.interruption()
  for (let announced = ''; ;) {
    const { Deployments: deployments } = await fetchHistory(context.client, name)
    const first = deployments.findLast((each) => !hasEnded(each) && each.Wait?.Yields !== true)
    if (first === undefined) return announced !== ''
    if (signal.aborted) throw new CommandError('Interrupted. Nothing was deployed.')
    if (first.ID !== announced) context.print(queueText(first))
    announced = first.ID
    await new RecordedDeployment({ ...context, print() {}, warn() {} }, first).refresh(signal)
  }
}

function queueText({ Number: number, Stack: stack, User: user }: QueueHeadJson): string {
  const subject = `deployment ${number} of ${stack}${user && `, submitted by ${user}`}`
  return printableLine(`Waiting for ${subject}. To stop that one: skein stack cancel ${stack}`)
}

interface Submit {
  readonly name: string
  readonly id?: string | undefined
  readonly request: DeploymentRequestJson
  readonly upload?: Upload
}

export class RecordedDeployment {
  /** Repeats its requests while the daemon is unreachable. */
  readonly client: ApiClient
  readonly #context: DeployContext
  readonly #signal: AbortSignal
  /** Undefined if this client did not submit the deployment. Ctrl-C then only ends the watch. */
  readonly #submitted: Submit | undefined
  #json: DeploymentJson
  #nextLine = 0
  #behind: number | undefined
  #hasCancelled = false

  constructor(context: DeployContext, json: DeploymentJson, submitted?: Submit) {
    this.#context = context
    this.#signal = context.interruption()
    this.client = new ReconnectingClient(context, json.Stack)
    this.#submitted = submitted
    this.#json = json
  }

  /** @throws ApiError, CommandError */
  static async submit(context: DeployContext, submit: Submit): Promise<RecordedDeployment> {
    const { name, request: body } = submit
    if (body.Stack?.Compose === true && context.interruption().aborted)
      throw new CommandError('Interrupted. Nothing was deployed.')
    const id = submit.id ?? identifierFrom('deployment', randomBytes(16).toString('hex'))
    const json = await new ReconnectingClient(context, name).request(
      'POST /skein/stacks/{name}/deployments',
      { parameters: { name }, body, headers: { 'Skein-Request-Id': id } },
    )
    return new RecordedDeployment(context, json, submit)
  }

  get json(): DeploymentJson {
    return this.#json
  }

  /**
   * Reads the record and prints its new lines. With `signal`, it first waits a few seconds
   * for a change.
   */
  async refresh(signal?: AbortSignal): Promise<DeploymentJson> {
    const { ID: id, Version: version } = this.#json
    const query = { after: signal && !hasEnded(this.#json) ? String(version) : undefined }
    const options = { parameters: { id }, query, signal }
    try {
      this.#json = await this.client.request('GET /skein/deployments/{id}', options)
    } catch (error) {
      if (signal?.aborted !== true) throw error
    }
    this.#print()
    return this.#json
  }

  #print(): void {
    const { Lines: lines, FirstLine: first, Behind: behind } = this.#json
    if (behind !== undefined && behind.Number !== this.#behind)
      this.#context.print(queueText(behind))
    this.#behind = behind?.Number
    for (const line of lines.slice(Math.max(0, this.#nextLine - first))) {
      if ('status' in line) this.#context.print(line.status)
      else this.#context.warn(line.warning)
    }
    this.#nextLine = Math.max(this.#nextLine, first + lines.length)
  }

  /**
   * Follows the deployment until it has made every change, and resolves to the IDs of its services.
   * With `detach`, it resolves to undefined as soon as the deployment waits without needing this
   * client.
   * @throws DeploymentStop if it stops earlier, or needs a promotion
   */
  async followSteps({ detach = false } = {}): Promise<readonly string[] | undefined> {
    const api = new SwarmApi(this.client)
    for (this.#print(); ; await this.refresh(this.#signal)) {
      if (this.#signal.aborted) await this.interrupt()
      const { ServiceIDs: ids, Wait: wait, Behind: behind } = this.#json
      if (ids !== undefined) return ids
      const result = this.result
      if (result !== undefined) throw await explainedStop(api, result)
      if (this.#signal.aborted) throw this.#stillRunning('interrupted', ['Interrupted.'])
      if (detach && (wait ?? behind) !== undefined && !this.#hasUploadsLeft()) return undefined
      if (wait !== undefined) await this.#answer(wait)
    }
  }

  /** Follows the deployment to its end. @throws DeploymentStop unless it succeeds */
  async followToEnd(): Promise<void> {
    this.#print()
    while (!hasEnded(this.#json) && !this.#signal.aborted) await this.refresh(this.#signal)
    const { result } = this
    if (result === undefined) throw this.#stillRunning('interrupted', ['Interrupted.'])
    if (result.Kind !== 'ready' && this.#json.State !== 'applied')
      throw await explainedStop(new SwarmApi(this.client), result)
    for (const reason of result.Reasons) this.#context.warn(printableLine(reason))
  }

  async #answer(wait: DeploymentWait): Promise<void> {
    if (wait.For === 'promotion') {
      const service = await new SwarmApi(this.client).service(wait.Service ?? '')
      throw this.#stillRunning('unpromoted', promotionLines(service))
    }
    if (wait.For === 'upload' && this.#submitted === undefined) {
      const reason = `${wait.Service} waits for files from the client that started the deployment.`
      this.#context.warn(`${reason} If that client is gone, deploy the stack again.`)
    }
    try {
      await this.#submitted?.upload?.(wait)
    } catch (error) {
      // Ctrl-C is handled like that during any other wait.
      if (this.#signal.aborted) return
      await this.cancel()
      throw error
    }
  }

  #hasUploadsLeft(): boolean {
    const { Remaining: remaining, Wait: wait, State: state } = this.#json
    const services = this.#submitted?.request.Stack?.Stages.flat() ?? []
    return services.some(
      ({ Name, Uploads }) =>
        Uploads.length > 0 &&
        (state === 'queued' || remaining.includes(Name) || wait?.Service === Name),
    )
  }

  /** The result, once the deployment has ended. */
  get result(): DeploymentResult | undefined {
    const { Result: result, State: state, CancelledBy: user, Number: number } = this.#json
    const wasStopped = state === 'superseded' || (state === 'cancelled' && !this.#hasCancelled)
    if (result === undefined || !wasStopped) return result
    const cause =
      state === 'superseded' ? 'superseded by a newer one' : `cancelled${user ? ` by ${user}` : ''}`
    const heading = `Deployment ${number} of ${this.#json.Stack} was ${cause}.`
    return { ...result, Reasons: [heading, ...result.Reasons] }
  }

  /** Handles Ctrl-C, which cancels a deployment that this client has submitted. */
  async interrupt(): Promise<void> {
    // A daemon that is stopping only ends its watch.
    if (isSwarmError(this.#signal.reason)) throw this.#signal.reason
    if (this.#submitted !== undefined && !hasEnded(this.#json))
      await this.cancel({ interrupt: '1' })
  }

  /** Cancels the deployment, and waits for a while until it has stopped. @throws CommandError */
  async cancel(query: { readonly interrupt?: string } = {}): Promise<void> {
    const { ID: id, Stack: stack } = this.#json
    const signal = AbortSignal.timeout(CANCEL_TIMEOUT_MS)
    try {
      const options = { parameters: { id }, query, signal, hasOwnConnection: true }
      await this.#context.client.request('POST /skein/deployments/{id}/cancel', options)
      this.#hasCancelled = true
      while (!hasEnded(this.#json) && !signal.aborted) await this.refresh(signal)
    } catch (error) {
      if (!signal.aborted && !isUnreachable(error)) throw error
      const cause = isUnreachable(error) ? error.message : 'The swarm has not answered in time.'
      const advice = `Run this on a manager that reaches the leader: skein stack cancel ${stack}`
      throw new CommandError(`${cause}\nThe deployment may not have been cancelled. ${advice}`)
    }
  }

  #stillRunning(kind: DeploymentResult['Kind'], reasons: readonly string[]): DeploymentStop {
    const { Stack: stack, Remaining: remaining } = this.#json
    const rest = remaining.length === 0 ? '' : ` Not deployed: ${nameList(remaining, 10)}.`
    const advice = `The deployment has not ended.${rest} To follow it: skein stack attach ${stack}`
    return new DeploymentStop({ ...resultOf(kind, ...reasons), Advice: [advice] })
  }
}

/** A full disk is not an outage here, because repeating the request would not help. */
function isUnreachable(error: unknown): error is Error {
  return (
    error instanceof ConnectionError ||
    (error instanceof ApiError && [503, 504].includes(error.status))
  )
}

/** Repeats the requests that fail in an outage, which must be safe to repeat. */
class ReconnectingClient extends ApiClient {
  readonly #context: DeployContext
  readonly #stack: string
  /** The time to give up on each path that is failing. Other paths may return outdated answers. */
  readonly #deadlinesMs = new Map<string, number>()
  readonly #signal: AbortSignal

  constructor(context: DeployContext, stack: string) {
    const { host, command, endpoint } = context.client
    super(host, command, endpoint)
    this.#context = context
    this.#stack = stack
    this.#signal = context.interruption()
  }

  override async call(method: string, path: string, options: CallOptions = {}): Promise<unknown> {
    for (;;) {
      try {
        const response = await this.#context.client.call(method, path, options)
        this.#deadlinesMs.delete(path)
        return response
      } catch (error) {
        if (!isUnreachable(error)) throw error
        const deadlineMs = this.#deadlinesMs.get(path)
        // A swarm that has lost its quorum refuses a deployment, as it does any other change.
        const isRefused = method !== 'GET' && error instanceof ApiError && deadlineMs === undefined
        if (isRefused || this.#signal.aborted || this.#context.now() >= (deadlineMs ?? Infinity))
          throw new ConnectionError(`${error.message}\n${this.#advice(method)}`, { cause: error })
        if (deadlineMs === undefined) {
          this.#context.warn('Lost contact with the swarm; trying again')
          this.#deadlinesMs.set(path, this.#context.now() + RECONNECT_TIMEOUT_MS)
        }
      }
      await sleep(RECONNECT_DELAY_MS)
    }
  }

  #advice(method: string): string {
    return method === 'GET'
      ? `The deployment continues on the leader. To follow it: skein stack attach ${this.#stack}`
      : `The deployment may not have been submitted. To check: skein stack history ${this.#stack}`
  }
}
