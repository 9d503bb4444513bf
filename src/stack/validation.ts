/** Finds the problems that would stop a deployment, by asking the daemon to validate it. */
import { isDeepStrictEqual } from 'node:util'
import type { Step as ApiStep } from '../api/dry-run/steps.ts'
import { invalidArgument } from '../base/errors.ts'
import { OFFLINE_ADVICE, withoutOfflineAdvice } from '../formats/missing-image.ts'
import type { ServiceSpec } from '../store/specs/spec.ts'
import { ApiError, type ApiClient } from '../client/connection.ts'
import type { StackPlan } from './plan.ts'
import type { Step } from './steps.ts'
import { RecordingClient } from './recording-client.ts'
import type { SwarmApi } from '../client/swarm-api.ts'
import { assertStackSize, crowdedNetworks, exceededLimit, locateRejection } from './limits.ts'

const NO_VALIDATION =
  'This daemon is too old to validate the whole stack in advance. If it rejects a change, the ' +
  'changes before that one stay in place.'

/** The last line of a validation error. */
export const NOTHING_DEPLOYED = 'Nothing was deployed.'

const MISSING_IMAGES_ADVICE =
  `${OFFLINE_ADVICE.replace(/^t/, 'T')}\n` +
  'To deploy now and let the tasks wait for their images, use --resolve-image never.'

/** A step that the daemon rejects. */
export interface Rejection {
  readonly step: Step
  readonly status: number
  readonly message: string
  /** Set if the daemon would accept the step, but no node can get the service's image. */
  readonly lacksImage?: boolean
}

/** How a service will be deployed, which decides whether the swarm's policy admits it. */
export type ServiceRequest = (step: Extract<Step, { type: 'service' }>) => Pick<
  ApiStep,
  'NeedsImage'
> & {
  /** Whether its image has yet to be built or signed, so that the policy cannot judge it. */
  readonly awaitsBuild: boolean
}

/** An older daemon would drop volumes and undo rotations. @throws INVALID_ARGUMENT */
export async function assertSupportsCompose(api: SwarmApi): Promise<void> {
  const { SkeinVersion: version } = await api.version()
  if (version !== undefined && !/^0\.[23]\./.test(version)) return
  throw invalidArgument(
    'Compose rules require Skein 0.4.0 or later on this manager. Upgrade the swarm, or use ' +
      `skein stack deploy.\n${NOTHING_DEPLOYED}`,
  )
}

/** @throws INVALID_ARGUMENT with one line for each problem */
export async function validatePlan(
  client: ApiClient,
  plan: StackPlan,
  requestOf: ServiceRequest,
): Promise<void> {
  const found = await findRejections(plan, () => askDaemon(client, plan, requestOf))
  const rejections = found.filter(
    ({ step, status }) =>
      !(status === 403 && step.type === 'service' && requestOf(step).awaitsBuild),
  )
  const errors = [
    ...plan.problems,
    ...(plan.desired.Compose ? crowdedNetworks(plan) : []),
    ...rejections.map((item) => rejectionError(plan, item)),
  ]
  if (errors.length === 0) return
  const lines = new Set(errors.map(({ message }) => message))
  if (rejections.some(({ lacksImage }) => lacksImage)) lines.add(MISSING_IMAGES_ADVICE)
  throw invalidArgument([...lines, NOTHING_DEPLOYED].join('\n'))
}

/** Builds an error that names the step's file and line, with advice where the daemon has none. */
export function rejectionError({ errorAt, leftovers }: StackPlan, rejection: Rejection): Error {
  if (rejection.lacksImage === true) {
    return errorAt([...rejection.step.path, 'image'], withoutOfflineAdvice(rejection.message))
  }
  const { step, status } = rejection
  const [part, excess] = (status === 400 && exceededLimit(step)) || []
  if (part && excess) return errorAt([...step.path, ...part], excess)
  const holder = leftovers.find(({ ID }) => rejection.message.includes(`(${ID})`))
  const advice = holder
    ? `; ${holder.Spec.Name} is no longer in the file, so add --prune to remove it`
    : adviceFor(rejection)
  const [key, message] = locateRejection(rejection.message)
  return errorAt([...step.path, ...key], `rejected by the daemon: ${message}${advice}`)
}

