/** Names whatever does not reach the nodes as it is on the client. */
import { posix } from 'node:path'
import { printableLine } from '../../base/printable.ts'
import { nameList } from '../../base/wording.ts'
import type { LocalFile } from '../../compose/local-mounts.ts'
import { isSetIdProgram } from '../../store/specs/compose-mounts.ts'
import { filesOf, type Content } from './archives.ts'
import type { Source } from './local-sources.ts'
import type { StackDraft } from './stack-draft.ts'

/** @throws INVALID_ARGUMENT if a file cannot be read, so that no upload fails halfway */
export function reportOmissions(draft: StackDraft, { label }: Source, content: Content): void {
  const found = filesOf(content).flatMap((file) => {
    if (file.type === 'file') content.access.checkReadable?.(file.path)
    const text = omissionOf(draft, file, content)
    return text === undefined ? [] : [{ text, name: content.isFile ? label : file.name }]
  })
  for (const [omission, files] of Map.groupBy(found, ({ text }) => text)) {
    const names = files.map(({ name }) => printableLine(name))
    draft.notices.add(`${label}: ${omission}: ${nameList(names, 10)}`)
  }
}

function omissionOf(draft: StackDraft, file: LocalFile, content: Content): string | undefined {
  const { type, name, linkPath } = file
  const { uid = 0, specialBits = 0 } = file.inode ?? {}
  if (type === 'special') return 'sockets, pipes and devices are left out'
  if (linkPath.startsWith('/') || posix.join(name, '..', linkPath).startsWith('../'))
    return 'these links leave the folder, so their targets are not sent'
  if (!content.isData && isSetIdProgram(type === 'file', specialBits))
    return 'read-only files lose their setuid and setgid bits'
  const needsRelease = specialBits !== 0 || (uid !== 0 && uid !== content.rootAlias)
  return content.isData && needsRelease && draft.swarm.hasOldNodes
    ? 'a node before Skein 0.5.0 may drop the owners and special mode bits of these files'
    : undefined
}
