/** The secrets and configs that a container receives as files, and their paths in it. */
import { posix } from 'node:path'
import type { ContainerSpec, FileTarget } from './spec.ts'

/** Base directories for relative targets. */
const DIRECTORIES = { secret: '/run/secrets', config: '/' } as const

/** A reference to a secret or config in a container's spec. */
export interface FileReference {
  readonly kind: 'secret' | 'config'
  readonly id: string
  readonly name: string
  /** Can be undefined only in a spec that an older release accepted. */
  readonly target: FileTarget | undefined
}

/** Returns a container's file references, secrets first. */
export function fileReferences({ Secrets, Configs }: ContainerSpec): readonly FileReference[] {
  // Go clients send null for an empty list.
  const secrets = (Secrets ?? []).map(({ SecretID: id, SecretName: name, File: target }) => {
    return { kind: 'secret', id, name, target } as const
  })
  const files = (Configs ?? []).filter(({ Runtime }) => Runtime === undefined)
  const configs = files.map(({ ConfigID: id, ConfigName: name, File: target }) => {
    return { kind: 'config', id, name, target } as const
  })
  return [...secrets, ...configs]
}

/** Returns the target's path in the container, or undefined if it is not a valid file path. */
export function filePath(kind: FileReference['kind'], target: string): string | undefined {
  if (target === '' || target.endsWith('/')) return undefined
  const path = posix.resolve(DIRECTORIES[kind], target)
  return path === '/' ? undefined : path
}

/** Returns the container with the IDs that `idOf` chooses for its secrets and configs. */
export function withFileIds(
  container: ContainerSpec,
  idOf: (reference: Omit<FileReference, 'target'>) => string,
): ContainerSpec {
  const Secrets = container.Secrets?.map((use) => ({
    ...use,
    SecretID: idOf({ kind: 'secret', id: use.SecretID, name: use.SecretName }),
  }))
  const Configs = container.Configs?.map((use) => ({
    ...use,
    ConfigID: idOf({ kind: 'config', id: use.ConfigID, name: use.ConfigName }),
  }))
  return { ...container, ...(Secrets && { Secrets }), ...(Configs && { Configs }) }
}
