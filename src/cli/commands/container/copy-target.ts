/** Docker's rules for where `cp` puts its source. They are the same in both directions. */
import { basename, dirname } from 'node:path'
import { CommandError } from '../../parser/command.ts'

/** The name of a source whose contents are copied without the directory itself. */
export const CONTENTS = '.'

export interface CopyDestination {
  readonly path: string
  readonly kind: 'directory' | 'file' | 'missing'
}

export interface CopyTarget {
  /** The directory in which the copy is created. */
  readonly directory: string
  /** The name of the copy in that directory, or {@link CONTENTS}. */
  readonly name: string
}

/** Returns the name under which a source is copied into an existing directory. */
export function sourceName(path: string): string {
  const name = basename(path)
  return name === '' || name === '..' ? CONTENTS : name
}

/** Whether a path can only refer to a directory, because it ends in `/` or `/.`. */
export function namesDirectory(path: string): boolean {
  return /\/\.?$/.test(path)
}

/** @throws CommandError if the source cannot be copied to the destination */
export function findCopyTarget(
  source: { readonly name: string; readonly isDirectory: boolean },
  { path, kind }: CopyDestination,
): CopyTarget {
  if (kind === 'directory') return { directory: path, name: source.name }
  if (kind === 'file' && source.isDirectory) {
    throw new CommandError(`cannot copy a directory to the file ${path}`)
  }
  if (namesDirectory(path) && !source.isDirectory) {
    throw new CommandError(`${path}: ${kind === 'file' ? 'not a directory' : 'no such directory'}`)
  }
  const trimmed = path.replace(/(?:\/\.?)+$/, '')
  return { directory: dirname(trimmed), name: basename(trimmed) }
}
