/**
 * Connects this node's volumes to the swarm's rules for node-local data, which are in `control/`.
 */
import { checkStart, expectsData } from '../../control/volumes/start-check.ts'
import { localMounts, volumeNames } from '../../control/model/task-volumes.ts'
import type { MountSpec } from '../../store/specs/spec.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { StartGate, type GateComponents } from '../../volumes/start-gate.ts'
import { VolumeReporter, type ReporterComponents } from '../../volumes/volume-reporter.ts'

export function createStartGate(
  components: Omit<GateComponents, 'checkStart' | 'expectsData' | 'dataMountsOf'>,
): StartGate {
  return new StartGate({ ...components, checkStart, expectsData, dataMountsOf })
}

export function reportVolumes(
  components: Omit<ReporterComponents, 'dataVolumesOf'>,
  nodeId: string,
): AsyncDisposable {
  const dataVolumesOf = (task: Task): readonly string[] => {
    // Encrypted options may describe a network share. The slot's record lists the local volumes.
    if (task.spec.ContainerSpec.SealedOptions !== undefined) return []
    return volumeNames(components.store, task, dataMountsOf(task))
  }
  return new VolumeReporter({ ...components, dataVolumesOf }, nodeId)
}

/** In a plan, templates have been expanded, so a volume named after the task contains its ID. */
function dataMountsOf({ id, spec }: Task): readonly MountSpec[] {
  return localMounts(spec).filter(({ Source: name = '' }) => !name.includes(id))
}
