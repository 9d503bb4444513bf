/**
 * Reports which of a series of changes the daemon would reject. Each step runs through the handler
 * of its real route, against a copy of the store, so it sees the effects of the steps before it. A
 * rejected step does not end the run. Images are not resolved, because a missing image is not an
 * error.
 */
import { setImmediate as nextTurn } from 'node:timers/promises'
import { z } from 'zod'
import { defined } from '../../base/assert.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { identifierFrom } from '../../base/identifiers.ts'
import { assertPortsFree } from '../../control/allocator/published-ports.ts'
import { assertValidMounts } from '../../control/commands/mounts.ts'
import { versionOfSpec } from '../../store/specs/spec-version.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { StoreView } from '../../store/view.ts'
import { parseJson } from '../http/go-json.ts'
import { json } from '../http/reply.ts'
import type { Reply } from '../http/reply.ts'
import { readBody } from '../http/request.ts'
import type { ApiRequest } from '../http/request.ts'
import { Router } from '../http/router.ts'
import { toHttpError } from '../http/status.ts'
import { networkRoutes } from '../networks/network-routes.ts'
import type { ApiComponents } from '../ports.ts'
import { secretAndConfigRoutes } from '../secrets/secret-routes.ts'
import { serviceRoutes } from '../services/service-routes.ts'
import { decodeServiceSpec } from '../services/service-schema.ts'
import { ScratchSwarm } from './scratch-swarm.ts'

/** Limits of one request, which holds all secrets and configs of a stack. Larger ones get a 400. */
const BODY_BYTES_MAX = 64 * 1024 * 1024
const STEPS_MAX = 5000

const updatable = z.enum(['secrets', 'configs', 'services'])
const identifier = z.string().regex(/^\w+$/)
const anySpec = z.record(z.string(), z.unknown())
const stepSchema = z.discriminatedUnion('Action', [
  z.object({
    Action: z.literal('create'),
    Kind: z.enum([...updatable.options, 'networks']),
    Spec: anySpec,
  }),
  z.object({ Action: z.literal('update'), Kind: updatable, ID: identifier, Spec: anySpec }),
  z.object({ Action: z.literal('remove'), Kind: z.literal('services'), ID: identifier }),
])
const bodySchema = z.object({ Steps: z.array(stepSchema).max(STEPS_MAX) })

/** One change. A service refers to a secret or config from an earlier step with an empty ID. */
type Step = z.output<typeof stepSchema>

/** A reason why a step would be rejected. */
export interface DryRunProblem {
  /** The step's position in the request, starting at 0. */
  readonly Step: number
  /** The status and message with which the real request would fail. */
  readonly Status: number
  readonly Message: string
}

/** @throws NOT_MANAGER, INVALID_ARGUMENT */
export async function dryRun(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const steps = decodeSteps(await readBody(request.body, BODY_BYTES_MAX))
  const run = new DryRun(components, request)
  const Problems: DryRunProblem[] = []
  for (const [index, step] of steps.entries()) {
    // No step waits for I/O, so a large stack would otherwise hold up Raft's heartbeats.
    await nextTurn()
    request.signal.throwIfAborted()
    Problems.push(...(await run.problemsOf(step, index)))
  }
  return json({ Problems })
}

function decodeSteps(bytes: Uint8Array): Step[] {
  try {
    return bodySchema.parse(parseJson(Buffer.from(bytes).toString('utf8'))).Steps
  } catch (cause) {
    const message = `request body: expected {"Steps": […]} with at most ${STEPS_MAX} valid steps`
    throw new SwarmError('INVALID_ARGUMENT', message, { cause })
  }
}

class DryRun {
  readonly #real: StoreView | undefined
  readonly #swarm: ScratchSwarm
  readonly #router: Router
  readonly #request: ApiRequest

