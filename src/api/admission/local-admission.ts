/**
 * Applies the admission rules to what users start on this node: containers, exec processes and
 * builds. It needs only the replica and no clock, so it also works on a node that is cut off.
 */
import { enforcedPaths } from '../../policy/admission/node-mounts.ts'
import { nodeViolations } from '../../policy/admission/node-violations.ts'
import { enforce, isRefused } from '../../policy/admission/outcome.ts'
import { ruleFor, traitViolations } from '../../policy/admission/rules.ts'
import { checkSignature, type ImageSetting } from '../../policy/admission/signatures.ts'
import { taskTraits } from '../../policy/admission/task-traits.ts'
import type { Trait } from '../../policy/admission/traits.ts'
import { resolvedUserTraits } from '../../policy/admission/user-traits.ts'
import { taskWorkload, type Violation, type Workload } from '../../policy/workload.ts'
import type {
  ContainerCandidate,
  ContainerCreateRequest,
  ContainerGate,
} from '../../runtime/standalone-container.ts'
import { isRemapped } from '../../store/specs/user-namespace.ts'
import type { AdmissionRules } from '../../store/tables/policy.ts'
import type { StoreView } from '../../store/view.ts'
import type { NodeContainer } from '../../containers/interfaces.ts'
import type { ApiRequest } from '../../http/request.ts'
import type { ApiComponents } from '../components.ts'
import { settingsOf, standaloneTraits } from './container-traits.ts'
import type { RegistryCredentials } from '../../image/interfaces.ts'

/** Serves one request. All checks throw PERMISSION_DENIED to refuse it. */
export class LocalAdmission implements ContainerGate {
  /** The warnings of the container checks so far. */
  readonly warnings: string[] = []
  readonly #components: ApiComponents
  readonly #request: ApiRequest
  readonly #store: StoreView
  readonly #rules: AdmissionRules

  constructor(
    components: ApiComponents,
    request: ApiRequest,
    { store, rules }: { readonly store: StoreView; readonly rules: AdmissionRules },
  ) {
    this.#components = components
    this.#request = request
    this.#store = store
    this.#rules = rules
  }

  /** Refuses a container before its image is looked up, so that the client does not pull it. */
  checkRequest(request: ContainerCreateRequest): void {
    const workload = { kind: 'container', name: request.name } as const
    const violations = traitViolations(this.#rules, workload, taskTraits(settingsOf(request)))
    if (isRefused(violations)) this.#judge(workload, violations)
  }

  async admit({
    request,
    image,
    isNew,
  }: ContainerCandidate): Promise<readonly string[] | undefined> {
    const { containers, images, volumes } = this.#components
    const workload = { kind: 'container', name: request.name } as const
    const violations = await nodeViolations(
      { store: this.#store, images, volumes },
      this.#rules,
      { ...settingsOf(request), workload, image, isRemapped: isRemapped(request.spec) },
      { acceptsSuperseded: !isNew, signal: this.#request.signal },
    )
    violations.push(
      ...traitViolations(this.#rules, workload, standaloneTraits(containers, request)),
    )
    this.warnings.push(...this.#judge(workload, violations))
    return enforcedPaths(this.#rules, workload)
  }

  checkLimits(before: ContainerCreateRequest, after: ContainerCreateRequest): void {
    const known = new Set(taskTraits(settingsOf(before)).map(({ field }) => field))
    const added = taskTraits(settingsOf(after)).filter(({ field }) => !known.has(field))
    this.warnings.push(...this.judgeTraits({ kind: 'container', name: after.name }, added))
  }

  /** Checks only what the process adds to its container's access. Returns the warnings. */
  async admitExec(
    { name, task, local }: NodeContainer,
    { User: user = '', Privileged }: { readonly User?: string; readonly Privileged?: boolean },
  ): Promise<readonly string[]> {
    const workload: Workload = local ? { kind: 'container', name } : taskWorkload(this.#store, task)
    const traits: Trait[] = []
    if (Privileged === true) {
      traits.push(
        { type: 'privilege', field: 'Privileged', subject: 'a privileged exec process' },
        { type: 'capability', field: 'Privileged', name: 'ALL' },
      )
    }
    if (user !== '' && ruleFor(this.#rules, 'rootUser', workload) !== undefined) {
      const isDefault = local === undefined && this.#components.describe().remapsByDefault === true
      const pid = task.status.container?.pid
      const layers = pid === undefined ? [] : [`/proc/${pid}/root`]
      if (!isRemapped(task.spec, isDefault)) {
        traits.push(...(await resolvedUserTraits({ field: 'User', user }, layers)))
      }
    }
    return this.judgeTraits(workload, traits)
  }

  async judgeSignature(
    workload: Workload,
    image: ImageSetting,
    credentials: RegistryCredentials | undefined,
  ): Promise<readonly string[]> {
    const rule = ruleFor(this.#rules, 'signatures', workload)
    if (rule === undefined) return []
    const sources = { store: this.#store, images: this.#components.images }
    const { signal } = this.#request
    const options = { acceptsSuperseded: false, lookup: 'hub', credentials, signal } as const
    return this.#judge(workload, (await checkSignature(sources, rule, image, options)).violations)
  }

  judgeTraits(workload: Workload, traits: readonly Trait[]): string[] {
    return this.#judge(workload, traitViolations(this.#rules, workload, traits))
  }

  #judge(workload: Workload, violations: readonly Violation[]): string[] {
    const { requester } = this.#request
    if (violations.length > 0)
      this.#components.refusals?.record({ workload, violations, requester })
    return enforce(workload, violations)
  }
}
