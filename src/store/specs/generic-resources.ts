/**
 * Generic resources are those that an operator declares for a node in addition to CPU and memory,
 * such as GPUs or radios. Each kind of resource is either a count or a set of named units. A
 * service reserves a number of units of a kind. Each of its tasks is granted that many units and
 * receives their names. Source: the behaviour of swarmkit `api/genericresource`.
 */

/** An amount of one kind of resource. */
export interface GenericResource {
  readonly kind: string
  readonly count: number
  /** For named resources, one name for each of the `count` units. */
  readonly names?: readonly string[]
}

const VARIABLE_PREFIX = 'DOCKER_RESOURCE_'

/**
 * Parses a node's declared resources: `radio=2`, or `gpu=UUID1` and `gpu=UUID2`. Returns undefined
 * if an entry is malformed, or if a kind has both a count and names.
 */
export function parseNodeResources(
  declarations: readonly string[],
): readonly GenericResource[] | undefined {
  const kinds = new Map<string, string[]>()
  for (const entry of declarations) {
    const [, kind, value] = /^\s*([^=\s]+)\s*=\s*([^=\s]+)\s*$/.exec(entry) ?? []
    if (kind === undefined || value === undefined) return undefined
    kinds.set(kind, [...(kinds.get(kind) ?? []), value])
  }
  const resources = [...kinds].map(([kind, values]): GenericResource | undefined => {
    const [first = ''] = values
    if (values.length === 1 && isCount(first)) return { kind, count: Number(first) }
    if (values.some((value) => Number.isInteger(Number(value)))) return undefined
    const names = [...new Set(values)]
    return { kind, count: names.length, names }
  })
  return resources.includes(undefined)
    ? undefined
    : resources.filter((entry) => entry !== undefined)
}

function isCount(value: string): boolean {
  return /^\d+$/.test(value) && Number.isSafeInteger(Number(value))
}

/** Returns the environment variables that tell a container which resources it was granted. */
export function resourceVariables(resources: readonly GenericResource[] = []): readonly string[] {
  return resources.map(({ kind, count, names }) => {
    return `${VARIABLE_PREFIX}${kind.toUpperCase()}=${names?.join(',') ?? count}`
  })
}

/** Tracks the unreserved generic resources of a node. */
export class FreeResources {
  readonly #free: Map<string, GenericResource>

  constructor(all: readonly GenericResource[] = []) {
    this.#free = new Map(all.map((entry) => [entry.kind, entry]))
  }

  /** Picks the resources that would satisfy `requested`. Returns undefined if there are too few. */
  grant(requested: readonly GenericResource[]): readonly GenericResource[] | undefined {
    const granted = requested.flatMap(({ kind, count }): readonly GenericResource[] => {
      const { count: free = 0, names } = this.#free.get(kind) ?? {}
      if (count > free) return []
      return [names === undefined ? { kind, count } : { kind, count, names: names.slice(0, count) }]
    })
    return granted.length === requested.length ? granted : undefined
  }

  /** Whether all of `resources` are free. */
  has(resources: readonly GenericResource[]): boolean {
    return resources.every(({ kind, count, names = [] }) => {
      const free = this.#free.get(kind)
      return count <= (free?.count ?? 0) && names.every((name) => free?.names?.includes(name))
    })
  }

  /** Marks `resources` as held by a task. */
  take(resources: readonly GenericResource[]): void {
    for (const { kind, count, names = [] } of resources) {
      const free = this.#free.get(kind)
      if (free === undefined) continue
      const remaining = free.names?.filter((name) => !names.includes(name))
      const rest =
        remaining === undefined ? { count: free.count - count } : { count: remaining.length }
      this.#free.set(kind, {
        kind,
        ...rest,
        ...(remaining === undefined ? {} : { names: remaining }),
      })
    }
  }
}
