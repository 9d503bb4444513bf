/**
 * Notes that somebody works in the container of a task, beside the notes of changes. The manager
 * that was asked does that, wherever the container runs; a worker cannot. Nobody waits for it:
 * containers can be looked into while the swarm has no leader.
 */
import type { Requester } from '../../identity/requester.ts'
import { isSwarmError } from '../../base/errors.ts'
import type { ApiComponents } from '../ports.ts'

/** What changes something inside, or shows what is hidden there. */
const USES = /^\/containers\/[^/]+\/(?:exec|attach|archive|kill|stop|restart|pause|unpause)$/

/** Longest wait for a leader, milliseconds. */
const NOTE_MS_MAX = 30_000

/** A request, perhaps to work in a container. */
interface Use {
  readonly method: string
  readonly path: string
  /** That of a container of any node. */
  readonly reference: string | undefined
  readonly asker: Requester
}

/** Notes what is to be noted of a request. */
export function noteUse(components: ApiComponents, { method, path, reference, asker }: Use): void {
  const isLook = method === 'GET' || method === 'HEAD'
  if (isLook || reference === undefined || !USES.test(path)) return
  const { swarm, farContainers, log } = components
  const context = components.context()
  // Without the others this is the API for managers, which have noted it.
  if (context === undefined || farContainers === undefined) return
  if (!swarm.status().controlAvailable) return
  const id = taskOf(components, reference)
  if (id === undefined) return
  const origin = { ...asker, nodeId: context.nodeId }
  const signal = AbortSignal.timeout(NOTE_MS_MAX)
  context.proposer
    .propose([{ type: 'useTask', id }], { origin, signal })
    .catch((error: unknown) => {
      log.warn({ err: error, task: id, ...asker }, 'work in a container could not be noted')
    })
}

function taskOf({ containers, farContainers }: ApiComponents, name: string): string | undefined {
  try {
    const { id, local } = containers.find(name)
    return local === undefined ? id : undefined
  } catch (error) {
    if (isSwarmError(error, 'NOT_FOUND')) return farContainers?.find(name)?.id
    throw error
  }
}
