/** Turns a writable local folder or file into a volume that is filled once. */
import { nameList } from '../../base/wording.ts'
import { at } from '../../base/assert.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { FILES_LABEL, OWNER_LABEL, SUBPATH_LABEL } from '../../store/specs/compose-mounts.ts'
import { UPLOAD, archiveOf, projectOwnerOf } from '../../store/specs/compose-mounts.ts'
import { hasSchedule } from '../../store/specs/job-schedule.ts'
import { FILE_NAME, SIZE_LIMIT_TEXT, filesOf, packParts, type Content } from './archives.ts'
import { localPathBelow, volumeName, type LocalBind, type Source } from './local-sources.ts'
import { reportOmissions } from './omissions.ts'
import type { StackDraft } from './stack-draft.ts'

/** A user namespace normally has no higher IDs. */
const MAPPED_ID_MAX = 65_535

/** Images often use the first IDs of Linux users, but not those of a Mac's. */
const LINUX_USER_ID_MIN = 1000

interface DataVolume {
  readonly root: Source
  readonly content: Content
  /** The mounts of the root and of paths inside it. */
  readonly users: readonly LocalBind[]
}

/** The value of {@link FILES_LABEL}, and the secrets that go with it. */
interface Fill {
  readonly archive: string
  readonly parts: readonly (Buffer | undefined)[]
  /** The value of {@link OWNER_LABEL}, if the volume is new and needs one. */
  readonly owner?: string | undefined
}

export async function planDataVolume(draft: StackDraft, volume: DataVolume): Promise<void> {
  const { root, content, users } = volume
  const name = volumeName(draft, root)
  const { archive, parts, owner } = await planFill(draft, name, volume)
  draft.addVolume(name)
  draft.sources.set(name, root)
  const locations = draft.locationsOf(name).filter(({ Role, Presence }) => {
    return (Role === 'live' || Role === 'standalone') && Presence !== 'missing'
  })
  draft.dataFolders.push({ label: root.label, content, locations })
  for (const bind of users) {
    if (draft.locationsOf(name).length === 0) checkEarlierBind(draft, bind)
    const inner = root.isFile ? FILE_NAME : (localPathBelow(bind.path, root.path) ?? '')
    const subpath = inner === '' || bind.isFile ? inner : `${inner}/`
    const { target = '', read_only = false } = bind.mount
    const labels = withoutUndefined({
      [FILES_LABEL]: archive,
      [SUBPATH_LABEL]: subpath || undefined,
      [OWNER_LABEL]: owner ?? deployedOwner(draft, bind, name),
    })
    const options = { nocopy: true, labels }
    draft.replace(bind, { type: 'volume', source: name, target, read_only, volume: options })
    draft.addArchive(bind.service, name, parts)
  }
  draft.notices.add(`${root.label}: ${describe(draft, name, volume)}`)
  for (const { label, path, service } of users) {
    if (path !== root.path) draft.notices.add(`${label}: part of the volume for ${root.label}.`)
    if (draft.hasOneTask(service)) continue
    draft.notices.add(`${root.label}: each node that runs ${service} has a separate volume.`)
  }
}

/** A service that is added later must not take the files from their owner. */
function deployedOwner(
  draft: StackDraft,
  { service }: LocalBind,
  name: string,
): string | undefined {
  const old = draft.deployed(service)?.ContainerSpec.Mounts?.find(({ Source }) => Source === name)
  return old && projectOwnerOf(old)
}

/**
 * Lets a container's user write to the files of the project's owner. If a node could not find them
 * by their ID, they are sent as root's.
 */
