/**
 * Decides when a task is ready, so that no connection is routed to a program that is not answering
 * yet. If the task has a health check, the check decides. Otherwise the task must listen on all its
 * published ports. If it publishes none but is on a network, it must listen on one of the ports
 * that its image exposes. One is enough because many images expose ports that they open only on
 * request. A task with no health check and no such ports is ready as soon as it has started.
 */
import type { ReadyImage } from '../../image/interfaces.ts'
import { usesWasm } from '../../store/specs/wasm-tasks.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { effectiveCheck, type HealthCheck } from './health-check.ts'

/** A port that a task is expected to listen on. */
export interface ServedPort {
  readonly protocol: 'tcp' | 'udp'
  readonly port: number
}

/** Ports to wait for. `enough` says whether the task must listen on all of them or on any one. */
export interface ListenCondition {
  readonly ports: readonly ServedPort[]
  readonly enough: 'all' | 'any'
}

/** The condition that a task must meet before it counts as running. Stored in `task.json`. */
export type Readiness =
  | { readonly type: 'check'; readonly check: HealthCheck }
  // Other releases read the condition under the name `wish`.
  | { readonly type: 'listen'; readonly wish: ListenCondition }

/** Returns the task's readiness condition, or undefined if there is nothing to wait for. */
export function readinessCondition(
  task: Pick<Task, 'spec' | 'ports' | 'networks'>,
  image: ReadyImage['config'],
): Readiness | undefined {
  const check = effectiveCheck(task.spec.ContainerSpec.Healthcheck, image)
  if (check !== undefined) return { type: 'check', check }
  // A module cannot listen, whichever ports its image exposes.
  if (usesWasm(task.spec)) return undefined
  const published = task.ports.flatMap(({ protocol, targetPort: port }) => {
    return protocol === 'sctp' ? [] : [{ protocol, port }]
  })
  if (published.length > 0) return { type: 'listen', wish: { ports: published, enough: 'all' } }
  const exposed =
    (task.networks ?? []).length === 0 ? [] : image.exposedPorts.flatMap(parseExposedPort)
  if (exposed.length === 0) return undefined
  return { type: 'listen', wish: { ports: exposed, enough: 'any' } }
}

/** Formats a condition, for example as `80/tcp and 53/udp`. */
export function formatListenCondition({ ports, enough }: ListenCondition): string {
  const names = ports.map(({ protocol, port }) => `${port}/${protocol}`)
  return names.join(enough === 'all' ? ' and ' : ' or ')
}

/** Parses `80` or `80/tcp`. Ranges and other forms are ignored. */
function parseExposedPort(text: string): ServedPort[] {
  const [, digits = '', protocol = 'tcp'] = /^(\d{1,5})(?:\/(tcp|udp))?$/.exec(text) ?? []
  const port = Number(digits)
  if (port < 1 || port > 65_535) return []
  return [{ protocol: protocol === 'udp' ? 'udp' : 'tcp', port }]
}
