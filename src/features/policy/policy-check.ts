/** Checks the swarm's services, and this node's running containers, against a policy. */
import { deadline } from '../../base/deadline.ts'
import { errorText, isSwarmError } from '../../base/errors.ts'
import { Semaphore } from '../../base/semaphore.ts'
import { byName } from '../../base/wording.ts'
import { specsInUse } from '../../control/model/canaries.ts'
import { mergeViolations } from '../../policy/admission/outcome.ts'
import { ruleFor, traitViolations } from '../../policy/admission/rules.ts'
import { serviceViolations } from '../../policy/admission/service-violations.ts'
import { checkSignature, digestOfContent } from '../../policy/admission/signatures.ts'
import { fieldName, taskTraits } from '../../policy/admission/task-traits.ts'
import { userTraits } from '../../policy/admission/user-traits.ts'
import { networkViolations, unenforcedViolations } from '../../policy/network/violations.ts'
import { serviceWorkload, type Violation, type Workload } from '../../policy/workload.ts'
import { CREDENTIALS, type TaskSpec } from '../../store/specs/spec.ts'
import { isRemapped } from '../../store/specs/user-namespace.ts'
import type { PolicySpec, NetworkRule } from '../../store/tables/policy.ts'
import type { Service } from '../../store/tables/services.ts'
import type { StoreView } from '../../store/view.ts'
import { requireManager } from '../../api/access/manager.ts'
import { findImageUser } from '../../api/admission/image-user.ts'
import { settingsOf, standaloneTraits } from '../../api/admission/container-traits.ts'
import type { NodeContainer } from '../../containers/interfaces.ts'
import { decodeRegistryAuth } from '../../api/images/registry-auth.ts'
import type { ApiComponents } from '../../api/components.ts'
import type { PolicyCheckJson, PolicyViolationJson } from './api-types.ts'
import { findClosest } from '../../base/suggestions.ts'
import { rulesOf } from '../../store/audit/policy-changes.ts'
import { TRUST_REPOSITORY_ID } from '../../store/tables/trust.ts'
import { networkRules } from '../../policy/network/restrictions.ts'

/** Maximum number of unknown names that are listed. The rest are counted. */
const UNKNOWN_NAMES_MAX = 20

/** Time for all signature lookups of one check. They may have to ask peers and registries. */
const LOOKUPS_TIMEOUT_MS = 30_000
const CONCURRENT_LOOKUPS_MAX = 8

/** A check starts nothing, so it records nothing in the audit log. */
export async function checkPolicy(
  components: ApiComponents,
  policy: PolicySpec,
  signal: AbortSignal,
): Promise<PolicyCheckJson> {
  const { store } = requireManager(components)
  // Only the nodes know whether they have been able to apply the rules.
  const hasRules = policy.network.length > 0 && networkRules(store).length > 0
  const unconfirmed = hasRules ? await components.confirm?.(signal) : undefined
  const doubts = [...(unconfirmed ?? [])].map(([id, reason]) => {
    const name = store.get('nodes', id)?.description.hostname ?? id
    return `node ${name} has not confirmed that it enforces the network rules: ${reason}`
  })
  using limit = deadline(components.clock, LOOKUPS_TIMEOUT_MS, 'signature lookup', signal)
  const check = new PolicyCheck(components, { store, policy, signal: limit.signal })
  const services = store.list('services').toSorted((a, b) => byName(a.spec.Name, b.spec.Name))
  const containers = components.containers.list().toSorted((a, b) => byName(a.name, b.name))
  const found = await Promise.all([
    ...services.map((service) => check.service(service)),
    ...containers.map((container) => check.container(container)),
  ])
  return { Violations: found.flat(), Warnings: [...doubts, ...policyWarnings(store, policy)] }
}

interface Scope {
  readonly store: StoreView
  readonly policy: PolicySpec
  readonly signal: AbortSignal
}

class PolicyCheck {
  readonly #components: ApiComponents
  readonly #scope: Scope
  readonly #lookups = new Semaphore(CONCURRENT_LOOKUPS_MAX)

  constructor(components: ApiComponents, scope: Scope) {
    this.#components = components
    this.#scope = scope
  }

