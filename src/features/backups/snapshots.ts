/**
 * The tags that describe a snapshot, and the choices that are made from them. A snapshot has one
 * directory for each volume of a task. Clocks may be wrong, so snapshots are ordered by a sequence
 * number, which is higher than any that the repository had when the backup began.
 */
import * as z from 'zod'
import { STATE_NAME, type SnapshotJson } from './api-types.ts'
import { invalidArgument, SwarmError } from '../../base/errors.ts'
import { shellWord } from '../../base/wording.ts'
import { sizeText } from '../../formats/size-text.ts'
import { nameBeforeKept } from '../../store/specs/local-volume.ts'
import { ANCESTORS_MAX } from '../../store/specs/volume-version.ts'

export const SHORT_ID_LENGTH = 8
/** The only file in a snapshot of the swarm's state. It has the format of `swarm backup`. */
export const STATE_FILE = 'swarm.backup'

export interface SavedVolume {
  /** {@link STATE_NAME} for the swarm's state, whose `id` is that of the swarm. */
  readonly name: string
  readonly id: string
  readonly sizeBytes: number
  /**
   * The volume's branch (`store/specs/volume-version.ts`), after those that led to it, and those
   * that lost to it.
   */
  readonly branches?: readonly string[] | undefined
}

/** `service` and `replica` are empty for the swarm's state. */
export interface SnapshotContent {
  readonly service: string
  readonly replica: string
  /** Present if the service has replicas at each site. */
  readonly site?: string | undefined
  readonly volumes: readonly SavedVolume[]
  /** Set for volumes that a takeover had kept. Their tags hide them from release 0.4.0. */
  readonly isKept?: boolean
}

export interface Snapshot extends SnapshotContent {
  readonly id: string
  readonly sequence: number
  readonly time: string
  readonly hostname: string
}

const listSchema = z
  .array(
    z.object({
      id: z.hex(),
      time: z.string(),
      hostname: z.string().default(''),
      tags: z.array(z.string()).default([]),
    }),
  )
  .nullable()

export function tagsOf(content: SnapshotContent, sequence: number): string[] {
  const { service, replica, site, volumes, isKept } = content
  return [
    `sequence=${sequence}`,
    ...(service === '' ? [] : [`service=${service}`, `replica=${encodeURIComponent(replica)}`]),
    ...(site === undefined ? [] : [`site=${encodeURIComponent(site)}`]),
    ...volumes.flatMap(({ name, id, sizeBytes, branches = [] }) => {
      if (name === STATE_NAME) return ['swarm-state', `skein=:${id}:${sizeBytes}`]
      if (isKept === true) return [`kept=${name}:${id}:${sizeBytes}`]
      return [`volume=${name}`, [`skein=${name}`, id, sizeBytes, ...branches].join(':')]
    }),
  ]
}

/** Parses the output of `restic snapshots --json`, oldest first. Skips those of other programs. */
export function parseSnapshots(output: string): Snapshot[] {
  const snapshots = (listSchema.parse(JSON.parse(output)) ?? []).map(({ tags, ...snapshot }) => {
    const valueOf = (key: string): string => new URLSearchParams(tags.join('&')).get(key) ?? ''
    const volumes = tags.flatMap((tag) => {
      const [, name, id, size, rest] =
        /^(?:skein|kept)=([\w.-]*):(\w+):(\d+)((?::\w+)*)$/.exec(tag) ?? []
      if (id === undefined) return []
      const branches = rest?.split(':').slice(1)
      return { name: name || STATE_NAME, id, sizeBytes: Number(size), branches }
    })
    const sequence = /^\d{1,15}$/.test(valueOf('sequence')) ? Number(valueOf('sequence')) : 0
    const owner = { service: valueOf('service'), replica: valueOf('replica') }
    const kept = valueOf('kept') !== '' && { isKept: true }
    return { ...snapshot, ...owner, ...kept, site: valueOf('site') || undefined, sequence, volumes }
  })
  return snapshots
    .filter(({ volumes }) => volumes.length > 0)
    .toSorted((a, b) => a.sequence - b.sequence || Date.parse(a.time) - Date.parse(b.time))
}

/**
 * Returns the earlier snapshots that a service no longer needs after a backup of `content`. The
 * count applies to each volume ID, so a new volume never pushes out the snapshots of a lost one.
 * Snapshots of kept volumes are counted separately.
 *
 * While `isProvisional`, the branch may still lose to the one that it was started from, whose
 * snapshots may also be newer than the copy on which it began. Earlier branches then have a count
 * for each node. They cannot all stay, because every backup may follow a takeover.
 */
