/** Short descriptions of a service's settings. */
import type { ServiceSummary } from '../../../../../api/changes/change-json.ts'
import { isJob } from '../../swarm/states.ts'

export function modeText({ Mode, IsAutoscaled }: ServiceSummary): string {
  return IsAutoscaled ? 'autoscaled' : Mode.replace('-', ' ')
}

export function replicasText(service: ServiceSummary): string {
  const { RunningTasks: running, DesiredTasks: desired, CompletedTasks: completed = 0 } = service
  const text = isJob(service)
    ? `${running} running, ${completed} complete`
    : `${running}/${desired}`
  return service.UnknownTasks === undefined ? text : `${text} (${service.UnknownTasks} unknown)`
}

export function portsText({ Ports }: ServiceSummary): string {
  return Ports.map(({ Published, Target, Protocol, Mode, Addresses }) => {
    const addresses = Addresses === undefined ? '' : ` on ${Addresses.join(' and ')}`
    const where = `${addresses}${Mode === 'host' ? ' (host)' : ''}`
    return `${Published === 0 ? 'any' : Published} → ${Target}/${Protocol}${where}`
  }).join(', ')
}
