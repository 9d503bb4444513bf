/**
 * Applies the policy to requests that create or change services. A request is refused if it would
 * start tasks that break an enforced rule. A service that already breaks one can therefore still be
 * scaled down, relabelled, fixed or removed.
 */
import { isDeepStrictEqual } from 'node:util'
import { resolveAttachments } from '../../control/allocator/networks.ts'
import { rollbackSpec } from '../../control/state/autoscaled-count.ts'
import { isJob } from '../../control/model/service-mode.ts'
import { isSameTemplate } from '../../control/model/task-template.ts'
import { tryParseReference } from '../../image/oci/reference.ts'
import type { LookupOptions } from '../../image/interfaces.ts'
import { enforce, isRefused, isSameViolation, warningsFor } from '../../policy/admission/outcome.ts'
import { ruleFor } from '../../policy/admission/rules.ts'
import { serviceViolations } from '../../policy/admission/service-violations.ts'
import { checkSignature } from '../../policy/admission/signatures.ts'
import { fieldName } from '../../policy/admission/task-traits.ts'
import { networkViolations } from '../../policy/network/violations.ts'
import { serviceWorkload, type Violation } from '../../policy/workload.ts'
import { partitionContract } from '../../store/specs/partition-contract.ts'
import { CREDENTIALS, type ServiceSpec } from '../../store/specs/spec.ts'
import type { PolicySpec } from '../../store/tables/policy.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { requireManager } from '../access/manager.ts'
import { flag, type ApiRequest } from '../../http/request.ts'
import { decodeRegistryAuth } from '../images/registry-auth.ts'
import type { ApiComponents } from '../components.ts'
import { IMAGE_ID, isUnresolvedError, resolveReference } from '../services/image-pin.ts'
import type { PinnedSpec } from '../services/image-pin.ts'
import { addsTasks } from './added-tasks.ts'
import { findImageUser } from './image-user.ts'

interface Findings {
  /** Pinned to the verified digest if signatures are enforced. */
  readonly spec: ServiceSpec
  readonly violations: readonly Violation[]
}

/** All methods throw PERMISSION_DENIED to refuse the request. */
export class ServiceAdmission {
  readonly #components: ApiComponents
  readonly #request: ApiRequest
  readonly #policy: PolicySpec
  readonly #store: StoreView

  constructor(components: ApiComponents, request: ApiRequest, policy: PolicySpec) {
    this.#components = components
    this.#request = request
    this.#policy = policy
    this.#store = requireManager(components).store
  }

