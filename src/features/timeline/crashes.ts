/** Records the crashes and OOM kills of this node's containers, from their events. */
import { constants } from 'node:os'
import { BoundedMap } from '../../base/bounded-map.ts'
import type { NodeEvent } from '../../base/event-log.ts'
import { EXIT_CODE_LOST } from '../../containers/container-events.ts'
import type { Recorder } from './entry.ts'

const { SIGHUP, SIGUSR1, SIGUSR2 } = constants.signals
/** Signals that usually ask a program to reload, so a later crash is still a crash. */
const RELOAD_SIGNALS = new Set([SIGHUP, SIGUSR1, SIGUSR2].map(String))

const SERVICE_ID = 'com.docker.swarm.service.id'
const SERVICE_NAME = 'com.docker.swarm.service.name'

const EXIT_CODE_KILLED = 137
const CONTAINERS_MAX = 1_000

interface Components {
  readonly recorder: Recorder
  /** Whether the machine has restarted since the previous daemon ran. */
  readonly isNewBoot: boolean
  /** Whether a standalone container has a restart policy. Any other may be a one-off command. */
  readonly shouldKeepRunning: (containerId: string) => boolean
}

/** An event of a container's current run. */
type Note = 'stopping' | 'unhealthy' | 'out-of-memory'

export class CrashWatch {
  readonly #components: Components
  readonly #notes = new BoundedMap<string, readonly Note[]>(CONTAINERS_MAX)

  constructor(components: Components) {
    this.#components = components
  }

  onEvent(event: NodeEvent): void {
    const { type, action, id, attributes } = event
    if (type !== 'container') return
    const notes = this.#notes.get(id) ?? []
    const note = (added: Note): void => this.#notes.set(id, [...new Set(notes).add(added)])
    if (action === 'kill' && !RELOAD_SIGNALS.has(attributes['signal'] ?? '')) note('stopping')
    if (action === 'health_status: unhealthy' && !notes.includes('stopping')) note('unhealthy')
    if (action === 'oom') {
      note('out-of-memory')
      this.#record(event, 'oom-kill', 'ran out of memory, and a process was killed')
    }
    if (action !== 'die') return
    this.#notes.delete(id)
    const cause = this.#crashCause(event, notes)
    if (cause !== undefined) this.#record(event, 'task-crashed', cause)
  }

  #crashCause({ id, attributes }: NodeEvent, notes: readonly Note[]): string | undefined {
    const { isNewBoot, shouldKeepRunning } = this.#components
    const isTask = SERVICE_ID in attributes
    const exitCode = Number(attributes['exitCode'])
    if (isTask && notes.includes('unhealthy')) return 'was stopped because it was unhealthy'
    if (exitCode === 0 || notes.includes('stopping')) return undefined
    if (exitCode === EXIT_CODE_KILLED && notes.includes('out-of-memory')) return undefined
    // The container ended with the machine, which has its own entry.
    const isAdopted = attributes['execDuration'] === undefined
    if (isAdopted && (isNewBoot || exitCode === EXIT_CODE_LOST)) return undefined
    return isTask || shouldKeepRunning(id) ? `exited with code ${exitCode}` : undefined
  }

  #record({ id, attributes }: NodeEvent, kind: 'oom-kill' | 'task-crashed', text: string): void {
    const { name = id, [SERVICE_ID]: serviceId, [SERVICE_NAME]: service } = attributes
    this.#components.recorder.recordRepeatable({
      kind,
      severity: 'warning',
      subjectId: serviceId ?? id,
      subject: service ?? name,
      message: `${serviceId === undefined ? 'the container' : 'a task'} ${text}`,
    })
  }
}
