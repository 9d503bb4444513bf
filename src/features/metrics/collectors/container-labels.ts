/** cAdvisor's labels for a container's series. */
import { containerLabels } from '../../../containers/container-state.ts'
import type { NodeContainer } from '../../../containers/interfaces.ts'
import type { Labels } from '../../../monitoring/collector.ts'
import { STACK_LABEL } from '../../../store/specs/spec.ts'

/** Any other label could hold a secret. */
export const EXPORTED_LABELS = [
  'com.docker.swarm.service.name',
  'com.docker.swarm.task.name',
  'com.docker.swarm.task.id',
  'com.docker.swarm.node.id',
  STACK_LABEL,
]

/** The label sets of one container. They are reused, so that each is formatted only once. */
export class ContainerLabels {
  readonly name: string
  readonly common: Labels
  readonly cpu: Labels
  readonly #interfaces = new Map<string, Labels>()

  constructor({ id, name, task }: NodeContainer) {
    const labels = containerLabels(task)
    const exported = EXPORTED_LABELS.flatMap((key): [string, string][] => {
      const value = labels[key] ?? ''
      return value === '' ? [] : [[`container_label_${key.replaceAll('.', '_')}`, value]]
    })
    const image = task.spec.ContainerSpec.Image.replace(/@(?<=:[^/@]+@).*/s, '')
    this.name = name
    this.common = { id: `/docker/${id}`, name, image, ...Object.fromEntries(exported) }
    this.cpu = { ...this.common, cpu: 'total' }
  }

  forInterface(name: string): Labels {
    const labels = this.#interfaces.get(name) ?? { ...this.common, interface: name }
    this.#interfaces.set(name, labels)
    return labels
  }
}
