/** Lists and looks up all containers on this node, both standalone ones and those of tasks. */
import { join } from 'node:path'
import type { NodeContainer, NodeContainers } from './interfaces.ts'
import { taskName } from '../store/task-names.ts'
import { at } from '../base/assert.ts'
import { invalidArgument, SwarmError } from '../base/errors.ts'
import type { Task } from '../store/tables/tasks.ts'

/** Supplies one group of containers. It is called on every lookup. */
type ContainerSource = () => readonly NodeContainer[]

/** Combines the containers of several sources. */
export class AllContainers implements NodeContainers {
  readonly #sources: readonly ContainerSource[]

  constructor(sources: readonly ContainerSource[]) {
    this.#sources = sources
  }

  list(): readonly NodeContainer[] {
    return this.#sources.flatMap((source) => source())
  }

  find(reference: string): NodeContainer {
    const name = reference.replace(/^\//, '')
    const all = this.list()
    const exact =
      all.find(({ id }) => id === name) ?? all.find((container) => container.name === name)
    if (exact !== undefined) return exact
    const prefixed = name === '' ? [] : all.filter(({ id }) => id.startsWith(name))
    if (prefixed.length === 0) throw new SwarmError('NOT_FOUND', `No such container: ${reference}`)
    if (prefixed.length > 1) {
      throw invalidArgument(`multiple IDs found with provided prefix: ${reference}`)
    }
    return at(prefixed, 0)
  }
}

/** Returns a source for the containers of this node's `tasks`. */
export function taskContainers(tasks: () => readonly Task[]): ContainerSource {
  return () =>
    tasks().flatMap((task) => {
      const { container } = task.status
      return container === undefined ? [] : [{ id: container.id, name: taskName(task), task }]
    })
}

/** Returns the directory by which executors identify a container. */
export function containerDirectory(dataDirectory: string, { id, local }: NodeContainer): string {
  return join(dataDirectory, local === undefined ? 'tasks' : 'containers', id)
}
