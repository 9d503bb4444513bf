/** Refuses the settings that a sandbox would accept and then ignore. */
import { SwarmError } from '../../base/errors.ts'
import type { TaskPlan } from '../executor.ts'
import { settingsOf } from '../oci/standalone-spec.ts'

/** Whether the task asks for each unsupported setting, keyed by the setting's description. */
export type Requests = Readonly<Record<string, boolean>>

/** Returns the requests that only make sense on the host's kernel. */
export function hostKernelRequests(plan: TaskPlan): Requests {
  const { isPrivileged, devices = [], deviceRules = [] } = settingsOf(plan)
  const { pid, ipc, uts, cgroup } = plan.namespaces ?? {}
  const sharesNamespace = [plan.joinedNetwork, pid, ipc, uts, cgroup].some(
    (each) => each !== undefined,
  )
  return {
    'privileged mode': isPrivileged === true,
    devices: devices.length + deviceRules.length > 0,
    'sharing namespaces with the host or another container': sharesNamespace,
    'a limit on processes': (plan.task.spec.Resources?.Limits?.Pids ?? 0) > 0,
  }
}

/** @throws INVALID_ARGUMENT */
export function assertSupported(requests: Requests): void {
  const names = Object.keys(requests).filter((name) => requests[name])
  if (names.length === 0) return
  const list = names.join(' or ')
  const advice = 'remove the setting or choose another runtime'
  throw new SwarmError('INVALID_ARGUMENT', `this sandbox does not support ${list}; ${advice}`)
}
