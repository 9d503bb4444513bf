/**
 * Extracts a tar archive as the files of a volume, with its ACLs, extended attributes, holes and
 * exact times. An attribute that cannot be set results in a warning, because the data matters more.
 */
import { hasErrno, systemErrorCode } from '../base/errors.ts'
import { pluralise } from '../base/wording.ts'
import { decodeMetadata, type FileMetadata } from '../formats/tar/file-metadata.ts'
import { ACCESS_ACL, ACL_KEYWORDS, modeWithoutAcl } from '../formats/tar/posix-acl.ts'
import type { IdLookup } from '../formats/tar/posix-acl.ts'
import type { PaxRecords, TarEntry } from '../formats/tar/tar-header.ts'
import { TarReader } from '../formats/tar/tar-reader.ts'
import { parseGroups, parsePasswd } from '../formats/user-database.ts'
import { Directory, fromByteString, readTextInRoot } from '../host/files/rooted-files.ts'
import type { FileLocation } from '../host/files/rooted-files.ts'
import { extractArchive, type EntryPlan } from '../host/files/tree-extraction.ts'
import { TreeWriter, findEntry } from '../host/files/tree-writer.ts'
import { makeNode, setModifiedTime, setXattr } from '../host/system-calls.ts'

/** Maximum number of distinct warnings. Further losses are counted in a last one. */
const WARNINGS_MAX = 10

const NOT_SUPPORTED = "this node's file system does not support it"
const TOO_LARGE = "it is too large for this node's file system"
const NOT_PERMITTED = 'the daemon may not set it'

/** Why an attribute cannot be set, by error code. Any other error fails the restore. */
const REASONS: Readonly<Record<string, string>> = {
  ENOTSUP: NOT_SUPPORTED,
  EOPNOTSUPP: NOT_SUPPORTED,
  E2BIG: TOO_LARGE,
  ENOSPC: TOO_LARGE,
  ERANGE: TOO_LARGE,
  EPERM: NOT_PERMITTED,
  EACCES: NOT_PERMITTED,
  EINVAL: 'it is not valid on this node',
}

type Member = Pick<TarEntry, 'path' | 'mode'> & FileMetadata

/**
 * Fills an empty directory that no container can access.
 * @returns warnings about what could not be restored
 * @throws INVALID_ARGUMENT, also if the archive lacks its end marker
 */
export async function unpackVolumeFiles(
  directory: string,
  tar: AsyncIterable<Uint8Array>,
): Promise<readonly string[]> {
  await using root = await Directory.openRoot(directory)
  await using extractor = new VolumeExtractor(root, await hostIds())
  // Whatever could be backed up must be restorable, so only the disk limits the archive.
  const reader = new TarReader({ maxEntries: Infinity, maxContentBytes: Infinity })
  await extractArchive(tar, reader, (entry) => extractor.plan(entry, reader.records))
  reader.finish({ needsEndMarker: true })
  return await extractor.finish()
}

/** Resolves the names in ACLs as GNU tar does, with this host's users and groups. */
async function hostIds(): Promise<IdLookup> {
  const users = parsePasswd(await readTextInRoot('/', '/etc/passwd'))
  const groups = parseGroups(await readTextInRoot('/', '/etc/group'))
  return (kind, name) =>
    kind === 'user'
      ? users.find((user) => user.name === name)?.uid
      : groups.find((group) => group.name === name)?.gid
}

class VolumeExtractor implements AsyncDisposable {
  readonly #writer: TreeWriter
  readonly #root: Directory
  readonly #idOf: IdLookup
  /** Directories are completed last, because new files would inherit a default ACL. */
  readonly #directories: Member[] = []
  /** For each kind of loss, the first file that it affects and the number of others. */
  readonly #losses = new Map<string, { readonly path: string; others: number }>()
  /** The file whose attributes are being set. */
  #path = ''

  constructor(root: Directory, idOf: IdLookup) {
    this.#root = root
    this.#idOf = idOf
    this.#writer = new TreeWriter(root, {
      // Without root, containers have only one user.
      setsOwners: process.geteuid?.() === 0,
      isSparse: false,
      makeNode,
      setXattr: (target, name, value) => {
        if (!ACL_KEYWORDS.has(name)) this.#maybeSet(target, name, value)
      },
    })
  }

  plan(header: TarEntry, records: PaxRecords): EntryPlan {
    const { path, mode, type } = header
    const { skippedAclEntries, xattrs, modifiedNs } = decodeMetadata(records, this.#idOf)
    for (const text of skippedAclEntries) {
      const loss = `the ACL entry ${text} was not restored: this node has no such user or group`
      this.#recordLoss(loss, path)
    }
    const writer = this.#writer
    const entry = { ...header, xattrs }
    const member = { path, mode, xattrs, modifiedNs }
    let location: FileLocation | undefined
    return {
      batch: { writer, entry, modifiedNs },
      begin: async () => {
        location = await writer.locate(path)
        this.#path = path
        await writer.create(entry, location)
        return writer
      },
      complete: async () => {
        if (type === 'directory') this.#directories.push(member)
        else if (type !== 'hardlink' && location !== undefined)
          await this.#complete(member, location)
      },
    }
  }

  async finish(): Promise<readonly string[]> {
    await this.#writer.finish()
    for (const member of this.#directories.toReversed()) {
      await using location = await findEntry(this.#root, member.path)
      if (location?.stats?.isDirectory() === true) await this.#complete(member, location)
    }
    return [...this.#losses].map(([loss, { path, others }]) => {
      const rest = others === 0 ? '' : ` and ${pluralise(others, 'other file')}`
      return `${fromByteString(path)}${rest}: ${loss}`
    })
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#writer[Symbol.asyncDispose]()
  }

  /** Sets the ACLs and the exact time, once the writer has set the mode and a rough time. */
  async #complete(member: Member, { directory, name }: FileLocation): Promise<void> {
    this.#path = member.path
    const target = directory.at(name)
    for (const key of ACL_KEYWORDS.keys()) {
      const acl = member.xattrs.get(key)
      if (acl === undefined || this.#maybeSet(target, key, acl) || key !== ACCESS_ACL) continue
      const { stats } = await directory.entry(name)
      if (stats?.isSymbolicLink() === false)
        await directory.chmod(name, modeWithoutAcl(member.mode, acl))
    }
    if (member.modifiedNs !== undefined) setModifiedTime(target, member.modifiedNs)
  }

  #maybeSet(target: Uint8Array, name: string, value: Uint8Array): boolean {
    try {
      setXattr(target, Buffer.from(name, 'latin1'), value)
      return true
    } catch (error) {
      if (!hasErrno(error, ...Object.keys(REASONS))) throw error
      const subject = ACL_KEYWORDS.has(name) ? 'the ACL' : `the attribute ${fromByteString(name)}`
      this.#recordLoss(`${subject} was not restored: ${REASONS[systemErrorCode(error) ?? '']}`)
      return false
    }
  }

  #recordLoss(description: string, path = this.#path): void {
    const isListed = this.#losses.has(description) || this.#losses.size < WARNINGS_MAX
    const key = isListed ? description : 'further attributes were not restored'
    const loss = this.#losses.get(key)
    if (loss === undefined) this.#losses.set(key, { path, others: 0 })
    else loss.others += 1
  }
}
