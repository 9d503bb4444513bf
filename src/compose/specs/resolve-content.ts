/**
 * Resolves a stack file's paths and environment variables. Relative paths become absolute, and each
 * service's environment is assembled from its `env_file` entries, its `environment` and the CLI's
 * environment.
 */
import { existsSync } from 'node:fs'
import { isAbsolute, join, resolve } from 'node:path'
import type { Variables } from '../interpolate.ts'
import { PathError } from '../errors.ts'
import type { Service, StackFile } from '../schema.ts'
import type { Mount } from '../short-forms.ts'
import { readEnvFile } from '../variable-files.ts'

/** The base directory for relative paths, and the CLI's environment. */
interface PathScope {
  readonly directory: string
  readonly variables: Variables
}

interface ResolveScope extends PathScope {
  readonly notice: (message: string) => void
}

/** @throws PathError, INVALID_ARGUMENT */
export function resolveContent(content: StackFile, scope: ResolveScope): StackFile {
  const { services = {}, secrets = {}, configs = {} } = content
  const resolveFile = <T extends { readonly file?: string }>(entry: T): T =>
    entry.file === undefined ? entry : { ...entry, file: absolutePath(entry.file, scope) }
  return {
    ...content,
    services: mapValues(services, (service, name) => resolveService(service, name, scope)),
    secrets: mapValues(secrets, resolveFile),
    configs: mapValues(configs, resolveFile),
  }
}

/** Resolves a path against the base directory, expanding `~` to the user's home. */
export function absolutePath(path: string, { directory, variables }: PathScope): string {
  const home = variables['HOME']
  const found = path.startsWith('~') && home !== undefined ? path.replace('~', home) : path
  return isAbsolute(found) ? found : join(directory, found)
}

/** Returns the absolute path of a build context. A remote address is returned unchanged. */
export function contextPath(context: string, scope: PathScope): string {
  return isRemoteContext(context) ? context : resolve(absolutePath(context, scope))
}

/** Whether a build context is the address of a Git repository or an archive instead of a path. */
export function isRemoteContext(context: string): boolean {
  return /^(?:[a-z][a-z\d+.-]*:\/\/|git@)/i.test(context)
}

/**
 * Resolves the build contexts of included files. Other contexts stay as they were written, which
 * is how `docker stack config` prints them.
 */
export function resolveBuildContexts(content: StackFile, scope: PathScope): StackFile {
  const services = mapValues(content.services ?? {}, (service) => {
    if (service.build === undefined) return service
    const context = service.build['context'] ?? '.'
    if (typeof context !== 'string') return service
    return { ...service, build: { ...service.build, context: contextPath(context, scope) } }
  })
  return { ...content, services }
}

function resolveService(service: Service, name: string, scope: ResolveScope): Service {
  const environment = buildEnvironment(service, name, scope)
  const resolveMount = (mount: Mount): Mount =>
    mount.type !== 'bind' || mount.source === undefined
      ? mount
      : { ...mount, source: absolutePath(mount.source, scope) }
  return {
    ...service,
    ...(Object.keys(environment).length === 0 ? {} : { environment }),
    ...(service.volumes === undefined ? {} : { volumes: service.volumes.map(resolveMount) }),
  }
}

/**
 * Builds a service's environment. A null value means that the variable is not set, so the image's
 * value applies.
 */
function buildEnvironment(
  { env_file: files = [], environment: declared = {} }: Service,
  name: string,
  scope: ResolveScope,
): Record<string, string | null> {
  // As with `docker stack`, the CLI's environment supplies any value that is missing or empty.
  const resolveValue = (value: string | null, variable: string): string | null => {
    const result = (value ?? '') === '' ? (scope.variables[variable] ?? value) : value
    if (value === '' && result !== '') {
      scope.notice(
        `Service ${name}: the empty variable ${variable} takes its value from the shell or .env, ` +
          'as with docker stack. Unset it there to keep it empty.',
      )
    }
    return result
  }
  const found: Record<string, string | null> = {}
  for (const [index, entry] of files.entries()) {
    const { path = '', required = true } = typeof entry === 'string' ? { path: entry } : entry
    const file = absolutePath(path, scope)
    if (!required && !existsSync(file)) continue
    if (!existsSync(file)) {
      const entryPath = ['services', name, 'env_file', index]
      throw new PathError(entryPath, `file not found: ${file}`)
    }
    for (const [variable, value] of Object.entries(readEnvFile(file))) {
      const resolved = resolveValue(value, variable)
      if (resolved !== null) found[variable] = resolved
    }
  }
  return { ...found, ...mapValues(declared, resolveValue) }
}

function mapValues<T, R>(
  record: Readonly<Record<string, T>>,
  transform: (value: T, name: string) => R,
): Record<string, R> {
  return Object.fromEntries(
    Object.entries(record).map(([name, value]) => [name, transform(value, name)]),
  )
}
