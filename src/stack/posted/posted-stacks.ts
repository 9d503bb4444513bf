/**
 * Runs `stack deploy` inside the daemon, as a client of the API with the permissions of the user
 * who posted the file. In a swarm that cannot record deployments, it also runs the steps. They then
 * outlive that user's connection, but not this daemon.
 */
import type { Duplex } from 'node:stream'
import { redactError } from '../../api/access/reader-view.ts'
import type { StackRequest, StackTarget, Stacks } from '../../api/stacks/interfaces.ts'
import type { StackPlanJson } from '../../api/stacks/plan-json.ts'
import { UNCHANGED_VARIABLE } from '../../api/stacks/stack-json.ts'
import type { DeployLineJson, StackDefinitionJson } from '../../api/stacks/stack-json.ts'
import { CommandError } from '../../base/command-error.ts'
import { SwarmError, errorText, isSwarmError, type ErrorCode } from '../../base/errors.ts'
import { Semaphore } from '../../base/semaphore.ts'
import { ApiClient, ApiError } from '../../client/connection.ts'
import { SwarmApi } from '../../client/swarm-api.ts'
import type { LoadedStack, Stack } from '../../compose/load.ts'
import { HIDDEN } from '../../http/callers.ts'
import type { DeployContext } from '../deploy-context.ts'
import { Deployment } from '../deployment.ts'
import { describeStack } from '../edits/definition.ts'
import { mountWarnings } from '../mounts/mount-warnings.ts'
import { checkStackName } from '../objects.ts'
import { TIMEOUT_DEFAULT_MS } from '../progress/progress-timeout.ts'
import { RecordedDeployment, fetchHistory } from '../recorded-deployment.ts'
import { RecordingClient } from '../recording-client.ts'
import { loadInChild } from './loader-process.ts'
import type { ClockAndLog } from '../../base/components.ts'

/** The codes that keep the status of a failed API request. Other statuses mean a bad stack. */
const ERROR_CODES: Readonly<Record<number, ErrorCode>> = {
  403: 'PERMISSION_DENIED',
  500: 'INTERNAL',
  503: 'UNAVAILABLE',
  504: 'TIMED_OUT',
  507: 'STORAGE_FULL',
}

/** `base` is the stack before it was edited. */
type PostedStack = LoadedStack & { readonly base?: Stack }

export class PostedStacks implements Stacks {
  readonly #components: ClockAndLog
  /** Files are loaded one at a time, so that requests cannot multiply the loader's memory limit. */
  readonly #loading = new Semaphore(1)
  /** The deployments in progress, by stack name. */
  readonly #deployments = new Map<string, Promise<void>>()
  readonly #closing = new AbortController()

  constructor(components: ClockAndLog) {
    this.#components = components
  }

  async describe(request: StackTarget): Promise<StackDefinitionJson> {
    try {
      const api = new SwarmApi(this.#client(request, this.#signalOf(request)))
      return await describeStack(api, checkStackName(request.name))
    } catch (error) {
      throw publicError(error)
    }
  }

  async plan(request: StackRequest): Promise<StackPlanJson> {
    try {
      const loaded = await this.#load(request)
      const client = new RecordingClient(this.#client(request, this.#signalOf(request)))
      const warnings: string[] = []
      await this.#run(request, loaded, {
        client,
        print: () => undefined,
        warn: (text) => void warnings.push(text),
      })
      const result = await client.predict()
      return { ...result, Notices: loaded.notices, Warnings: [...warnings, ...result.Warnings] }
    } catch (error) {
      throw publicError(error)
    }
  }