export function expiredSnapshots(
  earlier: readonly Snapshot[],
  content: SnapshotContent,
  keep: number,
  { isProvisional = false } = {},
): Snapshot[] {
  const isOnBranch = (saved: SavedVolume): boolean =>
    content.volumes.some((volume) => isSameBranch(volume, saved))
  const own = earlier.filter((snapshot, position) => {
    if (snapshot.isKept !== content.isKept) return false
    return (
      snapshot.service === content.service && leadsTo(content, snapshot, earlier.slice(0, position))
    )
  })
  const counts = new Map(content.volumes.map(({ id }) => [id, 1]))
  return own.toReversed().filter(({ volumes, hostname }) => {
    const isInherited = isProvisional && !volumes.some(isOnBranch)
    const keys = volumes.map(({ id }) => (isInherited ? `${id} ${hostname}` : id))
    for (const key of keys) counts.set(key, (counts.get(key) ?? 0) + 1)
    const isRelated = volumes.some(({ id }) => content.volumes.some((other) => other.id === id))
    return isRelated && keys.every((key) => (counts.get(key) ?? 0) > keep)
  })
}

/**
 * Whether the snapshot belongs to the history of `content`. A node that is cut off still backs up
 * its branch after a failover has started another, and neither may push out the other's snapshots.
 */
function leadsTo(
  content: SnapshotContent,
  snapshot: Snapshot,
  before: readonly Snapshot[],
): boolean {
  return snapshot.volumes.every((saved) => {
    const { branches = [] } = content.volumes.find(({ id }) => id === saved.id) ?? {}
    const branch = saved.branches?.at(-1)
    if (branch === undefined || branches.length === 0 || branch === branches.at(-1)) return true
    // A branch that is too old to be remembered can only be an ancestor.
    const isAncestor =
      branches.includes(branch) ||
      (branches.length > ANCESTORS_MAX && !continues(saved, branches.at(-1)))
    return isAncestor && successorOf(saved, before) === undefined
  })
}

/**
 * A primary that wins against a takeover stays on its branch, and would look like a node
 * that is still cut off. It therefore adds the standby's branch to its history, which later
 * snapshots repeat. `isUndisputed` says that no other node is still running such a branch.
 */
export function withLostBranches(
  volume: SavedVolume,
  earlier: readonly Snapshot[],
  { isUndisputed }: { readonly isUndisputed: boolean },
): SavedVolume {
  const { id, branches = [] } = volume
  const others = earlier.flatMap(({ volumes }) => volumes).filter((other) => other.id === id)
  const hasLost = (branch: string): boolean =>
    isUndisputed || others.some((other) => isSameBranch(other, volume) && continues(other, branch))
  const lost = others
    .filter((other) => continues(other, branches.at(-1)))
    .flatMap((other) => other.branches?.slice(-1) ?? [])
    .filter((branch) => !branches.includes(branch) && hasLost(branch))
  return { ...volume, branches: [...new Set([...lost, ...branches])] }
}

function isSameBranch(a: SavedVolume, b: SavedVolume): boolean {
  return a.id === b.id && a.branches?.at(-1) === b.branches?.at(-1)
}

/** Whether the volume's branch has been started from `branch`, directly or not. */
function continues({ branches = [] }: SavedVolume, branch: string | undefined): boolean {
  return branch !== undefined && branches.slice(0, -1).includes(branch)
}

/** Returns the last of the snapshots whose volume has branched off from that of `saved`. */
function successorOf(saved: SavedVolume, snapshots: readonly Snapshot[]): Snapshot | undefined {
  return snapshots.findLast(({ volumes }) => {
    return volumes.some((other) => {
      const hasLost = continues(saved, other.branches?.at(-1))
      return other.id === saved.id && continues(other, saved.branches?.at(-1)) && !hasLost
    })
  })
}

/** @throws INVALID_ARGUMENT if two nodes have backed up the volume side by side */
function assertOneBranch(snapshots: readonly Snapshot[], chosen: SnapshotJson): void {
  const saved = snapshots
    .find(({ id }) => id === chosen.ID)
    ?.volumes.find(({ name }) => name === chosen.Volume)
  const other = saved && successorOf(saved, snapshots)
  if (other === undefined) return
  const message =
    `volume ${chosen.Volume} was still backed up on ${chosen.Node} after it had failed over to ` +
    `${other.hostname}; choose a snapshot by its ID, such as ${other.id.slice(0, SHORT_ID_LENGTH)} ` +
    `from ${other.hostname} or ${shortId(chosen)} from ${chosen.Node}`
  throw invalidArgument(message)
}

export function snapshotRows(snapshots: readonly Snapshot[]): SnapshotJson[] {
  return snapshots.flatMap(({ id: ID, time: Time, site: Site, volumes, ...snapshot }) => {
    const owner = { Service: snapshot.service, Replica: snapshot.replica, Node: snapshot.hostname }
    const kept = snapshot.isKept === true && { Kept: true }
    return volumes.map(({ name, id, sizeBytes }) => {
      return { ID, Time, Volume: name, VolumeID: id, Size: sizeBytes, ...owner, Site, ...kept }
    })
  })
}

