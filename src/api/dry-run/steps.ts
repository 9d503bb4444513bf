/**
 * The steps of a dry run are ordinary API requests. Each runs through the handler of its real
 * route, against a copy of the store, so it sees the effects of the steps before it.
 */
import { ReadableStream } from 'node:stream/web'
import * as z from 'zod'
import { SwarmError } from '../../base/errors.ts'
import { identifierFrom } from '../../base/identifiers.ts'
import { withFileIds } from '../../store/specs/file-references.ts'
import { versionOfSpec } from '../../store/specs/spec-version.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { TABLES, tableNames } from '../../store/tables.ts'
import type { StoreView } from '../../store/view.ts'
import { parseJson } from '../../http/go-json.ts'
import { readBody, type ApiRequest } from '../../http/request.ts'
import { Router, type Match, type Route } from '../../http/router.ts'
import { admitKeyRequest } from '../deploy-keys/gates.ts'
import { networkRoutes } from '../networks/network-routes.ts'
import { nodeRoutes } from '../nodes/node-routes.ts'
import { secretAndConfigRoutes } from '../secrets/secret-routes.ts'
import { serviceRoutes } from '../services/service-routes.ts'
import { decodeServiceSpec } from '../services/service-schema.ts'
import type { ScratchSwarm } from './scratch-swarm.ts'
import { featureRoutes } from '../routes.ts'
import type { ApiComponents } from '../components.ts'
import { STEPS_BYTES_MAX, STEPS_MAX } from './step-limit.ts'

const ROUTE_GROUPS = [serviceRoutes, nodeRoutes, networkRoutes, secretAndConfigRoutes]

/** The routes that a step may use. Their handlers must have no effect outside a `ScratchSwarm`. */
const SUPPORTED_ROUTES = [
  'POST /services/create',
  'POST /services/{id}/update',
  'DELETE /services/{id}',
  'POST /skein/services/{id}/promote',
  'POST /skein/services/{id}/rebalance',
  'DELETE /skein/services/{id}/rebalance',
  'POST /nodes/{id}/update',
  'POST /networks/create',
  'DELETE /networks/{id}',
  'POST /secrets/create',
  'POST /secrets/{id}/update',
  'POST /configs/create',
  'POST /configs/{id}/update',
]

const stepSchema = z.object({
  Method: z.string(),
  Path: z.string(),
  Query: z.record(z.string(), z.string()).optional(),
  Body: z.unknown().optional(),
  /** The value of the `X-Registry-Auth` header. */
  RegistryAuth: z.string().optional(),
  /**
   * Set if the client really means to make this request. If the policy refuses it during
   * validation, the request is never sent, so validation records the refusal in the audit log.
   */
  IsAudited: z.boolean().optional(),
  /** Set if validation should report the service's image when the swarm cannot get it. */
  NeedsImage: z.boolean().optional(),
})
const bodySchema = z.object({ Steps: z.array(stepSchema).max(STEPS_MAX) })

const replySchema = z.object({
  ID: z.string().optional(),
  Warnings: z.array(z.string()).nullish(),
})

/** One request. A service refers to a secret or config from an earlier step with an empty ID. */
export type Step = z.output<typeof stepSchema>

/** A reason why a step would be rejected. */
export interface DryRunProblem {
  /** The step's position in the request, starting at 0. */
  readonly Step: number
  /** The status and message with which the real request would fail. */
  readonly Status: number
  readonly Message: string
}

/** @throws INVALID_ARGUMENT */
export async function readSteps(request: ApiRequest): Promise<readonly Step[]> {
  const bytes = await readBody(request.body, STEPS_BYTES_MAX)
  try {
    return bodySchema.parse(parseJson(bytes.toString('utf8'))).Steps
  } catch (cause) {
    const message = `request body: expected {"Steps": […]} with at most ${STEPS_MAX} valid steps`
    throw new SwarmError('INVALID_ARGUMENT', message, { cause })
  }
}

export type StepRoutes = (components: ApiComponents) => readonly Route[]

