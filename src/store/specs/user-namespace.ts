/** Decides whether a task runs in a user namespace, and what prevents that. */
import type { TaskSpec } from './spec.ts'

/** With the value `remap`, root in the service's containers is not root on the host. */
export const USERNS_LABEL = 'skein.userns'

export const USERNS_MODES = ['remap', 'host'] as const

export type UsernsMode = (typeof USERNS_MODES)[number]

/** Completes an error message about something that cannot be remapped. */
export const OPT_OUT_ADVICE = `opt out with --userns=host (service label ${USERNS_LABEL}=host)`

export function parseUsernsMode(text: string | undefined): UsernsMode | undefined {
  return USERNS_MODES.find((mode) => mode === text)
}

/** `isDefault` says whether the node remaps tasks that leave the choice to it. */
export function isRemapped(
  { RunOptions }: Pick<TaskSpec, 'RunOptions'>,
  isDefault = false,
): boolean {
  return RunOptions?.userns === undefined ? isDefault : RunOptions.userns === 'remap'
}

/** The settings of a task that are not in its spec. */
export interface HostSharing {
  readonly isOnHostNetwork: boolean
  readonly isPrivileged?: boolean | undefined
  /** `host` if the task shares the host's PID namespace. */
  readonly processes?: unknown
  readonly ipc?: unknown
}

/** Returns why a task cannot run in a user namespace on any node, and what to do about it. */
export function remapConflict(spec: TaskSpec, access: HostSharing): string | undefined {
  const { Mounts: mounts = [], Sysctls: sysctls = {} } = spec.ContainerSpec
  const settings = {
    'privileged mode': access.isPrivileged,
    "the host's network": access.isOnHostNetwork,
    "the host's PID namespace": access.processes === 'host',
    "the host's IPC namespace": access.ipc === 'host',
    // Only the host's root may write this setting.
    'a domain name': 'kernel.domainname' in sysctls,
    'shared mount propagation': mounts.some(({ BindOptions: options }) =>
      options?.Propagation?.endsWith('shared'),
    ),
  }
  const [setting] = Object.entries(settings).find(([, isUsed]) => isUsed === true) ?? []
  return setting && `${setting} cannot be used in a user namespace; ${OPT_OUT_ADVICE}`
}

/** Returns why tasks of a runtime with this isolation cannot be remapped, if they cannot. */
export function isolationConflict(isolation = 'container'): string | undefined {
  if (isolation === 'container') return undefined
  const subject = isolation === 'sandbox' ? 'a sandbox runtime' : 'a node without containers'
  return `${subject} cannot run tasks in a user namespace; ${OPT_OUT_ADVICE}`
}
