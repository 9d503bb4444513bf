/** As in Docker, containers that share a PID or IPC namespace also share their SELinux label. */
import { SwarmError } from '../../base/errors.ts'
import type { Runtimes } from '../../runtime/classes/runtimes.ts'
import type { ContainerCreateRequest } from '../../runtime/standalone-container.ts'
import type { ContainerSpec } from '../../store/specs/spec.ts'
import type { StandaloneContainer } from './container.ts'

/**
 * Returns the container's spec with the label of the containers whose namespaces it joins, unless
 * it has label options of its own.
 * @throws INVALID_ARGUMENT, NOT_FOUND
 */
export function withSharedLabel(
  runtimes: Runtimes,
  { spec, local }: ContainerCreateRequest,
  find: (reference: string) => StandaloneContainer,
): ContainerSpec {
  const { ContainerSpec: container } = spec
  const { security } = runtimes.builtin.capabilities
  if (security?.confinement.labels === undefined) return container
  const namespaces = [local.processes, local.ipc]
  const isUnlabelled = local.isPrivileged === true || namespaces.includes('host')
  if (isUnlabelled || container.Privileges?.SELinuxContext !== undefined) return container
  const [label, other = label] = namespaces.flatMap((shared) => {
    if (typeof shared !== 'object') return []
    const { task, definition } = find(shared.container)
    const { process } = security.securityOf({ task, local: definition.request.local }).labels ?? {}
    const overrides = task.spec.ContainerSpec.Privileges?.SELinuxContext
    return process === undefined ? [] : { process, overrides }
  })
  if (label === undefined) return container
  if (other?.process !== label.process) {
    const problem = '--pid and --ipc name containers with different SELinux labels'
    throw new SwarmError('INVALID_ARGUMENT', `${problem}; name the same container in both`)
  }
  const SELinuxContext = { ...label.overrides, Level: label.process.split(':').slice(3).join(':') }
  return { ...container, Privileges: { ...container.Privileges, SELinuxContext } }
}