function planOwner(
  draft: StackDraft,
  { content, users }: DataVolume,
): { readonly rootAlias?: number; readonly owner?: string } {
  const { access, directory } = draft.loaded
  const uid = access.projectOwner?.(directory) ?? 0
  const { gid = 0 } = filesOf(content).find(() => true)?.inode ?? {}
  if (uid === 0) return {}
  if (draft.swarm.hasOldNodes || Math.max(uid, gid) > MAPPED_ID_MAX) return { rootAlias: uid }
  const writers = users.flatMap(({ service, mount }) =>
    mount.read_only ? [] : [draft.service(service)],
  )
  const runsAsOwner = writers.some(({ user }) => user?.split(':')[0] === String(uid))
  // One image may have the owner's ID, and must not lose the files to another.
  const kinds = new Set(
    writers.map((each) => JSON.stringify([each.build ?? each.image, each.user])),
  )
  return runsAsOwner || (kinds.size > 1 && uid >= LINUX_USER_ID_MIN) ? {} : { owner: String(uid) }
}

/** `stack deploy` mounts a relative source from the node, where the service's data still is. */
export function checkEarlierBind(draft: StackDraft, bind: LocalBind): void {
  const { service, mount, label } = bind
  const old = draft.deployed(service)?.ContainerSpec.Mounts?.find(({ Type, Target, ReadOnly }) => {
    return Type === 'bind' && Target === mount.target && ReadOnly !== true
  })
  if (old === undefined) return
  draft.refuse(
    bind,
    `the service keeps this data in ${old.Source} on its node, and ${label} would take its ` +
      'place. To keep the data where it is, write that absolute path. To start from the local ' +
      `files, first run: skein service rm ${draft.fullName(service)}`,
  )
}

async function planFill(draft: StackDraft, name: string, volume: DataVolume): Promise<Fill> {
  const { root, users } = volume
  const { rootAlias, owner } = planOwner(draft, volume)
  const content = { ...volume.content, isData: true, rootAlias }
  const isSingle = users.every(({ service }) => draft.hasOneTask(service))
  const locations = draft.locationsOf(name)
  const deployed = draft.swarm.services
    .flatMap(({ Spec }) => Spec.TaskTemplate.ContainerSpec.Mounts ?? [])
    .find(({ Source: source }) => source === name)
  // Once the volume exists, local edits must not restart its services.
  if (locations.some(({ Presence }) => Presence !== 'missing') && (deployed || isSingle)) {
    const archive = (deployed && archiveOf(deployed)) ?? name
    if (archive === UPLOAD && !isSingle) draft.uploads.set(name, content)
    return { archive, parts: Array.from({ length: draft.deployedParts(name) }, () => undefined) }
  }
  reportOmissions(draft, root, content)
  const parts = await packParts(content)
  if (parts !== undefined) return { archive: name, parts, owner }
  const startsNow = users.some(({ service }) => {
    const { labels, replicas } = draft.service(service).deploy ?? {}
    return replicas !== 0 && !hasSchedule(labels)
  })
  if (isSingle && startsNow) draft.uploads.set(name, content)
  else {
    draft.refuse(
      at(users, 0),
      `${root.label} has more than ${SIZE_LIMIT_TEXT}, so it can only be uploaded for services ` +
        'with one replica; use a named volume, and fill it with skein volume restore',
    )
  }
  return { archive: UPLOAD, parts: [], owner }
}

function describe(draft: StackDraft, name: string, { root, content }: DataVolume): string {
  const noun = root.isFile ? 'file' : 'folder'
  const hasContent = filesOf(content).some((file) =>
    root.isFile ? file.sizeBytes > 0 : file.name !== '.',
  )
  const all = draft.locationsOf(name)
  const origin = hasContent ? `is filled once from the local ${noun}` : 'starts empty'
  if (all.length === 0) return `becomes volume ${name}, which ${origin}.`
  const live = all.filter(({ Role }) => Role === 'live')
  const locations = live.length > 0 ? live : all
  const nodes = nameList(locations.map(({ Node }) => Node))
  if (locations.every(({ Presence }) => Presence === 'missing')) {
    return (
      `volume ${name} is missing on ${nodes}. If you removed it, a new one ${origin}. ` +
      'Otherwise, see: skein status'
    )
  }
  return `volume ${name} on ${nodes} keeps its data.`
}
