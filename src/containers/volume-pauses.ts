/** Pauses the containers that use some volumes, so that a backup or a copy sees one moment. */
import { stateOf } from './container-state.ts'
import type { ContainerOperations, NodeContainer, NodeContainers } from './interfaces.ts'
import type { TemporaryPause } from './pauses.ts'
import { SwarmError, isSwarmError } from '../base/errors.ts'
import type { NodeVolumes } from '../store/specs/local-volume.ts'

export interface VolumePauseComponents {
  readonly volumes: Pick<NodeVolumes, 'users'>
  readonly containers: Pick<NodeContainers, 'list'>
  readonly operations: Pick<ContainerOperations, 'pauseTemporarily'>
}

export class VolumePauses {
  readonly #components: VolumePauseComponents
  readonly #purpose: 'backup' | 'copy'

  constructor(components: VolumePauseComponents, purpose: 'backup' | 'copy') {
    this.#components = components
    this.#purpose = purpose
  }

  async runningUsers(names: readonly string[]): Promise<readonly NodeContainer[]> {
    return (await this.#users(names)).filter(mayBeRunning)
  }

  /**
   * Runs `work` while the containers are paused, and returns how many there are. `stop`, `kill` and
   * the keeper resume a paused container, and a new one starts unpaused, so this is checked last.
   * @throws ABORTED if a container started, stopped or was resumed
   */
  async whilePaused(names: readonly string[], work: () => Promise<void>): Promise<number> {
    const { operations } = this.#components
    await using pauses = new AsyncDisposableStack()
    const users = await this.#users(names)
    const paused = users.filter(mayBeRunning)
    const byPid = new Map<number | undefined, TemporaryPause>()
    const waitingIds = new Set(users.filter(isWaiting).map(({ task }) => task.id))
    for (const container of paused) {
      try {
        byPid.set(pidOf(container), pauses.use(await operations.pauseTemporarily(container)))
      } catch (error) {
        throw isSwarmError(error, 'FAILED_PRECONDITION') ? this.#changed(names, container) : error
      }
    }
    await work()
    const started = (await this.#users(names)).filter(
      (user) => mayBeRunning(user) || (waitingIds.has(user.task.id) && !isWaiting(user)),
    )
    for (const container of [...paused, ...started]) {
      if ((await byPid.get(pidOf(container))?.isIntact()) === true) continue
      throw this.#changed(names, container)
    }
    return paused.length
  }

  async #users(names: readonly string[]): Promise<readonly NodeContainer[]> {
    const { volumes, containers } = this.#components
    const usersOf = await volumes.users()
    const ids = new Set(names.flatMap((name) => usersOf(name)))
    return containers.list().filter(({ task }) => ids.has(task.id))
  }

  #changed(names: readonly string[], { name }: NodeContainer): SwarmError {
    const problem = `container ${name} started or stopped during the ${this.#purpose}`
    const result = 'or its pause expired, so the copy may be inconsistent; try again'
    return new SwarmError('ABORTED', `volume ${names.join(', ')}: ${problem}, ${result}`)
  }
}

/** A task that is starting may already have a process that has not been reported yet. */
function mayBeRunning(container: NodeContainer): boolean {
  const { local, task } = container
  return (
    stateOf(container) === 'running' || (local === undefined && task.status.state === 'starting')
  )
}

function isWaiting(container: NodeContainer): boolean {
  return stateOf(container) === 'created' && !mayBeRunning(container)
}

function pidOf({ task }: NodeContainer): number | undefined {
  return task.status.container?.pid
}
