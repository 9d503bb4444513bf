/**
 * Generic resources: what a node has besides processors and memory, as its operator says: graphics
 * cards, radios. A kind is counted, or consists of pieces with names. A service reserves a number
 * of a kind; its tasks get so many, and are told the names.
 * Source: swarmkit `api/genericresource`, in its behaviour.
 */

/** So many of a kind. */
export interface GenericResource {
  readonly kind: string
  readonly count: number
  /** Of pieces with names: as many as `count`. */
  readonly names?: readonly string[]
}

const VARIABLE_PREFIX = 'DOCKER_RESOURCE_'

/**
 * What an operator says that a node has: `radio=2`, or `gpu=UUID1` and `gpu=UUID2`. Undefined when
 * a text is nothing like that, or a kind has both a number and names.
 */
export function parseNodeResources(
  texts: readonly string[],
): readonly GenericResource[] | undefined {
  const kinds = new Map<string, string[]>()
  for (const one of texts) {
    const [, kind, value] = /^\s*([^=\s]+)\s*=\s*([^=\s]+)\s*$/.exec(one) ?? []
    if (kind === undefined || value === undefined) return undefined
    kinds.set(kind, [...(kinds.get(kind) ?? []), value])
  }
  const found = [...kinds].map(([kind, values]): GenericResource | undefined => {
    const [first = ''] = values
    if (values.length === 1 && isCount(first)) return { kind, count: Number(first) }
    if (values.some((value) => Number.isInteger(Number(value)))) return undefined
    const names = [...new Set(values)]
    return { kind, count: names.length, names }
  })
  return found.includes(undefined) ? undefined : found.filter((one) => one !== undefined)
}

function isCount(value: string): boolean {
  return /^\d+$/.test(value) && Number.isSafeInteger(Number(value))
}

/** How a container learns what it has. */
export function resourceVariables(resources: readonly GenericResource[] = []): readonly string[] {
  return resources.map(({ kind, count, names }) => {
    return `${VARIABLE_PREFIX}${kind.toUpperCase()}=${names?.join(',') ?? count}`
  })
}

/** What is free on a node. */
export class FreeResources {
  readonly #free: Map<string, GenericResource>

  constructor(all: readonly GenericResource[] = []) {
    this.#free = new Map(all.map((one) => [one.kind, one]))
  }

  /** What a task gets that is to have `wanted`; undefined: there is too little. */
  grant(wanted: readonly GenericResource[]): readonly GenericResource[] | undefined {
    const granted = wanted.flatMap(({ kind, count }): readonly GenericResource[] => {
      const { count: free = 0, names } = this.#free.get(kind) ?? {}
      if (count > free) return []
      return [names === undefined ? { kind, count } : { kind, count, names: names.slice(0, count) }]
    })
    return granted.length === wanted.length ? granted : undefined
  }

  /** Whether all of `given` is free. */
  has(given: readonly GenericResource[]): boolean {
    return given.every(({ kind, count, names = [] }) => {
      const free = this.#free.get(kind)
      return count <= (free?.count ?? 0) && names.every((name) => free?.names?.includes(name))
    })
  }

  /** A task holds them. */
  take(given: readonly GenericResource[]): void {
    for (const { kind, count, names = [] } of given) {
      const free = this.#free.get(kind)
      if (free === undefined) continue
      const left = free.names?.filter((name) => !names.includes(name))
      const rest = left === undefined ? { count: free.count - count } : { count: left.length }
      this.#free.set(kind, { kind, ...rest, ...(left === undefined ? {} : { names: left }) })
    }
  }
}