/** Loads the routes that a step may use, including those of features. */
export async function loadStepRoutes(real: ApiComponents): Promise<StepRoutes> {
  const added = real.features
    .flatMap(featureRoutes)
    .filter(({ dryRunRoutes }) => dryRunRoutes !== undefined)
  const groups = [...ROUTE_GROUPS, ...(await Promise.all(added.map(({ load }) => load())))]
  const supported = [...SUPPORTED_ROUTES, ...added.flatMap(({ dryRunRoutes = [] }) => dryRunRoutes)]
  return (components) =>
    groups
      .flatMap((group) => group(components))
      .filter(({ method, pattern }) => supported.includes(`${method} ${pattern}`))
}

export class StepRunner {
  readonly #store: StoreView
  readonly #components: ApiComponents
  readonly #router: Router
  readonly #request: ApiRequest
  /** The ID of each secret or config that a step has rotated → the ID of its new version. */
  readonly #rotatedIds = new Map<string, string>()

  constructor({ store, components }: ScratchSwarm, routes: StepRoutes, request: ApiRequest) {
    this.#store = store
    this.#components = components
    this.#request = request
    this.#router = new Router(routes(components))
  }

  /**
   * Resolves to the ID of the step's object and the handler's warnings.
   * @throws the error with which the real request would fail
   */
  async run(
    step: Step,
    index: number,
  ): Promise<{ readonly id: string | undefined; readonly warnings: readonly string[] }> {
    const match = this.#match(step)
    const { handler, parameters } = match
    // The client cannot know the version that an earlier step gives to an object.
    const table = tableNames(TABLES).find((name) => step.Path.startsWith(`/${name}/`))
    const current = table && this.#store.get(table, parameters['id'] ?? '')
    const version = String(current === undefined ? 0 : versionOfSpec(current))
    const body = this.serviceOf(step)?.spec ?? step.Body ?? {}
    const request = {
      ...this.#request,
      isDryRun: true,
      method: step.Method,
      path: step.Path,
      parameters,
      query: new URLSearchParams({ ...step.Query, version }),
      body: ReadableStream.from([Buffer.from(JSON.stringify(body))]),
      registryAuth: step.RegistryAuth ?? '',
      requestId: identifierFrom('dry run', `${this.#request.requestId} ${index}`),
    }
    const admitted = await admitKeyRequest(this.#components, match, request, { isStep: true })
    const reply = await handler(admitted.request)
    const { ID, Warnings } = replySchema.parse(reply.type === 'json' ? reply.body : {})
    if (current !== undefined && ID !== undefined) this.#rotatedIds.set(current.id, ID)
    return { id: ID ?? parameters['id'], warnings: Warnings ?? [] }
  }

  /**
   * If the step creates or updates a service, returns the new spec and the ID to update.
   * @throws INVALID_ARGUMENT
   */
  serviceOf(
    step: Step,
  ): { readonly id: string | undefined; readonly spec: ServiceSpec } | undefined {
    const { method, pattern, parameters } = this.#match(step)
    if (method !== 'POST' || !pattern.startsWith('/services/')) return undefined
    const spec = this.#withNewFiles(decodeServiceSpec(step.Body ?? {}))
    return { id: parameters['id'], spec }
  }

  #match({ Method: method, Path: path }: Step): Match {
    const match = this.#router.match(method, path)
    if (match !== undefined) return match
    throw new SwarmError('UNIMPLEMENTED', `${method} ${path}: not supported in a dry run`)
  }

  /** Fills in the IDs of the secrets and configs that earlier steps have created or rotated. */
  #withNewFiles(spec: ServiceSpec): ServiceSpec {
    const ContainerSpec = withFileIds(spec.TaskTemplate.ContainerSpec, ({ kind, id, name }) =>
      id
        ? (this.#rotatedIds.get(id) ?? id)
        : (this.#store.find(`${kind}s`, 'name', name)[0]?.id ?? 'missing'),
    )
    return { ...spec, TaskTemplate: { ...spec.TaskTemplate, ContainerSpec } }
  }
}