/** A kept volume is also found under its original name. */
export function isSnapshotOf({ Volume, Kept }: SnapshotJson, volume: string): boolean {
  return Volume === volume || (Kept === true && nameBeforeKept(Volume) === volume)
}

/**
 * Returns the rows that `reference` may choose from, which exclude the data of other sites.
 * @throws NOT_FOUND, INVALID_ARGUMENT if it refers only to such data
 */
function rowsOfSite(rows: SnapshotJson[], reference: string, site: string): SnapshotJson[] {
  // A snapshot from before the service had sites belongs to the site that has continued its volume.
  const lastSites = new Map(rows.map(({ VolumeID, Site }) => [VolumeID, Site]))
  const siteOfRow = (row: SnapshotJson): string => row.Site ?? lastSites.get(row.VolumeID) ?? site
  const own = rows.filter((row) => siteOfRow(row) === site)
  const isMeant = ({ ID }: SnapshotJson): boolean =>
    reference === 'latest' || (reference !== '' && ID.startsWith(reference))
  const foreign = own.some(isMeant) ? undefined : rows.findLast(isMeant)
  if (foreign === undefined) return own
  if (reference === 'latest') {
    const problem = `there is no snapshot of volume ${foreign.Volume} from site ${site}`
    throw new SwarmError('NOT_FOUND', `${problem}; to use another site's, add --from-site SITE`)
  }
  const other = siteOfRow(foreign)
  throw invalidArgument(
    `snapshot ${shortId(foreign)} has the data of site ${other}, and not of site ${site}; ` +
      `choose the node with --node, or confirm with --from-site ${shellWord(other)}`,
  )
}

function notFound(snapshots: readonly Snapshot[], volume: string, reference: string): SwarmError {
  const isLatest = reference === 'latest'
  const kept = snapshotRows(snapshots).findLast(({ Kept, Volume }) => Kept && Volume === volume)
  const problem = `there is no snapshot ${isLatest ? '' : `"${reference}" `}of ${subjectOf(volume)}`
  const message =
    isLatest && kept !== undefined
      ? `a kept volume is never "latest"; restore it with --snapshot ${shortId(kept)}`
      : `${problem}; list them with: skein volume snapshots`
  return new SwarmError('NOT_FOUND', message)
}

function subjectOf(volume: string): string {
  return volume === STATE_NAME ? "the swarm's state" : `volume ${volume}`
}

/** Resolves `latest` or a prefix of an ID, within `site`. @throws NOT_FOUND, INVALID_ARGUMENT */
export function chooseSnapshot(
  snapshots: readonly Snapshot[],
  volume: string,
  reference: string,
  site = '',
): { readonly Snapshot: SnapshotJson; readonly Warnings: string[] } {
  const subject = subjectOf(volume)
  const isLatest = reference === 'latest'
  const eligible = snapshots.filter(({ isKept }) => !isLatest || isKept !== true)
  const all = snapshotRows(eligible).filter((row) => isSnapshotOf(row, volume))
  const rows = site === '' ? all : rowsOfSite(all, reference, site)
  const matches = isLatest ? rows : rows.filter(({ ID }) => reference && ID.startsWith(reference))
  const chosen = matches.at(-1)
  if (chosen === undefined) throw notFound(snapshots, volume, reference)
  if (!isLatest) {
    if (matches.length === 1) return { Snapshot: chosen, Warnings: [] }
    throw invalidArgument(`several snapshots begin with "${reference}"`)
  }
  assertOneBranch(snapshots, chosen)
  // Replicas can have different volumes of the same name, and no clock says which one is meant.
  const others = rows.filter(({ VolumeID }) => VolumeID !== chosen.VolumeID)
  const sibling = others.findLast((row) => {
    return row.Service !== chosen.Service || row.Replica !== chosen.Replica
  })
  const isShared = (row: SnapshotJson): boolean =>
    rows.some((other) => other.VolumeID === chosen.VolumeID && ownerOf(other) === ownerOf(row))
  if (sibling !== undefined && !isShared(sibling)) {
    const choices = [sibling, chosen].map((row) => `${shortId(row)} for ${ownerOf(row)}`)
    const advice = `choose a snapshot by its ID, such as ${choices.join(' or ')}`
    throw invalidArgument(`several replicas have a ${subject}; ${advice}`)
  }
  const earlier = others.at(-1)
  if (earlier === undefined) return { Snapshot: chosen, Warnings: [] }
  const kind = volume === STATE_NAME ? 'another swarm' : 'an earlier volume of this name'
  const warning =
    `the repository also has snapshots of ${kind}; if you meant that one, ` +
    `its last snapshot is ${shortId(earlier)} (${sizeText(earlier.Size)})`
  return { Snapshot: chosen, Warnings: [warning] }
}

function ownerOf({ Service, Replica }: SnapshotJson): string {
  return `${Service}.${Replica}`
}

function shortId({ ID }: SnapshotJson): string {
  return ID.slice(0, SHORT_ID_LENGTH)
}
