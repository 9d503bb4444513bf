/** Replaces the bind mounts of the client's files with read-only copies and data volumes. */
import { posix } from 'node:path'
import { at } from '../../base/assert.ts'
import { isSwarmError } from '../../base/errors.ts'
import type { TarMember } from '../../formats/tar/tar-writer.ts'
import { FILES_LABEL, SUBPATH_LABEL, pathBelow } from '../../store/specs/compose-mounts.ts'
import { FILE_NAME, SIZE_LIMIT_TEXT, packParts, type Content } from './archives.ts'
import { checkEarlierBind, planDataVolume } from './data-volumes.ts'
import { contentOf, examine, findRoots, localPathBelow } from './local-sources.ts'
import { rootOf, rootsInside, volumeName, type LocalBind, type Source } from './local-sources.ts'
import { reportOmissions } from './omissions.ts'
import { unifyPaths } from './same-folders.ts'
import type { Bind, StackDraft } from './stack-draft.ts'

export async function planLocalBinds(draft: StackDraft, declared: readonly Bind[]): Promise<void> {
  const examined: LocalBind[] = []
  for (const bind of declared) await attempt(draft, bind, () => examined.push(examine(draft, bind)))
  const own = unifyPaths(draft, examined)
  const roots = findRoots(draft, own)
  const binds = [...own, ...own.flatMap((bind) => mountInnerRoots(draft, bind, roots))]
  for (const users of Map.groupBy(binds, (bind) => (rootOf(bind, roots) ?? bind).path).values()) {
    const first = at(users, 0)
    const root = rootOf(first, roots)
    const content = contentOf(draft, root ?? first, roots)
    for (const bind of users) checkMissing(draft, bind, root)
    await attempt(draft, first, () => {
      if (root !== undefined) return planDataVolume(draft, { root, content, users })
      const folder = roots.find(({ path }) => localPathBelow(first.path, path) !== undefined)
      if (folder !== undefined) {
        draft.notices.add(
          `${first.label}: this mount does not show what services write to ${folder.label}. ` +
            'To share the file with them, mount it with :rw.',
        )
      }
      const mountPoints = users.flatMap((user) => mountPointsIn(draft, user, binds))
      return planCopy(draft, users, { ...content, mountPoints })
    })
  }
}

/** Reports a file that cannot be read at the line of its mount. */
async function attempt(draft: StackDraft, bind: Bind, action: () => unknown): Promise<void> {
  try {
    await action()
  } catch (error) {
    if (!isSwarmError(error, 'INVALID_ARGUMENT')) throw error
    draft.refuse(bind, error.message)
  }
}

/** A folder shows the live data of the volumes inside it, as a backup container expects. */
function mountInnerRoots(
  draft: StackDraft,
  bind: LocalBind,
  roots: readonly Source[],
): LocalBind[] {
  return rootsInside(bind, roots).flatMap(({ path, label, isFile }) => {
    const outer = bind.mount.target ?? ''
    const target = posix.join(outer, localPathBelow(path, bind.path) ?? '')
    const isCovered = draft.service(bind.service).volumes?.some(({ target: other = '/' }) => {
      return Boolean(pathBelow(other, outer)) && pathBelow(target, other) !== undefined
    })
    if (isCovered === true) return []
    const mount = { ...bind.mount, target }
    draft.addMount(bind.service, mount)
    return { ...bind, mount, path, label, isFile, exists: true }
  })
}

function mountPointsIn(draft: StackDraft, bind: LocalBind, all: readonly LocalBind[]): TarMember[] {
  const { volumes = [] } = draft.loaded.stack.services[bind.service] ?? {}
  const others = [
    ...all.filter(({ service }) => service === bind.service),
    ...volumes.filter(({ type }) => type !== 'bind').map((mount) => ({ mount, isFile: false })),
  ]
  return others.flatMap(({ mount, isFile }): TarMember[] => {
    const inner = pathBelow(mount.target ?? '/', bind.mount.target ?? '/')
    return inner ? [{ path: `./${inner}`, type: isFile ? 'file' : 'directory' }] : []
  })
}

/** As in Compose, a missing source is an empty folder, unless that is clearly a mistake. */
function checkMissing(draft: StackDraft, bind: LocalBind, root: Source | undefined): void {
  const { label, exists, mount } = bind
  if (exists || (root && draft.locationsOf(volumeName(draft, root)).length > 0)) return
  const looksLikeFile = !['', '.d'].includes(posix.extname(label)) || /\/[A-Z]\w+file$/.test(label)
  if (draft.loaded.access.describe === undefined && (root === undefined || looksLikeFile)) {
    const advice = 'use skein deploy, a config, a volume or an absolute path on the node'
    draft.refuse(bind, `${label} is a local file, which is not uploaded with the stack; ${advice}`)
  } else if (draft.deployedParts(draft.objectName('copy', label)) > 0) {
    const advice = 'restore it or remove the mount'
    draft.refuse(bind, `${label} does not exist, but an earlier deployment sent it; ${advice}`)
  } else if (mount.bind?.create_host_path === false) {
    draft.refuse(bind, `${label} does not exist, and create_host_path is false; create it first`)
  } else if (looksLikeFile) {
    draft.notices.add(
      `${label}: does not exist. If it should be a file, create it and deploy again.`,
    )
  }
}

/** Each task unpacks the files into an anonymous volume, so they tie it to no node. */
async function planCopy(
  draft: StackDraft,
  users: readonly LocalBind[],
  content: Content,
): Promise<void> {
  const first = at(users, 0)
  const { label, isFile, exists } = first
  const parts = await packParts(content)
  if (parts === undefined) {
    return draft.refuse(
      first,
      `${label} is too large to send with each deployment (the limit is ${SIZE_LIMIT_TEXT}); ` +
        'copy it into the image, use an absolute path on the node, or mount it with :rw to fill ' +
        'a volume once',
    )
  }
  reportOmissions(draft, first, content)
  const archive = draft.objectName(exists ? 'copy' : 'empty', label)
  draft.sources.set(archive, first)
  const labels = { [FILES_LABEL]: archive, ...(isFile && { [SUBPATH_LABEL]: FILE_NAME }) }
  const volume = { nocopy: true, labels }
  for (const bind of users) {
    if (bind.mount.read_only !== true) checkEarlierBind(draft, bind)
    draft.replace(bind, {
      type: 'volume',
      target: bind.mount.target ?? '',
      read_only: true,
      volume,
    })
    draft.addArchive(bind.service, archive, parts)
  }
  const result = exists
    ? 'travels with the deployment, read-only'
    : 'is missing, and is mounted as an empty folder'
  const advice = users.every(({ mount }) => mount.read_only)
    ? ''
    : ' If the service writes to it, add :rw to keep it in a volume.'
  draft.notices.add(`${label}: ${result}.${advice}`)
}