  async deploy(request: StackRequest, onLine: (line: DeployLineJson) => void): Promise<void> {
    const { name } = request
    const { Recorded } = await fetchHistory(this.#client(request, request.signal), name)
    if (!Recorded && this.#deployments.has(name)) {
      const message = `stack ${name} is already being deployed; try again when that has finished`
      throw new SwarmError('ALREADY_EXISTS', message)
    }
    const deployment = this.#deploy(request, onLine)
    this.#deployments.set(name, deployment)
    await deployment.finally(() => this.#deployments.delete(name))
  }

  /** Stops the deployments in progress before their next request. */
  async close(): Promise<void> {
    const message =
      'the daemon is stopping; to see whether the deployment continues: skein stack history STACK'
    this.#closing.abort(new SwarmError('SHUTTING_DOWN', message))
    await Promise.allSettled(this.#deployments.values())
  }

  async #deploy(request: StackRequest, onLine: (line: DeployLineJson) => void): Promise<void> {
    const { log } = this.#components
    const { name: stack } = request
    const progress = { hasStarted: false }
    try {
      const loaded = await this.#load(request)
      // The first line commits the reply to status 200, so the notices wait for the validation.
      const send = (line: DeployLineJson): void => {
        if (!progress.hasStarted) for (const warning of loaded.notices) onLine({ warning })
        progress.hasStarted = true
        onLine(line)
      }
      const client = this.#client(request, this.#closing.signal)
      await this.#run(request, loaded, {
        client,
        print: (status) => send({ status }),
        warn: (text) => send({ warning: redacted(text) }),
      })
      log.info({ stack }, 'deployed a stack')
      send({ status: `Deployed stack ${stack}`, done: true })
    } catch (error) {
      const { signal } = this.#closing
      const failure = publicError(signal.aborted ? signal.reason : error)
      if (progress.hasStarted)
        log.warn({ stack, reason: errorText(failure) }, 'a deployment stopped partway')
      throw failure
    }
  }

  async #load(request: StackRequest): Promise<PostedStack> {
    checkStackName(request.name)
    const signal = this.#signalOf(request)
    return await this.#loading.run(signal, async () => {
      const { name, Base: Content } = request
      if (Content === undefined) return await loadInChild(request, signal)
      const Variables = { [UNCHANGED_VARIABLE]: HIDDEN }
      const edited = { ...request, Variables: { ...request.Variables, ...Variables } }
      const loaded = await loadInChild(edited, signal)
      const base = await loadInChild({ name, Content, Variables }, signal).catch(
        (error: unknown) => {
          if (!isSwarmError(error, 'INVALID_ARGUMENT')) throw error
          throw new SwarmError('INVALID_ARGUMENT', `the file before the edits: ${error.message}`)
        },
      )
      return { ...loaded, base: base.stack }
    })
  }

  async #run(
    { name, Prune: prune = false }: StackRequest,
    loaded: PostedStack,
    output: Pick<DeployContext, 'client' | 'print' | 'warn'>,
  ): Promise<void> {
    const context = {
      ...output,
      now: () => this.#components.clock.wallMs(),
      interruption: () => this.#closing.signal,
    }
    const isDryRun = output.client instanceof RecordingClient
    const settings = { Waits: 'all', Detached: true, TimeoutMs: TIMEOUT_DEFAULT_MS } as const
    const options = { name, prune, resolveImage: 'always', isDryRun, settings } as const
    const submission = await new Deployment(context, loaded, {
      ...options,
      base: loaded.base,
      async beforeChanges(plan) {
        const { warnings } = await mountWarnings(context, plan, { proceeds: !isDryRun })
        for (const warning of warnings) context.warn(warning)
      },
    }).start()
    if (submission instanceof RecordedDeployment) await submission.followSteps()
  }

  #signalOf({ signal }: StackTarget): AbortSignal {
    return AbortSignal.any([signal, this.#closing.signal])
  }

  /** Returns a client that makes no more requests once `signal` has aborted. */
  #client({ connect }: StackTarget, signal: AbortSignal): ApiClient {
    return new ApiClient('this daemon', 'stack deploy', (): Duplex => {
      signal.throwIfAborted()
      return connect()
    })
  }
}

/** Converts the errors of a client to those of the API. */
function publicError(error: unknown): unknown {
  if (error instanceof ApiError) {
    return new SwarmError(ERROR_CODES[error.status] ?? 'INVALID_ARGUMENT', redacted(error.message))
  }
  if (error instanceof CommandError || isSwarmError(error, 'INVALID_ARGUMENT')) {
    return new SwarmError('INVALID_ARGUMENT', redacted(error.message))
  }
  return error
}

/** A message may quote the error of a task, in which a health check can print its environment. */
function redacted(message: string): string {
  return message.split('\n').map(redactError).join('\n')
}
