/**
 * Resolves `extends`, with which a service inherits from another one in the same file or in a
 * different file. As in Compose, this happens before the stack's files are merged. Source:
 * compose-spec `05-services.md`.
 */
import { dirname, resolve } from 'node:path'
import { mergeFiles } from './merge.ts'
import type { Service } from './schema.ts'
import { absolutePath, resolvePaths, withAbsolutePaths } from './specs/resolve-content.ts'
import type { PathScope } from './specs/resolve-content.ts'
import { errorAtPath, type StackSource } from './stack-source.ts'

interface ServiceReader {
  exists(file: string): boolean
  /** Reads one service from a file. The file's other services need not be valid. */
  read(file: string, service: string): StackSource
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
 * Returns the file's services with everything that they inherit.
 * @throws INVALID_ARGUMENT with file and line
 */
export function extendedServices(
  source: StackSource,
  scope: PathScope,
  reader: ServiceReader,
): Record<string, Service> {
  const services = Object.keys(source.content.services ?? {}).map((name) => {
    const chain = chainOf({ name, source, scope, isBaseFile: false }, reader)
    return [name, chain.reduceRight(inherit, {})] as const
  })
  return Object.fromEntries(services)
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
  let base: Link = { ...link, name }
  if (file !== '') {
    const path = absolutePath(file, link.scope)
    if (!reader.exists(path)) throw errorAt(link, `file not found: ${path}`)
    const scope = { ...link.scope, directory: dirname(path) }
    base = { name, source: reader.read(path, name), scope, isBaseFile: true }
  } else if (link.isBaseFile) base = { ...base, source: reader.read(link.source.file, name) }
  if (serviceOf(base) !== undefined) return base
  throw errorAt(link, `there is no service "${name}" in ${base.source.file}`)
}

function inherit(base: Service, link: Link): Service {
  const { extends: _extends, ...declared } = serviceOf(link) ?? {}
  const resolved = resolvePaths({ services: { [link.name]: declared } }, link.scope)
  const own = link.isBaseFile ? withAbsolutePaths(resolved, link.scope) : resolved
  // A tag on the whole service applies to earlier files, not to the service's base.
  const cleared = link.source.cleared.filter((path) => path.length > 2)
  const { services } = mergeFiles({ services: { [link.name]: base } }, own, cleared)
  return services?.[link.name] ?? {}
}

function serviceOf({ name, source }: Link): Service | undefined {
  const { services = {} } = source.content
  return Object.hasOwn(services, name) ? services[name] : undefined
}

function errorAt({ name, source }: Link, message: string): Error {
  return errorAtPath([source], ['services', name, 'extends'], message)
}
