/** Packs local files for the nodes. The same content always gives the same bytes. */
import { buffer } from 'node:stream/consumers'
import { brotliCompressSync, constants } from 'node:zlib'
import { fileError } from '../../compose/errors.ts'
import type { FileAccess } from '../../compose/file-access.ts'
import { walkLocalFiles, type LocalFile } from '../../compose/local-mounts.ts'
import { tarEnd, tarHeader, tarPadding, type TarMember } from '../../formats/tar/tar-writer.ts'
import { ARCHIVE_BYTES_MAX } from '../../store/specs/compose-mounts.ts'

/** Every node keeps the secrets in memory, including the versions for a rollback. */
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
  /** Data keeps its times. Other files do not, so that a new checkout is not a change. */
  readonly keepsTimes?: boolean
  /** Empty entries to add unless they exist. Nothing can be created in a read-only mount. */
  readonly mountPoints?: readonly TarMember[]
}

export function filesOf({ access, path, isFile, skipped }: Content): Generator<LocalFile> {
  return walkLocalFiles(access, { path, name: isFile ? FILE_NAME : '.' }, skipped)
}

function headerOf(file: LocalFile, modifiedSeconds = 0): Uint8Array {
  const { name: path, mode, sizeBytes, linkPath } = file
  const type = file.type === 'special' ? 'file' : file.type
  return tarHeader({ path, type, mode, sizeBytes, linkPath, modifiedSeconds })
}

/** @yields a tar archive. @throws INVALID_ARGUMENT if a file cannot be read */
export async function* archive(content: Content, modifiedSeconds = 0): AsyncGenerator<Uint8Array> {
  const { access, mountPoints = [] } = content
  const missing = new Map(mountPoints.map((member) => [member.path, member]))
  for (const file of filesOf(content)) {
    missing.delete(file.name)
    yield headerOf(file, (content.keepsTimes && file.modifiedSeconds) || modifiedSeconds)
    if (file.type !== 'file') continue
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
  for (const file of filesOf(content)) {
    sizeBytes += headerOf(file).length + file.sizeBytes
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
