/**
 * The mount options `z` and `Z`, which give a mount's files an SELinux label that containers may
 * use. Docker's service API has no field for them, so a service lists them in a container label,
 * which is part of the task template and means nothing to older nodes.
 */
import { posix } from 'node:path'
import type { ContainerSpec } from './spec.ts'

/** A comma-separated list of mount targets with their options, such as `/data:z,/cache:Z`. */
export const RELABEL_LABEL = 'skein.relabel'

/** With `z`, all containers can use the files. With `Z`, only this container or service can. */
export type RelabelMode = 'z' | 'Z'

/** Maps the targets of mounts, as {@link relabelKey} returns them, to their options. */
export type Relabelling = Readonly<Record<string, RelabelMode>>

export function relabelKey(target: string): string {
  return posix.resolve('/', target)
}

/** Returns the `z` or `Z` among a mount's options. */
export function findRelabelMode(options: readonly string[]): RelabelMode | undefined {
  return options.find((option) => option === 'z' || option === 'Z')
}

/** Collects the options from the values of `--volume`, such as `/srv:/data:ro,z`. */
export function relabellingOfBinds(binds: unknown): Relabelling {
  const entries = [binds].flat().flatMap((bind) => {
    const [, target = '', options = ''] = typeof bind === 'string' ? bind.split(':') : []
    const mode = findRelabelMode(options.split(','))
    return mode === undefined ? [] : [[relabelKey(target), mode] as const]
  })
  return Object.fromEntries(entries)
}

/** Returns the options of a service's mounts. An invalid label counts as none. */
export function relabellingOf({ Labels: labels }: ContainerSpec): Relabelling {
  const modes = parseRelabelling(labels?.[RELABEL_LABEL])
  return typeof modes === 'string' ? {} : modes
}

/** Warns about an invalid label. Refusing it would reject services that older releases accept. */
export function relabelWarnings({ Labels: labels }: ContainerSpec): string[] {
  const problem = parseRelabelling(labels?.[RELABEL_LABEL])
  if (typeof problem !== 'string') return []
  return [`container label ${RELABEL_LABEL} has no effect: ${problem}`]
}

function parseRelabelling(value: string | undefined): Relabelling | string {
  const modes: Record<string, RelabelMode> = {}
  // A target may contain commas.
  for (const item of value?.split(/(?<=:[zZ]),\s*/) ?? []) {
    const [, target, option = ''] = /^(\/.*):(.)$/s.exec(item) ?? []
    const mode = findRelabelMode([option])
    if (target === undefined || mode === undefined) {
      return `"${item}" must have the form /TARGET:z or /TARGET:Z`
    }
    modes[relabelKey(target)] = mode
  }
  return modes
}