  async service(service: Service): Promise<PolicyViolationJson[]> {
    const lists = specsInUse(service).map((spec) => this.#violations({ ...service, spec }))
    return toJson(serviceWorkload(service.spec), mergeViolations(await Promise.all(lists)))
  }

  async #violations(service: Service): Promise<Violation[]> {
    const { store, policy } = this.#scope
    const { admission, network } = policy
    const { spec } = service
    const workload = serviceWorkload(spec)
    const imageUser =
      ruleFor(admission, 'rootUser', workload) &&
      (await findImageUser(this.#components, spec, this.#scope.signal))
    return [
      ...(await this.#signature(workload, spec.TaskTemplate)),
      ...serviceViolations(store, admission, { spec, imageUser }),
      ...networkViolations(store, network, spec),
      ...unenforcedViolations(store, network, service),
    ]
  }

  async container({ name, task, local }: NodeContainer): Promise<PolicyViolationJson[]> {
    if (local === undefined || ['created', 'exited', 'dead'].includes(local.status)) return []
    const workload = { kind: 'container', name } as const
    const { spec } = task
    const user = { field: fieldName('container', 'user'), user: spec.ContainerSpec.User }
    const traits = [
      ...taskTraits(settingsOf({ ...local, spec })),
      ...standaloneTraits(this.#components.containers, { ...local, spec }),
      ...(isRemapped(spec) ? [] : userTraits({ ...user, imageUser: local.image.user })),
    ]
    return toJson(workload, [
      ...(await this.#signature(workload, spec, local.imageId)),
      ...traitViolations(this.#scope.policy.admission, workload, traits),
    ])
  }

  /** Verifies as a node would. An image that cannot be verified counts as a violation. */
  async #signature(
    workload: Workload,
    spec: TaskSpec,
    imageId?: string,
  ): Promise<readonly Violation[]> {
    const { store, policy, signal } = this.#scope
    const { images } = this.#components
    const rule = ruleFor(policy.admission, 'signatures', workload)
    if (rule === undefined) return []
    const field = fieldName(workload.kind === 'service' ? 'service' : 'container', 'image')
    const { Image: reference, [CREDENTIALS]: account = '' } = spec.ContainerSpec
    const lookup = spec.ImageLookup ?? 'legacy'
    const options = {
      acceptsSuperseded: true,
      credentials: decodeRegistryAuth(account),
      lookup,
      signal,
    } as const
    try {
      return await this.#lookups.run(signal, async () => {
        const digest = await digestOfContent(images, { reference, content: imageId ?? reference })
        const setting = { field, reference, digest }
        return (await checkSignature({ store, images }, rule, setting, options)).violations
      })
    } catch (error) {
      if (!isSwarmError(error) && !signal.aborted) throw error
      const cause = errorText(signal.aborted ? signal.reason : error)
      const reason = `image ${reference.split('@', 1)[0]} could not be verified: ${cause}`
      return [{ rule: 'signatures', mode: rule.mode, field, reason }]
    }
  }
}

function toJson({ kind, name }: Workload, violations: readonly Violation[]): PolicyViolationJson[] {
  return violations.map(({ rule, mode, field, reason }) => {
    return { Type: kind, Name: name, Rule: rule, Mode: mode, Field: field, Reason: reason }
  })
}

/** Finds the parts of a valid policy that probably do not do what its author meant. */
function policyWarnings(store: StoreView, policy: PolicySpec): string[] {
  const { signatures, registries } = policy.admission
  const warnings = unknownNames(store, policy)
  if (signatures?.cosignKeys.length === 0 && !store.get('trust', TRUST_REPOSITORY_ID)) {
    warnings.push(
      'admission.signatures: no image can pass, because the swarm has no trust root and the rule ' +
        'has no cosign-keys; run skein trust init, or list a key',
    )
  }
  if (registries?.allow.length === 0) {
    warnings.push('admission.registries: no image can pass, because "allow" lists no registry')
  }
  return warnings
}

/** A name may be for a stack that is deployed later, so it is not an error. */
function unknownNames(store: StoreView, policy: PolicySpec): string[] {
  const workloads = store.list('services').map(({ spec }) => serviceWorkload(spec))
  const known = {
    services: new Set(workloads.map(({ name }) => name)),
    stacks: new Set(
      workloads.flatMap((item) => (item.kind === 'service' ? (item.stack ?? []) : [])),
    ),
  }
  const unknown = [...rulesOf(policy)].flatMap(([rule, selectors]) =>
    (['target', 'from', 'except'] as const).flatMap((key) =>
      (['stacks', 'services'] as const).flatMap((kind) =>
        ((selectors as Partial<NetworkRule>)[key]?.[kind] ?? [])
          .filter((name) => !known[kind].has(name))
          .map((name) => ({ place: `${rule}.${key}`, kind, name })),
      ),
    ),
  )
  const warnings = unknown.slice(0, UNKNOWN_NAMES_MAX).map(({ place, kind, name }) => {
    // People often leave out the stack's prefix.
    const prefixed = [...known[kind]].find((candidate) => candidate.endsWith(`_${name}`))
    const closest = prefixed ?? findClosest(name, known[kind])
    const advice = closest === undefined ? '' : `; did you mean "${closest}"?`
    return `${place}: there is no ${kind.slice(0, -1)} named "${name}"${advice}`
  })
  const rest = unknown.length - warnings.length
  return rest === 0 ? warnings : [...warnings, `${rest} more names match no stack or service`]
}