function adviceFor({ step, status }: Rejection): string {
  if (step.type === 'secrets' || step.type === 'configs') {
    // Only labels can be updated, so the content is at fault if they are the same.
    if (step.current === undefined || status !== 400) return ''
    if (!isDeepStrictEqual(step.current.Spec.Labels, step.spec.Labels)) return ''
    const { Name: name } = step.spec
    return (
      `. Its content cannot be changed; use another name, such as "name: ${name}-2", ` +
      `or first run: skein ${step.type.slice(0, -1)} rotate ${name} FILE ` +
      '(skein deploy rotates edited files by itself)'
    )
  }
  if (step.type !== 'service' || step.current === undefined || status !== 501) return ''
  const [before, after] = [step.current.Spec, step.spec].map(({ Mode }) => Object.keys(Mode ?? {}))
  if (before?.[0] === after?.[0]) return ''
  return `; remove the service first: skein service rm ${step.spec.Name}`
}

async function findRejections(
  plan: StackPlan,
  ask: () => Promise<Rejection[]>,
): Promise<Rejection[]> {
  const rejections = await ask()
  let hasFailedCreation = false
  for (const { step } of rejections) {
    if (step.type === 'network') plan.unusable.networks.add(step.spec.Name)
    else if ((step.type === 'secrets' || step.type === 'configs') && step.current === undefined) {
      plan.unusable[step.type].add(step.spec.Name)
    } else continue
    hasFailedCreation = true
  }
  // A service fails if an object that it uses is missing, which hides the service's own problems.
  return hasFailedCreation ? await ask() : rejections
}

async function askDaemon(
  client: ApiClient,
  plan: StackPlan,
  requestOf: ServiceRequest,
): Promise<Rejection[]> {
  assertStackSize(plan)
  const isReal = !(client instanceof RecordingClient)
  const Steps = plan.steps.map((step) => ({
    ...stepJson(step, plan, requestOf),
    IsAudited: isReal && step.type === 'service' && !requestOf(step).awaitsBuild,
  }))
  try {
    const { Problems, MissingImages = [] } = await client.request('POST /skein/validate', {
      body: { Steps },
    })
    return [...Problems, ...MissingImages].flatMap((problem) => {
      const { Step: index, Status: status, Message: message } = problem
      const step = plan.steps[index]
      const lacksImage = MissingImages.includes(problem)
      return step === undefined ? [] : [{ step, status, message, lacksImage }]
    })
  } catch (error) {
    if (!(error instanceof ApiError) || error.status !== 404) throw error
    plan.warnings.add(NO_VALIDATION)
    return []
  }
}

function stepJson(step: Step, plan: StackPlan, requestOf: ServiceRequest): ApiStep {
  if (step.type === 'prune') return { Method: 'DELETE', Path: `/services/${step.current.ID}` }
  if (step.type === 'prune-network') return { Method: 'DELETE', Path: `/networks/${step.id}` }
  if (step.type === 'network') return { Method: 'POST', Path: '/networks/create', Body: step.spec }
  const isService = step.type === 'release'
  const action = step.current === undefined ? 'create' : `${step.current.ID}/update`
  if (step.type === 'service') {
    const { NeedsImage } = requestOf(step)
    const { RegistryAuth } = step.service
    const Query = { ...step.service.Query, skipUnchangedJob: '1' }
    const Body = withoutUnusable(step.spec, plan)
    return { Method: 'POST', Path: `/services/${action}`, Query, RegistryAuth, NeedsImage, Body }
  }
  const { Rotate: rotate } = plan.desired
  return {
    Method: 'POST',
    Path: `/${isService ? 'services' : step.type}/${action}`,
    ...(isService ? {} : { Query: rotate ? { rotate } : { keepRotated: '1' } }),
    Body: isService ? withoutUnusable(step.spec, plan) : step.spec,
  }
}

/** Removes the references to objects whose problems have already been reported. */
function withoutUnusable(spec: ServiceSpec, { unusable }: StackPlan): ServiceSpec {
  const { Networks = [], ContainerSpec: container } = spec.TaskTemplate
  const { Secrets = [], Configs = [] } = container
  const TaskTemplate = {
    ...spec.TaskTemplate,
    Networks: Networks.filter(({ Target }) => !unusable.networks.has(Target)),
    ContainerSpec: {
      ...container,
      Secrets: Secrets.filter(({ SecretName }) => !unusable.secrets.has(SecretName)),
      Configs: Configs.filter(({ ConfigName }) => !unusable.configs.has(ConfigName)),
    },
  }
  return { ...spec, TaskTemplate }
}
