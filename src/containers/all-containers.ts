/** The containers of this node, whoever made them, and how they are looked up. */
import type { NodeContainer, NodeContainers } from '../api/containers/container-ports.ts'
import { taskName } from '../api/lookup.ts'
import { at } from '../base/assert.ts'
import { SwarmError } from '../base/errors.ts'
import type { Task } from '../store/tables/tasks.ts'

/** Gives some of them; asked at each look. */
type ContainerSource = () => readonly NodeContainer[]

/** Those of all sources. */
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
    const exact = all.find(({ id }) => id === name) ?? all.find((each) => each.name === name)
    if (exact !== undefined) return exact
    const begun = name === '' ? [] : all.filter(({ id }) => id.startsWith(name))
    if (begun.length === 0) throw new SwarmError('NOT_FOUND', `No such container: ${reference}`)
    if (begun.length > 1) {
      const message = `multiple IDs found with provided prefix: ${reference}`
      throw new SwarmError('INVALID_ARGUMENT', message)
    }
    return at(begun, 0)
  }
}

/** The containers of `tasks`, those of this node. */
export function taskContainers(tasks: () => readonly Task[]): ContainerSource {
  return () =>
    tasks().flatMap((task) => {
      const { container } = task.status
      return container === undefined ? [] : [{ id: container.id, name: taskName(task), task }]
    })
}
