/** Packs local files for the nodes. The same content always gives the same bytes. */
import { buffer } from 'node:stream/consumers'
import { brotliCompressSync, constants } from 'node:zlib'
import { fileError } from '../../compose/errors.ts'
import type { FileAccess } from '../../compose/file-access.ts'
import { walkLocalFiles, type LocalFile } from '../../compose/local-mounts.ts'
import { encodeFileName } from '../../formats/file-names.ts'
import { tarEnd, tarHeader, tarPadding, type TarMember } from '../../formats/tar/tar-writer.ts'
import { ARCHIVE_BYTES_MAX, isSetIdProgram } from '../../store/specs/compose-mounts.ts'

/**
 * Every node keeps the secrets in memory, including the versions for a rollback.
 * @limit deployments Mounted file or read-only folder, after compression. In a bundle, this limits
 * every relative mount before compression.
 */
export const PACKED_BYTES_MAX = 4 * 1024 * 1024

export const SIZE_LIMIT_TEXT = '16 MiB, or 4 MiB after compression'

/** Just below the maximum size of a secret. */
const PART_BYTES = 500_000

/** The name of a single file in its archive and its volume. */
export const FILE_NAME = 'file'

export interface Content {
  readonly access: FileAccess
  readonly path: string
  readonly isFile: boolean
  /** The paths inside a folder that have volumes of their own. */
  readonly skipped: readonly string[]
  /**
   * Data keeps its times, owners, special bits and hard links. Other files do not, so that a new
   * checkout is not a change.
   */
  readonly isData?: boolean
  /** The user whose files are sent as root's. */
  readonly rootAlias?: number | undefined
  /** Empty entries to add unless they exist. Nothing can be created in a read-only mount. */
  readonly mountPoints?: readonly TarMember[]
}

export function filesOf({ access, path, isFile, skipped }: Content): Generator<LocalFile> {
  return walkLocalFiles(access, { path, name: isFile ? FILE_NAME : '.' }, skipped)
}

/** @yields the files that an archive can hold, each with its header */
function* membersOf(content: Content): Generator<readonly [LocalFile, TarMember]> {
  const firstNames = new Map<string, string>()
  for (const file of filesOf(content)) {
    const { name, type, mode, sizeBytes } = file
    if (type === 'special') continue
    const [path, linkPath] = [byteString(name), byteString(file.linkPath)]
    const plain = { path, type, mode, sizeBytes, linkPath, nameEncoding: 'latin1' } as const
    const member = content.isData ? { ...plain, ...attributesOf(file, content) } : plain
    const id = content.isData ? file.inode?.id : undefined
    const first = id === undefined ? undefined : firstNames.get(id)
    if (first === undefined) yield [file, member]
    else yield [file, { ...member, type: 'hardlink', linkPath: first, sizeBytes: 0 }]
    if (id !== undefined) firstNames.set(id, first ?? path)
  }
}

export function byteString(name: string): string {
  return encodeFileName(name).toString('latin1')
}

function attributesOf(file: LocalFile, { rootAlias }: Content): Partial<TarMember> {
  const { uid = 0, gid = 0, specialBits = 0 } = file.inode ?? {}
  const mode = file.mode | specialBits
  const becomesRoot = uid === rootAlias && !isSetIdProgram(file.type === 'file', mode)
  return { mode, modifiedSeconds: file.modifiedSeconds ?? 0, ...(!becomesRoot && { uid, gid }) }
}

/** @yields a tar archive. @throws INVALID_ARGUMENT if a file cannot be read */
export async function* archive(content: Content, modifiedSeconds = 0): AsyncGenerator<Uint8Array> {
  const { access, mountPoints = [] } = content
  const missing = new Map(mountPoints.map((member) => [member.path, member]))
  for (const [file, member] of membersOf(content)) {
    missing.delete(file.name)
    yield tarHeader({ ...member, modifiedSeconds: member.modifiedSeconds || modifiedSeconds })
    if (member.type !== 'file') continue
    let sizeBytes = 0
    for await (const chunk of access.readChunks?.(file.path) ?? [access.readBytes(file.path)]) {
      sizeBytes += chunk.length
      if (sizeBytes > file.sizeBytes) break
      yield chunk
    }
    if (sizeBytes !== file.sizeBytes) {
      throw fileError(file.path, 'it changed while it was read; stop the program that writes it')
    }
    yield tarPadding(sizeBytes)
  }
  for (const member of missing.values()) yield tarHeader(member)
  yield tarEnd()
}

/** Returns the contents of the archive's secrets, or undefined if it is too large. */
export async function packParts(content: Content): Promise<Buffer[] | undefined> {
  let sizeBytes = 0
  for (const [, member] of membersOf(content)) {
    sizeBytes += tarHeader(member).length + (member.sizeBytes ?? 0)
    if (sizeBytes > ARCHIVE_BYTES_MAX) return undefined
  }
  if (sizeBytes === 0 && (content.mountPoints ?? []).length === 0) return []
  const tar = await buffer(archive(content))
  // Unlike zlib, Brotli gives the same output on every processor and operating system.
  const packed = brotliCompressSync(tar, { params: { [constants.BROTLI_PARAM_QUALITY]: 5 } })
  if (tar.length > ARCHIVE_BYTES_MAX || packed.length > PACKED_BYTES_MAX) return undefined
  return Array.from({ length: Math.ceil(packed.length / PART_BYTES) }, (_, index) =>
    packed.subarray(index * PART_BYTES, (index + 1) * PART_BYTES),
  )
}
