/**
 * Resolves `extends`, with which a service inherits from another one in the same file or in a
 * different file. As in Compose, this happens before the stack's files are merged. Source:
 * compose-spec `05-services.md`.
 */
import { dirname, resolve } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { ownValue } from '../base/reserved-key.ts'
import { hasPath } from './document.ts'
import type { Path } from './errors.ts'
import { mergeFiles } from './merge.ts'
import type { Dialect, Service, StackFile } from './schema.ts'
import { absolutePath, resolvePaths, withAbsolutePaths } from './specs/resolve-content.ts'
import type { PathScope } from './specs/resolve-content.ts'
import { errorAtPath, type StackSource } from './stack-source.ts'

const COMMAND_OPTIONS = ['command', 'entrypoint'] as const

interface ServiceReader {
  /** The services of the files that this one includes, which are already complete. */
  readonly included: Readonly<Record<string, Service>>
  readonly dialect: Dialect | undefined
  exists(file: string): boolean
  /** Reads one service from a file. The file's other services need not be valid. */
  read(file: string, service: string): readonly StackSource[]
}

/** A service, and the file and directory that it comes from. */
interface Link {
  readonly name: string
  readonly source: StackSource
  readonly scope: PathScope
  /** Whether the file was named by `extends`, in which case only this service has been read. */
  readonly isBaseFile: boolean
}

/**
 * Returns the file's services with everything that they inherit, and the paths at which an
 * inherited null discards the command of an earlier file.
 * @throws INVALID_ARGUMENT with file and line
 */
export function extendedServices(
  source: StackSource,
  scope: PathScope,
  reader: ServiceReader,
): { readonly services: Record<string, Service>; readonly cleared: readonly Path[] } {
  const services: [string, Service][] = []
  const cleared: Path[] = []
  for (const name of Object.keys(source.content.services ?? {})) {
    const chain = chainOf({ name, source, scope, isBaseFile: false }, reader)
    const service = chain.reduceRight<Service>((base, link) => inherit(base, link, reader), {})
    services.push([name, service])
    for (const option of reader.dialect === 'compose' ? COMMAND_OPTIONS : []) {
      const isNull = service[option] === undefined && chain.some((link) => hasNull(link, option))
      if (isNull) cleared.push(['services', name, option])
    }
  }
  return { services: Object.fromEntries(services), cleared }
}

function hasNull(link: Link, option: (typeof COMMAND_OPTIONS)[number]): boolean {
  const isWritten = hasPath(link.source.tree, ['services', link.name, option])
  return isWritten && serviceOf(link)?.[option] === undefined
}

/** Returns the service, followed by its base, the base of that, and so on. */
function chainOf(first: Link, reader: ServiceReader): Link[] {
  const chain = [first]
  for (let link = baseOf(first, reader); link !== undefined; link = baseOf(link, reader)) {
    const { name, source } = link
    const isCircular = chain.some(
      (other) => other.name === name && resolve(other.source.file) === resolve(source.file),
    )
    chain.push(link)
    if (!isCircular) continue
    throw errorAt(first, `circular reference: ${chain.map((item) => item.name).join(' → ')}`)
  }
  return chain
}

function baseOf(link: Link, reader: ServiceReader): Link | undefined {
  const { extends: reference } = serviceOf(link) ?? {}
  if (reference === undefined) return undefined
  const { service: name = '', file = '' } = reference
  if (name === '') throw errorAt(link, '"service" is required')
  const isOwn = file === '' && !link.isBaseFile
  const base = isOwn ? { ...link, name } : readBase(link, { name, file }, reader)
  const isIncluded = isOwn && Object.hasOwn(reader.included, name)
  if (base !== undefined && (isIncluded || serviceOf(base) !== undefined)) return base
  const path = file === '' ? link.source.file : absolutePath(file, link.scope)
  throw errorAt(link, `there is no service "${name}" in ${path}`)
}

function readBase(
  link: Link,
  { name, file }: { readonly name: string; readonly file: string },
  reader: ServiceReader,
): Link | undefined {
  const path = file === '' ? link.source.file : absolutePath(file, link.scope)
  if (!reader.exists(path)) throw errorAt(link, `file not found: ${path}`)
  const scope = { ...link.scope, directory: dirname(path) }
  const [base, other] = reader
    .read(path, name)
    .map((source) => ({ name, source, scope, isBaseFile: true }))
    .filter((candidate) => serviceOf(candidate) !== undefined)
  if (other !== undefined) throw errorAt(link, `several documents in ${path} define "${name}"`)
  return base
}

/** A service that an included file defines too has that definition between its base and its own. */
function inherit(base: Service, link: Link, { included, dialect }: ServiceReader): Service {
  const { extends: _extends, ...declared } = serviceOf(link) ?? {}
  const resolved = resolvePaths({ services: { [link.name]: declared } }, link.scope)
  // Compose leaves a missing build context to the project.
  const defaultContext = dialect === 'compose' ? undefined : '.'
  const own = link.isBaseFile ? withAbsolutePaths(resolved, link.scope, defaultContext) : resolved
  // A tag on the whole service applies to earlier files, not to the service's base.
  const cleared = link.source.cleared.filter((path) => path.length > 2)
  assertResettable(base, link)
  const isReplaced = link.source.cleared.some((path) =>
    isDeepStrictEqual(path, ['services', link.name].slice(0, path.length)),
  )
  const imported = (link.isBaseFile || isReplaced ? undefined : ownValue(included, link.name)) ?? {}
  const earlier = mergeFiles(
    { services: { [link.name]: base } },
    { services: { [link.name]: imported } },
    [],
  )
  const { services } = mergeFiles<StackFile>(earlier, own, cleared)
  return services?.[link.name] ?? {}
}

/** Compose ignores a tag for part of an option that the base has in its short form. */
function assertResettable({ notations = {} }: Service, { name, source }: Link): void {
  for (const path of source.cleared) {
    const [, service, option, part] = path
    const isShort = service === name && `short ${option}` in notations
    if (!isShort || path.length !== 4 || (option === 'build' && part !== 'context')) continue
    if (hasPath(source.tree, path)) continue
    const problem = 'Compose ignores !reset for an entry that the base has in the short syntax'
    throw errorAtPath([source], path, `${problem}; put !override on the whole of "${option}"`)
  }
}

function serviceOf({ name, source }: Link): Service | undefined {
  const { services = {} } = source.content
  return Object.hasOwn(services, name) ? services[name] : undefined
}

function errorAt({ name, source }: Link, message: string): Error {
  return errorAtPath([source], ['services', name, 'extends'], message)
}
