/** Checks a service's spec against the admission rules, using nothing but the replica. */
import { isSwarmError } from '../../base/errors.ts'
import type { MountSpec, ServiceSpec } from '../../store/specs/spec.ts'
import { expandMount } from '../../store/specs/task-templates.ts'
import { isRemapped } from '../../store/specs/user-namespace.ts'
import type { AdmissionRules } from '../../store/tables/policy.ts'
import type { StoreView } from '../../store/view.ts'
import { serviceWorkload, type Violation } from '../workload.ts'
import { traitViolations } from './rules.ts'
import { fieldName, taskTraits } from './task-traits.ts'
import { userTraits } from './user-traits.ts'

/**
 * Applies every rule except `signatures` (`signatures.ts`). Without `imageUser`, a service that
 * sets no user passes `root-user`, and is left to its nodes.
 */
export function serviceViolations(
  store: Pick<StoreView, 'list'>,
  rules: AdmissionRules,
  { spec, imageUser }: { readonly spec: ServiceSpec; readonly imageUser?: string | undefined },
): Violation[] {
  const { ContainerSpec: container, Networks = spec.Networks } = spec.TaskTemplate
  const Mounts = (container.Mounts ?? []).map((mount) => expandForService(mount, spec))
  const traits = taskTraits({
    kind: 'service',
    spec: { ...spec.TaskTemplate, ContainerSpec: { ...container, Mounts } },
    isOnHostNetwork: (Networks ?? []).some(({ Target }) => Target === 'host'),
  })
  const root = userTraits({ field: fieldName('service', 'user'), user: container.User, imageUser })
  if (root.length > 0 && !mayBeRemapped(store, spec)) traits.push(...root)
  return traitViolations(rules, serviceWorkload(spec), traits)
}

function mayBeRemapped(store: Pick<StoreView, 'list'>, spec: ServiceSpec): boolean {
  const isDefault = store.list('nodes').some(({ description }) => description.remapsByDefault)
  return isRemapped(spec.TaskTemplate, isDefault)
}

/** Fills in the values that all tasks share. Each node checks its own tasks' paths again. */
function expandForService(mount: MountSpec, { Name, Labels = {} }: ServiceSpec): MountSpec {
  try {
    return expandMount(mount, {
      service: { id: 'ID', name: Name, labels: Labels },
      node: { id: 'ID', hostname: 'HOSTNAME', os: 'linux', architecture: 'ARCHITECTURE' },
      task: { id: 'ID', name: 'TASK', slot: '1' },
      nodeLabels: { labels: {}, sampleLabel: () => 'LABEL' },
    })
  } catch (error) {
    // No node can run a task with an invalid template.
    if (isSwarmError(error, 'INVALID_ARGUMENT')) return mount
    throw error
  }
}