  constructor(components: ApiComponents, request: ApiRequest) {
    this.#swarm = new ScratchSwarm(components)
    this.#real = components.context()?.store
    this.#request = request
    const groups = [serviceRoutes, networkRoutes, secretAndConfigRoutes]
    this.#router = new Router(groups.flatMap((routes) => routes(this.#swarm.components)))
  }

  async problemsOf(step: Step, index: number): Promise<DryRunProblem[]> {
    const errors = new Map<string, number>()
    const attempt = async (action: () => unknown): Promise<void> => {
      try {
        await action()
      } catch (error) {
        if (!isSwarmError(error)) throw error
        const { status, message } = toHttpError(error)
        errors.set(this.#withoutScratchIds(message), status)
      }
    }
    if (step.Kind !== 'services' || step.Action === 'remove') {
      await attempt(() => this.#perform(step, index))
    } else {
      await attempt(async () => {
        const { store } = this.#swarm
        const spec = withFileIds(store, decodeServiceSpec(step.Spec))
        await attempt(() => this.#perform({ ...step, Spec: { ...spec } }, index))
        if (errors.size === 0) return
        // A handler stops at its first error, so look for the service's other common problems.
        const current = step.Action === 'update' ? store.get('services', step.ID) : undefined
        await attempt(() => assertValidMounts(store, spec, current?.spec))
        await attempt(() => assertPortsFree(store, spec, current?.id))
      })
    }
    return [...errors].map(([Message, Status]) => ({ Step: index, Status, Message }))
  }

  async #perform(step: Step, index: number): Promise<void> {
    const { method, path } = routeOf(step)
    const { handler, parameters } = defined(this.#router.match(method, path), path)
    const { store } = this.#swarm
    const current = step.Action === 'update' ? store.get(step.Kind, step.ID) : undefined
    const version = String(current === undefined ? 0 : versionOfSpec(current))
    const body = Buffer.from(JSON.stringify(step.Action === 'remove' ? {} : step.Spec))
    const reply = await handler({
      ...this.#request,
      method,
      path,
      parameters,
      query: new URLSearchParams({ version, noResolveImage: '1' }),
      body: ReadableStream.from([body]),
      requestId: identifierFrom('dry run', `${this.#request.requestId} ${index}`),
    })
    if (step.Kind === 'networks') this.#swarm.reconcile()
    if (step.Kind === 'services') this.#swarm.reconcile('ID' in step ? step.ID : createdId(reply))
  }

  /** Removes the IDs of services that exist only in this run, which would mislead the user. */
  #withoutScratchIds(message: string): string {
    return message.replaceAll(/ \((\w+)\)/g, (text, id: string) => {
      const isScratch = this.#swarm.store.get('services', id) && !this.#real?.get('services', id)
      return isScratch ? '' : text
    })
  }
}

function routeOf(step: Step): { readonly method: string; readonly path: string } {
  if (step.Action === 'create') return { method: 'POST', path: `/${step.Kind}/create` }
  const path = `/${step.Kind}/${step.ID}`
  if (step.Action === 'remove') return { method: 'DELETE', path }
  return { method: 'POST', path: `${path}/update` }
}

function createdId(reply: Reply): string {
  return z.object({ body: z.object({ ID: z.string() }) }).parse(reply).body.ID
}

/** Fills in the IDs of the secrets and configs that earlier steps have created. */
function withFileIds(store: StoreView, spec: ServiceSpec): ServiceSpec {
  const idOf = (table: 'secrets' | 'configs', name: string): string =>
    store.find(table, 'name', name)[0]?.id ?? 'missing'
  const container = spec.TaskTemplate.ContainerSpec
  const Secrets = container.Secrets?.map((item) => ({
    ...item,
    SecretID: item.SecretID || idOf('secrets', item.SecretName),
  }))
  const Configs = container.Configs?.map((item) => ({
    ...item,
    ConfigID: item.ConfigID || idOf('configs', item.ConfigName),
  }))
  const ContainerSpec = { ...container, ...(Secrets && { Secrets }), ...(Configs && { Configs }) }
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, ContainerSpec } }
}
