/**
 * Packs a directory as the tar archive that a build receives. Symbolic links stay links, and every
 * file belongs to root.
 *
 * The directory is the user's own, so it is read by path. `TreeReader`, which guards against a
 * hostile tree, needs Linux's `/proc`, and the CLI should not. The calls are blocking, because the
 * CLI has nothing else to do and they are several times faster for small files.
 */
import {
  closeSync,
  lstatSync,
  openSync,
  readSync,
  readdirSync,
  readlinkSync,
  type Stats,
} from 'node:fs'
import { join } from 'node:path'
import { hasErrno } from '../../../base/errors.ts'
import { describeFileError } from '../../../compose/source-text.ts'
import {
  tarEnd,
  tarHeader,
  tarMember,
  tarPadding,
  type TarMember,
} from '../../../formats/tar/tar-writer.ts'
import { toTreeEntry } from '../../../host/files/tree-reader.ts'
import { CommandError } from '../../../cli/parser/command.ts'
import type { IgnoreRules } from '../../../compose/ignore-rules.ts'

const CHUNK_BYTES = 256 * 1024

/** Files that are added to the archive, by name. They replace any files of the same name. */
export type ExtraFiles = ReadonlyMap<string, Uint8Array>

/**
 * Packs the files below `root` that `rules` do not exclude.
 * @yields the archive
 * @throws CommandError if a file cannot be read
 */
export function* packDirectory(
  root: string,
  rules: IgnoreRules,
  extra: ExtraFiles,
): Generator<Uint8Array> {
  let parts: Uint8Array[] = []
  let sizeBytes = 0
  for (const part of new Packer(root, rules, extra).pack('')) {
    parts.push(part)
    sizeBytes += part.length
    if (sizeBytes < CHUNK_BYTES) continue
    yield Buffer.concat(parts)
    parts = []
    sizeBytes = 0
  }
  yield Buffer.concat([...parts, packFiles(extra)])
}

/** Packs files that are in memory, and ends the archive. */
export function packFiles(files: ExtraFiles): Uint8Array {
  const members = [...files].map(([path, content]) => tarMember({ path }, content))
  return Buffer.concat([...members, tarEnd()])
}

/** One walk of a directory. File names need not be UTF-8, so paths are byte strings. */
class Packer {
  readonly #root: string
  readonly #rules: IgnoreRules
  readonly #extra: ExtraFiles
  /** Excluded directories above the current file. They are packed only if a file in them is. */
  readonly #pendingParents: TarMember[] = []

  constructor(root: string, rules: IgnoreRules, extra: ExtraFiles) {
    this.#root = root
    this.#rules = rules
    this.#extra = extra
  }

  /** @yields the members below the directory whose path is `prefix` */
  *pack(prefix: string): Generator<Uint8Array> {
    for (const name of this.#list(prefix)) {
      const path = prefix + name
      try {
        if (!this.#extra.has(path)) yield* this.#packEntry(path)
      } catch (error) {
        // Editors and compilers remove their temporary files at any moment.
        if (!hasErrno(error, 'ENOENT')) throw this.#readError(path, error)
      }
    }
  }

  #list(prefix: string): string[] {
    try {
      return readdirSync(this.#locate(prefix), 'latin1').toSorted()
    } catch (error) {
      const isExcluded = prefix !== '' && this.#rules.excludes(toText(prefix.slice(0, -1)))
      if (isExcluded && hasErrno(error, 'EACCES')) return []
      throw this.#readError(prefix, error)
    }
  }

  *#packEntry(path: string): Generator<Uint8Array> {
    const isExcluded = this.#rules.excludes(toText(path))
    if (isExcluded && !this.#rules.mayIncludeBelow(toText(path))) return
    const member = toMember(path, lstatSync(this.#locate(path)))
    if (member?.type === 'directory') {
      this.#pendingParents.push({ ...member, path: `${path}/` })
      if (!isExcluded) yield* this.#pendingParents.splice(0).map(tarHeader)
      yield* this.pack(`${path}/`)
      this.#pendingParents.pop()
    } else if (member !== undefined && !isExcluded) {
      yield* this.#pendingParents.splice(0).map(tarHeader)
      yield* this.#packLeaf(member)
    }
  }

  *#packLeaf(member: TarMember): Generator<Uint8Array> {
    const location = this.#locate(member.path)
    if (member.type !== 'file') {
      const linkPath = member.type === 'symlink' ? readlinkSync(location, 'latin1') : ''
      yield tarHeader({ ...member, linkPath })
      return
    }
    const { sizeBytes = 0 } = member
    const file = openSync(location, 'r')
    try {
      yield tarHeader(member)
      for (let offset = 0; offset < sizeBytes;) {
        const buffer = Buffer.allocUnsafe(Math.min(CHUNK_BYTES, sizeBytes - offset))
        const count = readSync(file, buffer, 0, buffer.length, offset)
        if (count === 0) throw new Error('the file shrank while it was being read')
        offset += count
        yield buffer.subarray(0, count)
      }
      yield tarPadding(sizeBytes)
    } finally {
      closeSync(file)
    }
  }

  #locate(path: string): Buffer {
    return Buffer.concat([Buffer.from(`${this.#root}/`), Buffer.from(path, 'latin1')])
  }

  #readError(path: string, error: unknown): CommandError {
    if (error instanceof CommandError) return error
    const reason = describeFileError(error as NodeJS.ErrnoException)
    return new CommandError(
      `cannot read ${join(this.#root, toText(path))}: ${reason}. ` +
        'If the build does not need it, list it in .dockerignore.',
    )
  }
}

/** Returns undefined for a socket, which an archive cannot hold. */
function toMember(path: string, stats: Stats): TarMember | undefined {
  const entry = toTreeEntry(path, stats)
  if (entry === undefined) return undefined
  const { type, mode, major, minor, sizeBytes } = entry
  const modifiedSeconds = Math.floor(entry.modifiedSeconds)
  return { path, nameEncoding: 'latin1', type, mode, major, minor, sizeBytes, modifiedSeconds }
}

function toText(path: string): string {
  return Buffer.from(path, 'latin1').toString()
}
