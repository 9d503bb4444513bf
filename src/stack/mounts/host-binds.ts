/**
 * Ties services to the nodes that have their host paths. A writable path gets an anchor volume, so
 * that the rules for pinned and shared volumes apply to it.
 */
import { posix } from 'node:path'
import { nameList } from '../../base/wording.ts'
import { isSystemPath, HOST_PATH_LABEL, pathsOverlap } from '../../store/specs/compose-mounts.ts'
import { isApiSocket } from '../../store/specs/mount-options.ts'
import { MOVE_SETTING, dataPolicy } from '../../store/specs/data-policy.ts'
import { placeService, type HostBind, type NodePaths, type PathSurvey } from './host-placement.ts'
import type { Bind, StackDraft } from './stack-draft.ts'
import { STANDBY_LABEL } from '../../store/specs/standby.ts'

/** Compose files mount these out of habit, and Docker tolerates a host that lacks them. */
const OPTIONAL_PATH =
  /^\/(?:etc\/(?:localtime|timezone)|(?:var\/)?run\/(?:dbus|udev)|(?:usr\/)?lib\/modules)$/

/** A directory in memory, which has to be created again after each boot. */
const RUNTIME_DIRECTORY = /^\/(?:(?:var\/)?run|dev\/shm)\/[^./]+$/

export async function planHostBinds(
  draft: StackDraft,
  declared: readonly Bind[],
  survey: PathSurvey,
): Promise<void> {
  const binds = declared
    .map((bind) => ({ ...bind, path: posix.resolve('/', bind.mount.source ?? '') }))
    .filter(({ path }) => !isApiSocket(path))
  const byService = Map.groupBy(binds, ({ service }) => service)
  const answers = new Map<string, readonly NodePaths[]>()
  for (const [service, own] of byService) {
    const { constraints = [] } = draft.service(service).deploy?.placement ?? {}
    answers.set(
      service,
      await survey({ path: own.map(({ path }) => path), constraint: constraints }),
    )
  }
  const written = binds.filter(({ mount, path }) => !mount.read_only && !isSystemPath(path))
  for (const [service, own] of byService) {
    const nodes = answers.get(service) ?? []
    const [required, preferred]: [HostBind[], HostBind[]] = [[], []]
    for (const bind of own) {
      const anchors = anchorsOf(draft, bind, { written, answers })
      const creates = bind.mount.bind?.create_host_path
      if (anchors.size > 0) {
        const isNew = anchor(draft, bind, { anchors, nodes })
        if (creates === false) required.push(bind)
        else if (isNew && !draft.isEverywhere(service)) preferred.push(bind)
      } else if (creates !== true && !maybeMakeOptional(draft, bind, nodes)) required.push(bind)
    }
    placeService(draft, service, { required, preferred, nodes })
  }
}

/** Returns the writable paths that a mount overlaps, by the names of their anchors. */
function anchorsOf(
  draft: StackDraft,
  bind: HostBind,
  stack: {
    readonly written: readonly HostBind[]
    readonly answers: ReadonlyMap<string, readonly NodePaths[]>
  },
): Map<string, string> {
  const { written, answers } = stack
  const anchors = new Map<string, string>()
  if (isSystemPath(bind.path)) return anchors
  const nodeIds = ({ service }: Bind) => new Set(answers.get(service)?.map(({ id }) => id))
  const deployed = draft.deployed(bind.service)?.ContainerSpec.Mounts?.map(({ Source }) => Source)
  for (const [path, writers] of Map.groupBy(written, (other) => other.path)) {
    const isWriter = writers.includes(bind)
    if (!pathsOverlap(path, bind.path) || (!isWriter && !draft.hasOneTask(bind.service))) continue
    const shared = draft.objectName('anchor', `host ${path}`)
    const separate = draft.objectName('anchor', `host ${path} ${bind.service}`)
    // Services that are constrained to different nodes each mean the path on their own node.
    const isApart = writers.some((other) => {
      return other.service !== bind.service && nodeIds(other).isDisjointFrom(nodeIds(bind))
    })
    const kept = [shared, separate].find((name) => deployed?.includes(name))
    if (kept || isWriter || !isApart) anchors.set(kept ?? (isApart ? separate : shared), path)
  }
  return anchors
}

/** Adds the anchors to the service. Returns whether the path has yet to be given a node. */
function anchor(
  draft: StackDraft,
  bind: HostBind,
  { anchors, nodes }: { anchors: ReadonlyMap<string, string>; nodes: readonly NodePaths[] },
): boolean {
  const { service, path, mount } = bind
  const policy = dataPolicy({ Labels: draft.service(service).deploy?.labels })
  if (policy.waitsBecause === MOVE_SETTING) {
    const advice = `use a named volume, or remove the label ${MOVE_SETTING}`
    draft.refuse(bind, `${path} cannot move to another node; ${advice}`)
  }
  if (policy.hasStandby) {
    const advice = `use a named volume, or remove the label ${STANDBY_LABEL}`
    draft.refuse(bind, `${path} cannot be copied to a standby; ${advice}`)
  }
  draft.pin(service)
  for (const [source, anchored] of anchors) {
    if (draft.service(service).volumes?.some((other) => other.source === source)) continue
    const volume = { nocopy: true, labels: { [HOST_PATH_LABEL]: anchored } }
    draft.addVolume(source)
    draft.addMount(service, { type: 'volume', source, target: `/.skein/${source}`, volume })
  }
  const homes = [...anchors.keys()]
    .flatMap((name) => draft.locationsOf(name))
    .filter(({ Role }) => Role === 'live')
  const names = nameList([...new Set(homes.map(({ Node }) => Node))])
  const used = homes.filter(
    ({ Name, Presence }) => anchors.get(Name) === path && Presence === 'present',
  )
  const isLost = used.every(({ NodeID }) =>
    nodes.find(({ id }) => id === NodeID)?.missing?.includes(path),
  )
  if (used.length > 0 && isLost && mount.bind?.create_host_path !== true) {
    const advice = 'mount its disk, or create the directory there to start without its data'
    draft.refuse(bind, `${path} has disappeared from ${names}; ${advice}`)
  }
  const creation = 'A missing directory is created the first time only.'
  if (draft.isEverywhere(service)) draft.notices.add(`${path}: a path on each node. ${creation}`)
  else if (homes.length > 0)
    draft.notices.add(`${path}: a path on ${names}, where ${service} stays.`)
  else
    draft.notices.add(
      `${path}: a path on the node where ${service} starts and then stays. ${creation}`,
    )
  return homes.length === 0
}

/** Returns false if the service cannot start without the path. */
function maybeMakeOptional(
  draft: StackDraft,
  bind: HostBind,
  nodes: readonly NodePaths[],
): boolean {
  const { path, mount, service } = bind
  if (mount.bind?.create_host_path === false) return false
  if (OPTIONAL_PATH.test(path)) {
    const deployed = draft.deployed(service)?.ContainerSpec.Mounts
    const isMounted = deployed?.some(({ Source }) => Source === mount.source) === true
    const known = nodes.filter(({ missing }) => missing !== undefined || isMounted)
    if (known.length === 0 || !known.every(({ missing }) => missing?.includes(path))) return false
    draft.replace(bind)
    draft.notices.add(`${path}: not mounted in ${service}, because none of its nodes has it.`)
    return true
  }
  if (mount.read_only === true || !RUNTIME_DIRECTORY.test(path)) return false
  draft.replace(bind, { ...mount, bind: { ...mount.bind, create_host_path: true } })
  return true
}