  /** Admits a new service, or an update of `service`. The result replaces `requested`. */
  async admit(requested: PinnedSpec, service?: Service): Promise<PinnedSpec> {
    const current = service?.spec
    const found = await this.#examine(requested.spec, (image) => image !== imageOf(current))
    if (service !== undefined && this.#keepsTasks(requested.spec, service.spec)) {
      // Pinning the image would replace the tasks, so it waits for the next change that does.
      const warnings = await this.#judgeSameTasks({ ...found, spec: requested.spec }, service)
      return { spec: requested.spec, warnings: [...requested.warnings, ...warnings] }
    }
    // An image that is pinned only now has either no warning, or one that its digest is unknown.
    const isReplaced =
      requested.warnings.length > 0 && imageOf(found.spec) !== imageOf(requested.spec)
    const kept = isReplaced ? [missingImageWarning(requested.spec)] : requested.warnings
    const warnings = [...kept, ...this.#judge(found)]
    if (current !== undefined) warnings.push(...(await this.#uncheckedWarnings(found.spec)))
    return { spec: found.spec, warnings }
  }

  /** Returns the warnings. The image may have been superseded since it was admitted. */
  async admitRollback(service: Service): Promise<readonly string[]> {
    const { spec: current, previousSpec = current, updateStatus } = service
    const previous = rollbackSpec(this.#store, { current, previous: previousSpec })
    const found = { ...(await this.#examine(previous, () => false)), spec: previous }
    if (this.#keepsTasks(previous, current)) return await this.#judgeSameTasks(found, service)
    // A failed attempt to fix a violation must not leave the service down. An automatic rollback
    // does the same, and only nodes that have run the previous spec accept its tasks.
    const isUnfinished = updateStatus?.state === 'updating' || updateStatus?.state === 'paused'
    const isUntrusted = isRefused(found.violations.filter(({ rule }) => rule === 'signatures'))
    if (!isUnfinished || isUntrusted) return this.#judge(found)
    return warningsFor(serviceWorkload(previous), found.violations)
  }

  /** Admits a spec that was stored earlier, for a request that starts new tasks from it. */
  async admitStored(spec: ServiceSpec): Promise<PinnedSpec> {
    const found = await this.#examine(spec, () => false)
    return { spec: found.spec, warnings: this.#judge(found) }
  }

  /** Admits the services that the actions create, and returns the actions with pinned images. */
  async admitRestore(
    restoring: readonly Action[],
  ): Promise<{ readonly actions: readonly Action[]; readonly warnings: readonly string[] }> {
    const actions = [...restoring]
    const warnings: string[] = []
    for (const [index, action] of restoring.entries()) {
      if (action.type !== 'create' || action.table !== 'services') continue
      const admitted = await this.admitStored(action.object.spec)
      actions[index] = { ...action, object: { ...action.object, spec: admitted.spec } }
      warnings.push(...admitted.warnings)
    }
    return { actions, warnings }
  }

  #judge({ spec, violations }: Findings): string[] {
    const workload = serviceWorkload(spec)
    const { requester } = this.#request
    if (violations.length > 0)
      this.#components.refusals?.record({ workload, violations, requester })
    return enforce(workload, violations)
  }

  async #judgeSameTasks(found: Findings, service: Service): Promise<string[]> {
    const { spec, violations } = found
    const { spec: current } = service
    if (addsTasks(this.#store, service, spec) || !isRefused(violations)) return this.#judge(found)
    // A label can remove an exception, or change a path through a template.
    const before = await this.#settingViolations(current)
    if (ruleFor(this.#policy.admission, 'signatures', serviceWorkload(current)) !== undefined) {
      before.push(...violations.filter(({ rule }) => rule === 'signatures'))
    }
    const added = violations.filter((item) => !before.some((old) => isSameViolation(old, item)))
    return isRefused(added) ? this.#judge(found) : warningsFor(serviceWorkload(spec), violations)
  }

  /** Whether the leader will leave the service's tasks as they are (`outdated-tasks.ts`). */
  #keepsTasks(next: ServiceSpec, current: ServiceSpec): boolean {
    return (
      isSameTemplate(next.TaskTemplate, current.TaskTemplate) &&
      isDeepStrictEqual(this.#taskSettings(next), this.#taskSettings(current))
    )
  }

  /** The settings outside the template that every task has a copy of. */
  #taskSettings(spec: ServiceSpec): unknown {
    const ports = (spec.EndpointSpec?.Ports ?? []).map((port) => [
      port.TargetPort,
      port.PublishedPort ?? 0,
      port.Protocol ?? 'tcp',
      port.PublishMode ?? 'ingress',
    ])
    return [ports, resolveAttachments(this.#store, spec), partitionContract(spec.Labels)]
  }

  async #examine(requested: ServiceSpec, isNew: (image: string) => boolean): Promise<Findings> {
    const { spec, violations } = await this.#verifyImage(requested, isNew)
    return { spec, violations: [...violations, ...(await this.#settingViolations(spec))] }
  }

  async #settingViolations(spec: ServiceSpec): Promise<Violation[]> {
    const { admission, network } = this.#policy
    const imageUser = await this.#imageUser(spec)
    return [
      ...serviceViolations(this.#store, admission, { spec, imageUser }),
      ...networkViolations(this.#store, network, spec),
    ]
  }

  async #imageUser(spec: ServiceSpec): Promise<string | undefined> {
    const rule = ruleFor(this.#policy.admission, 'rootUser', serviceWorkload(spec))
    return rule && (await findImageUser(this.#components, spec, this.#request.signal))
  }

  /** Warns if a node may reject a new task after the old one has been stopped. */
  async #uncheckedWarnings(spec: ServiceSpec): Promise<string[]> {
    const rule = ruleFor(this.#policy.admission, 'rootUser', serviceWorkload(spec))
    const isSafe = spec.UpdateConfig?.Order === 'start-first' || isJob(spec)
    if (rule?.mode !== 'enforce' || isSafe || spec.TaskTemplate.ContainerSpec.User) return []
    if ((await this.#imageUser(spec)) !== undefined) return []
    return [
      `this manager does not have the image of service "${spec.Name}", so only the nodes can check ` +
        'policy rule "root-user". If the image runs as root, the update stops a task without ' +
        'replacing it. To find out in advance, pull the image on this manager.',
    ]
  }

  /** Only a new image needs unexpired metadata and the newest signature of its tag. */
  async #verifyImage(spec: ServiceSpec, isNew: (image: string) => boolean): Promise<Findings> {
    // A dry run builds and signs nothing, so it cannot check the images that would result.
    if (this.#request.isDryRun && flag(this.#request, 'assumeSigned'))
      return { spec, violations: [] }
    const { images, clock } = this.#components
    const rule = ruleFor(this.#policy.admission, 'signatures', serviceWorkload(spec))
    if (rule === undefined || this.#isFromForbiddenRegistry(spec)) return { spec, violations: [] }
    const { ContainerSpec: container, ImageLookup: lookup = 'legacy' } = spec.TaskTemplate
    const { Image: reference } = container
    const credentials = decodeRegistryAuth(container[CREDENTIALS] ?? '')
    const options = { signal: this.#request.signal, credentials, lookup } as const
    const digest = await this.#resolve(reference, options)
    const isStrict = isNew(reference) && isNew(`${reference}@${digest}`)
    const { violations, pinned: Image } = await checkSignature(
      { store: this.#store, images },
      rule,
      { field: fieldName('service', 'image'), reference, digest },
      { ...options, acceptsSuperseded: !isStrict, nowMs: isStrict ? clock.wallMs() : undefined },
    )
    if (Image === undefined || rule.mode !== 'enforce') return { spec, violations }
    const TaskTemplate = { ...spec.TaskTemplate, ContainerSpec: { ...container, Image } }
    return { spec: { ...spec, TaskTemplate }, violations }
  }

  /** An image ID has no registry until it has been replaced by its signed name. */
  #isFromForbiddenRegistry(spec: ServiceSpec): boolean {
    if (IMAGE_ID.test(imageOf(spec))) return false
    const violations = serviceViolations(this.#store, this.#policy.admission, { spec })
    return isRefused(violations.filter(({ rule }) => rule === 'registries'))
  }

  /** Resolves a name that is still unpinned, as with `--resolve-image never`. */
  async #resolve(
    reference: string,
    options: LookupOptions & { readonly signal: AbortSignal },
  ): Promise<string | undefined> {
    const parsed = tryParseReference(reference)
    if (parsed === undefined || parsed.digest !== undefined) return undefined
    try {
      return (await resolveReference(this.#components, reference, options))?.digest
    } catch (error) {
      if (options.signal.aborted || !isUnresolvedError(error)) throw error
      return undefined
    }
  }
}

function missingImageWarning(spec: ServiceSpec): string {
  return (
    `image ${imageOf(spec)} was not found, so the service is pinned to its signed digest. ` +
    'Tasks are retried until a node has that image.'
  )
}

function imageOf(spec: ServiceSpec | undefined): string {
  return spec?.TaskTemplate.ContainerSpec.Image ?? ''
}
