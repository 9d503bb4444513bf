/** Resolves the relative paths in a stack file. */
import { isAbsolute, join, resolve } from 'node:path'
import * as field from '../fields.ts'
import type { Variables } from '../interpolate.ts'
import type { Service, StackFile } from '../schema.ts'
import type { EnvironmentFile } from '../service-schema.ts'
import type { Mount } from '../short-forms.ts'

/** The base directory for relative paths, and the CLI's environment. */
export interface PathScope {
  readonly directory: string
  readonly variables: Variables
}

/** Makes the paths of bind mounts, secrets and configs absolute. */
export function resolvePaths(content: StackFile, scope: PathScope): StackFile {
  const { services = {}, secrets = {}, configs = {} } = content
  const resolveFile = <T extends { readonly file?: string }>(entry: T): T =>
    entry.file === undefined ? entry : { ...entry, file: absolutePath(entry.file, scope) }
  const resolveMount = (mount: Mount): Mount =>
    mount.type !== 'bind' || (mount.source ?? '') === ''
      ? mount
      : { ...mount, source: absolutePath(mount.source ?? '', scope) }
  return {
    ...content,
    services: mapValues(services, (service) =>
      service.volumes === undefined
        ? service
        : { ...service, volumes: service.volumes.map(resolveMount) },
    ),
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
 * Resolves the build contexts and `env_file` paths of a file that is included or extended. Those of
 * other files stay as they were written, which is how `docker stack config` prints them.
 * @param defaultContext replaces a missing context
 */
export function withAbsolutePaths(
  content: StackFile,
  scope: PathScope,
  defaultContext?: string,
): StackFile {
  const resolveEntry = (entry: EnvironmentFile): EnvironmentFile =>
    typeof entry === 'string'
      ? absolutePath(entry, scope)
      : { ...entry, path: absolutePath(entry.path ?? '', scope) }
  const services = mapValues(content.services ?? {}, (service): Service => {
    const { build, env_file: files, label_file: labelFiles } = service
    const context = build?.['context'] ?? defaultContext
    const resolved = typeof context === 'string' && { context: contextPath(context, scope) }
    return {
      ...service,
      ...(build && { build: { ...withBuildKitPaths(build, scope), ...resolved } }),
      ...(labelFiles && { label_file: labelFiles.map((path) => absolutePath(path, scope)) }),
      ...(files && { env_file: files.map(resolveEntry) }),
    }
  })
  return { ...content, services }
}

type Build = NonNullable<Service['build']>

/** Resolves the paths of named contexts and SSH keys. */
function withBuildKitPaths(build: Build, scope: PathScope): Build {
  return mapValues(build, (value, key) => {
    const hasPaths = key === 'additional_contexts' || key === 'ssh'
    const paths = hasPaths ? field.variables.safeParse(value).data : undefined
    if (paths === undefined) return value
    return Object.entries(paths).map(([name, path]) => {
      if (!path) return name
      return `${name}=${path.startsWith('service:') ? path : contextPath(path, scope)}`
    })
  })
}

export function mapValues<T, R>(
  record: Readonly<Record<string, T>>,
  transform: (value: T, name: string) => R,
): Record<string, R> {
  return Object.fromEntries(
    Object.entries(record).map(([name, value]) => [name, transform(value, name)]),
  )
}
