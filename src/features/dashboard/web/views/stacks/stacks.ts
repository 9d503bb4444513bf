/** Groups the services of the change stream into stacks. */
import type { ServiceSummary } from '../../../../../api/changes/change-json.ts'
import { byName } from '../../../../../base/wording.ts'
import { UNKNOWN, expectedTasks, serviceLabel, type StateLabel } from '../../swarm/states.ts'
import type { SwarmState } from '../../swarm/swarm-state.ts'

/** A stack's name cannot start with an underscore, so this path never hides one. */
export const DEPLOY_PATH = '/stacks/_deploy'

export interface Stack {
  readonly name: string
  readonly services: readonly ServiceSummary[]
  readonly label: StateLabel
  /** The running and the expected number of tasks: `2/3`. */
  readonly taskCounts: string
}

export function stacksOf(swarm: SwarmState): Stack[] {
  const members = [...swarm.services.values()]
    .filter((service) => service.Stack !== '')
    .toSorted((a, b) => byName(a.Name, b.Name))
  return [...Map.groupBy(members, (service) => service.Stack)]
    .map(([name, services]) => {
      const label = stackLabel(services.map((service) => serviceLabel(service, swarm)))
      return { name, services, label, taskCounts: taskCounts(services, swarm) }
    })
    .toSorted((a, b) => byName(a.name, b.name))
}

/** Sums up the states of a stack's services. It is down only if none of them works. */
export function stackLabel(labels: readonly StateLabel[]): StateLabel {
  const active = labels.filter(({ tone }) => tone !== 'idle')
  if (active.length === 0) return { tone: 'idle', text: 'idle' }
  if (active.includes(UNKNOWN)) return UNKNOWN
  if (active.every(({ tone }) => tone === 'bad')) return { tone: 'bad', text: 'down' }
  if (active.some(({ tone }) => tone === 'bad' || tone === 'warning')) {
    return { tone: 'warning', text: 'degraded' }
  }
  return active.find(({ tone }) => tone === 'busy') ?? { tone: 'good', text: 'healthy' }
}

function taskCounts(services: readonly ServiceSummary[], { tasks }: SwarmState): string {
  const running = services.reduce((sum, { RunningTasks }) => sum + RunningTasks, 0)
  return `${running}/${services.reduce((sum, service) => sum + expectedTasks(service, tasks), 0)}`
}

export function portsText(services: readonly ServiceSummary[]): string {
  const ports = services.flatMap(({ Ports }) => Ports).filter(({ Published }) => Published > 0)
  return ports.map(({ Published, Protocol }) => `${Published}/${Protocol}`).join(', ')
}

export function lastUpdateMs(services: readonly ServiceSummary[]): number {
  return Math.max(...services.map(({ UpdatedAt }) => Date.parse(UpdatedAt)))
}

/** Returns a string that changes whenever a service of the stack is added, changed or removed. */
export function versionOf(stack: Stack | undefined): string {
  return (stack?.services ?? []).map(({ ID, SpecVersion }) => `${ID} ${SpecVersion}`).join()
}
