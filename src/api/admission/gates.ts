/** The routes' entry points to admission. They load the checks only if the swarm has a policy. */
import { existsSync } from 'node:fs'
import { SwarmError } from '../../base/errors.ts'
import { admissionRules, admittedPath, readAdmitted } from '../../policy/admission/admitted-file.ts'
import { POLICY_ID, type AdmissionRules } from '../../store/tables/policy.ts'
import { requireManager } from '../access/manager.ts'
import type { ApiRequest } from '../../http/request.ts'
import type { ApiComponents } from '../components.ts'
import type { LocalAdmission } from './local-admission.ts'
import type { ServiceAdmission } from './service-admission.ts'

/** Returns undefined if there is no policy. @throws NOT_MANAGER */
export async function serviceAdmission(
  components: ApiComponents,
  request: ApiRequest,
): Promise<ServiceAdmission | undefined> {
  const policy = requireManager(components).store.get('policies', POLICY_ID)?.spec
  if (policy === undefined) return undefined
  const { ServiceAdmission } = await import('./service-admission.ts')
  return new ServiceAdmission(components, request, policy)
}

/**
 * Returns the checks for containers and builds, or undefined if there is no admission rule.
 * The rules in `waived` are not applied.
 * @throws UNAVAILABLE if there are rules that this node cannot read at the moment
 */
export async function localAdmission(
  components: ApiComponents,
  request: ApiRequest,
  waived: readonly (keyof AdmissionRules)[] = [],
): Promise<LocalAdmission | undefined> {
  const store = components.context()?.store
  const rules = store && admissionRules(store)
  if (store !== undefined && rules !== undefined) {
    const { LocalAdmission } = await import('./local-admission.ts')
    const applied = { ...rules }
    for (const name of waived) delete applied[name]
    return new LocalAdmission(components, request, { store, rules: applied })
  }
  const { state } = components.swarm.status()
  if (state === 'inactive' || !existsSync(admittedPath(components.dataDirectory))) return undefined
  // Even a damaged file shows that the swarm has had rules.
  const known = await readAdmitted(components.dataDirectory)
  if (store !== undefined && store.index >= (known?.index ?? 0)) return undefined
  const advice = state === 'locked' ? 'run `skein swarm unlock` first' : 'see `skein info`'
  const problem = "this node cannot read the swarm's policy at the moment, so it admits nothing new"
  throw new SwarmError('UNAVAILABLE', `${problem}; ${advice}`)
}
