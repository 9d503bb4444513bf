/** The secrets and configs that a container gets as files, and where each appears in it. */
import { posix } from 'node:path'
import type { ContainerSpec, FileTarget } from './spec.ts'

/** Where relative targets begin. */
const DIRECTORIES = { secret: '/run/secrets', config: '/' } as const

/** A secret or config as a container's spec names it. */
export interface FileReference {
  readonly kind: 'secret' | 'config'
  readonly id: string
  readonly name: string
  /** Absent: only older releases took that. */
  readonly target: FileTarget | undefined
}

/** Those of a container, secrets first. */
export function fileReferences({ Secrets, Configs }: ContainerSpec): readonly FileReference[] {
  // Go's clients write null where they mean nothing.
  const secrets = (Secrets ?? []).map(({ SecretID: id, SecretName: name, File: target }) => {
    return { kind: 'secret', id, name, target } as const
  })
  const files = (Configs ?? []).filter(({ Runtime }) => Runtime === undefined)
  const configs = files.map(({ ConfigID: id, ConfigName: name, File: target }) => {
    return { kind: 'config', id, name, target } as const
  })
  return [...secrets, ...configs]
}

/** The path of a target in the container; undefined when a file cannot have it. */
export function filePath(kind: FileReference['kind'], target: string): string | undefined {
  if (target === '' || target.endsWith('/')) return undefined
  const path = posix.resolve(DIRECTORIES[kind], target)
  return path === '/' ? undefined : path
}
