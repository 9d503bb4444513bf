/** Reads the sources of a Compose file's relative bind mounts, so that they are packed. */
import { nameList, pluralise } from '../../../base/wording.ts'
import type { Stack } from '../../../compose/load.ts'
import { walkLocalFiles } from '../../../compose/local-mounts.ts'
import { memoryText } from '../../../formats/size-text.ts'
import { PACKED_BYTES_MAX } from '../../../stack/mounts/archives.ts'
import { fileName, isDotEnv } from './bundle-paths.ts'
import type { RecordingFiles } from './recording-files.ts'

/** The most that an entry's header and padding normally add to an archive. */
const ENTRY_BYTES = 1024

const ADVICE = 'copy the files into the image, or use a volume or an absolute path on the node'

/** @throws INVALID_ARGUMENT if a file cannot be read */
export function packMounts(
  { services }: Stack,
  files: RecordingFiles,
): { readonly problems: string[]; readonly notices: string[] } {
  const result = { problems: [] as string[], notices: [] as string[] }
  const mounts = Object.values(services).flatMap(({ volumes = [] }) => volumes)
  for (const [path = '', label] of new Map(
    mounts.map((mount) => [mount.source, mount.localSource]),
  )) {
    if (label === undefined) continue
    const packed = label.startsWith('~')
      ? 'is in a home directory'
      : readSource(files, path, result.notices)
    if (typeof packed === 'string')
      result.problems.push(`the bind mount ${label} ${packed}; ${ADVICE}`)
    else result.notices.push(`${label}: ${pluralise(packed, 'file')} packed into the bundle.`)
  }
  if (files.omitted.size > 0) {
    const names = nameList([...files.omitted], 10)
    result.notices.push(
      `Version-control data is left out: ${names}. To pack it, add --include-vcs.`,
    )
  }
  return result
}

/** Returns the number of files, or the reason why they cannot be packed. */
function readSource(files: RecordingFiles, path: string, notices: string[]): number | string {
  let [count, sizeBytes] = [0, 0]
  for (const file of walkLocalFiles(files, { path, name: '.' })) {
    // This limit holds before compression, so a site never finds the mount too large.
    sizeBytes += ENTRY_BYTES + file.sizeBytes
    if (sizeBytes > PACKED_BYTES_MAX) return `has more than ${memoryText(PACKED_BYTES_MAX)}`
    if (file.type === 'special')
      notices.push(`${fileName(file.path)}: a socket, pipe or device is left out.`)
    if (file.type !== 'file') continue
    if (isDotEnv(file.path)) return `includes ${fileName(file.path)}, which is never packed`
    files.readBytes(file.path)
    count += 1
  }
  return count
}
