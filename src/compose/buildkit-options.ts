/** Converts the keys of a `build` section that only BuildKit can honour. */
import type * as z from 'zod'
import { PathError, type Path } from './errors.ts'
import * as field from './fields.ts'
import type { LoadedStack } from './load.ts'
import { fileReferences } from './service-schema.ts'
import { absolutePath, contextPath } from './specs/resolve-content.ts'
import { ownValue } from '../base/reserved-key.ts'

/** The values have the syntax of the flags of `docker buildx build`. */
export interface BuildKitOptions {
  readonly secrets: readonly string[]
  /** The environment variables that `secrets` refers to. */
  readonly variables: Readonly<Record<string, string>>
  readonly ssh: readonly string[]
  readonly contexts: Readonly<Record<string, string>>
  readonly entitlements: readonly string[]
  readonly cacheFrom: readonly string[]
}

/** The keys without which a build would fail or produce a different image. */
export const BUILDKIT_FIELDS = {
  additional_contexts: field.labels,
  entitlements: field.stringList,
  privileged: field.flag,
  secrets: fileReferences,
  ssh: field.variables,
}

type Section = Partial<z.output<z.ZodObject<typeof BUILDKIT_FIELDS>>> & {
  readonly cache_from?: readonly string[]
}

/** @throws PathError */
export function buildKitOptions(
  section: Section,
  loaded: LoadedStack,
  path: Path,
): BuildKitOptions {
  const { entitlements = [], privileged = false } = section
  const contexts = Object.entries(section.additional_contexts ?? {}).map(([name, value]) => {
    return [name, namedContext(value, loaded, [...path, 'additional_contexts', name])] as const
  })
  return {
    ...buildSecrets(section, loaded, [...path, 'secrets']),
    ssh: Object.entries(section.ssh ?? {}).map(([id, key]) =>
      key ? `${id}=${absolutePath(key, loaded)}` : id,
    ),
    contexts: Object.fromEntries(contexts),
    entitlements: privileged ? [...entitlements, 'security.insecure'] : entitlements,
    cacheFrom: section.cache_from ?? [],
  }
}

function namedContext(value: string, loaded: LoadedStack, path: Path): string {
  const [, name] = /^service:(.*)/.exec(value) ?? []
  if (name === undefined) return contextPath(value, loaded)
  const image = loaded.stack.services[name]?.image
  if (image !== undefined) return `docker-image://${image}`
  throw new PathError(path, `the service "${name}" is not defined, or its profile is not enabled`)
}

function buildSecrets(
  section: Section,
  loaded: LoadedStack,
  path: Path,
): Pick<BuildKitOptions, 'secrets' | 'variables'> {
  const variables: Record<string, string> = {}
  const secrets = (section.secrets ?? []).map(({ source = '', target = source }, index) => {
    const { file, environment, content } = ownValue(loaded.stack.secrets, source) ?? {}
    if (file !== undefined) return csv(`id=${target}`, `src=${file}`)
    const value = environment === undefined ? content : loaded.variables[environment]
    if (value === undefined) {
      const problem =
        environment === undefined
          ? 'must be defined under "secrets" with "file" or "environment"'
          : `needs the variable ${environment}, which is not set`
      throw new PathError([...path, index], `the secret "${source}" ${problem}`)
    }
    const variable = `SKEIN_BUILD_SECRET_${index}`
    variables[variable] = value
    return csv(`id=${target}`, `env=${variable}`)
  })
  return { secrets, variables }
}

function csv(...values: readonly string[]): string {
  return values.map((value) => `"${value.replaceAll('"', '""')}"`).join(',')
}
