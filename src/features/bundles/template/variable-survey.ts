/**
 * Interpolates as much of a stack as the known variables allow, and records every use of a
 * variable. A value that lacks a variable is left out, so the rest of the stack can still be read.
 */
import type { Leaf, Tree } from '../../../compose/document.ts'
import type { Path } from '../../../compose/errors.ts'
import { interpolate } from '../../../compose/interpolate.ts'
import type { InterpolationOptions, Variables } from '../../../compose/interpolate.ts'

export interface VariableUse {
  readonly name: string
  readonly path: Path
  /** The file and line. */
  readonly location: string
  /** The text that replaces the variable if it is unset. Undefined if it must be set. */
  readonly fallback: string | undefined
  /** Whether the variable must be set and is not. */
  readonly isMissing: boolean
  /** The text after `:?`, which says what the variable is for. */
  readonly reason: string
}

/** Fields that name an object or its source. They keep their `${…}`, for messages. */
const DESCRIPTIVE_FIELDS: ReadonlySet<unknown> = new Set(['name', 'file', 'content', 'environment'])

export class VariableSurvey {
  readonly uses: VariableUse[] = []
  /** The stack files that have been read. */
  readonly files = new Set<string>()
  readonly #creator: Variables

  /** @param creator further variables for the values that decide what a bundle contains */
  constructor(creator: Variables = {}) {
    this.#creator = creator
  }

  readonly expand = (tree: Tree, options: InterpolationOptions, path: Path = []): Tree => {
    // The values of an `env_file` arrive one at a time, each with a path.
    if (path.length === 0) this.files.add(options.file)
    return this.#expand(tree, options, path) ?? tree
  }

  #expand(tree: Tree, options: InterpolationOptions, path: Path): Tree | undefined {
    if (tree.kind === 'leaf') return this.#expandLeaf(tree, options, path)
    if (tree.kind === 'list') {
      const items = tree.items.flatMap((item, n) => this.#expand(item, options, [...path, n]) ?? [])
      return { ...tree, items }
    }
    const entries = [...tree.entries].flatMap(([name, value]) => {
      const expanded = this.#expand(value, options, [...path, name])
      return expanded === undefined ? [] : [[name, expanded] as const]
    })
    return { ...tree, entries: new Map(entries) }
  }

  #expandLeaf(leaf: Leaf, options: InterpolationOptions, path: Path): Tree | undefined {
    const fallbacks: (readonly [string, string | undefined])[] = []
    const missing = new Map<string, string>()
    const isFixed = decidesContent(path) || path[0] === 'name'
    const variables = isFixed
      ? Object.assign(Object.create(null) as Variables, options.variables, this.#creator)
      : options.variables
    const expanded = interpolate(
      leaf,
      {
        ...options,
        variables,
        onUse: (name, fallback) => fallbacks.push([name, fallback]),
        onMissing: (name) => missing.set(name, missing.get(name) ?? ''),
        onRequired: (name, reason) => missing.set(name, reason),
      },
      path,
    )
    const location = `${options.file}:${leaf.line}`
    for (const [name, fallback] of isUnused(path) ? [] : fallbacks) {
      const isMissing = missing.has(name) && fallback === undefined
      this.uses.push({ name, path, location, fallback, isMissing, reason: missing.get(name) ?? '' })
    }
    if (missing.size === 0) return expanded
    const isDescriptive = path[0] !== 'services' && path.length === 3
    return isDescriptive && DESCRIPTIVE_FIELDS.has(path[2]) ? leaf : undefined
  }
}

/** Whether the value names an image or a file, so that a site cannot choose it. */
export function decidesContent([section, , field]: Path): boolean {
  if (section === 'services')
    return ['image', 'extends', 'env_file', 'label_file'].includes(String(field))
  return section === 'include' || (section === 'configs' && field === 'file')
}

/** Returns the key of the secret whose content depends on the value. */
export function secretOf([section, key, field]: Path): string | undefined {
  const isSource = field === 'content' || field === 'file' || field === 'environment'
  return section === 'secrets' && isSource ? String(key) : undefined
}

/** An extension counts only where an alias refers to it, and a site builds nothing. */
function isUnused([section, , field]: Path): boolean {
  const isBuild = section === 'services' && field === 'build'
  return isBuild || section === 'name' || String(section).startsWith('x-')
}
