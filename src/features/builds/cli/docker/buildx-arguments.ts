/** Converts a build to the arguments of `docker buildx build`. */
import type { BuildOptions } from '../build-api.ts'
import type { SourceLocation } from '../build-context.ts'

export function buildxArguments(
  { context, file, content }: SourceLocation,
  options: BuildOptions,
): string[] {
  const { buildKit } = options
  const flags = {
    file: file ?? (content && '-'),
    tag: options.tags,
    platform: options.platforms,
    target: options.target,
    network: options.network,
    label: assignments(options.labels),
    'build-arg': assignments(options.args),
    'add-host': options.extraHosts,
    'shm-size': options.sharedMemoryBytes,
    ulimit: options.ulimits.map(({ Name, Soft, Hard }) => `${Name}=${Soft}:${Hard}`),
    'no-cache': options.noCache,
    pull: options.pull,
    secret: buildKit.secrets,
    ssh: buildKit.ssh,
    allow: buildKit.entitlements,
    'cache-from': buildKit.cacheFrom,
    'build-context': assignments(buildKit.contexts),
  }
  const words = Object.entries(flags).flatMap(([name, values]) =>
    [values ?? []].flat().map((value) => `--${name}=${value}`),
  )
  return ['--load', '--progress=plain', ...words, '--', context]
}

function assignments(values: Readonly<Record<string, string>>): string[] {
  return Object.entries(values).map(([name, value]) => `${name}=${value}`)
}
