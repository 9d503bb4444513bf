/** Turns a writable local folder or file into a volume that is filled once. */
import { nameList, shellWord } from '../../base/wording.ts'
import { at } from '../../base/assert.ts'
import { FILES_LABEL, SUBPATH_LABEL, UPLOAD, archiveOf } from '../../store/specs/compose-mounts.ts'
import { hasSchedule } from '../../store/specs/job-schedule.ts'
import { FILE_NAME, SIZE_LIMIT_TEXT, filesOf, packParts, type Content } from './archives.ts'
import { localPathBelow, volumeName, type LocalBind, type Source } from './local-sources.ts'
import type { StackDraft } from './stack-draft.ts'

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
}

export async function planDataVolume(draft: StackDraft, volume: DataVolume): Promise<void> {
  const { root, users } = volume
  const name = volumeName(draft, root)
  const { archive, parts } = await planFill(draft, name, volume)
  draft.addVolume(name)
  draft.sources.set(name, root)
  for (const bind of users) {
    if (draft.locationsOf(name).length === 0) checkEarlierBind(draft, bind)
    const inner = root.isFile ? FILE_NAME : (localPathBelow(bind.path, root.path) ?? '')
    const subpath = inner === '' || bind.isFile ? inner : `${inner}/`
    const { target = '', read_only = false } = bind.mount
    const labels = { [FILES_LABEL]: archive, ...(subpath !== '' && { [SUBPATH_LABEL]: subpath }) }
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
  const { root, content, users } = volume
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
  const parts = await packParts(content)
  if (parts !== undefined) return { archive: name, parts }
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
  return { archive: UPLOAD, parts: [] }
}

function describe(draft: StackDraft, name: string, { root, content, users }: DataVolume): string {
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
  const kept = `volume ${name} on ${nodes} keeps its data and is not changed.`
  const writer = users.find((user) => !user.mount.read_only)
  if (!hasContent || writer === undefined) return kept
  const { service, mount, label, isFile } = writer
  const task = `${draft.fullName(service)}.1`
  const command = isFile
    ? `skein exec -i ${task} tee ${shellWord(mount.target ?? '')} < ${shellWord(label)}`
    : `skein cp ${shellWord(`${label}/FILE`)} ${shellWord(`${task}:${mount.target}`)}`
  return (
    `${kept} Local edits are not sent. If the service only reads it, add :ro to deploy them. ` +
    `To overwrite a file: ${command}`
  )
}
