/**
 * Finds the services that would lose sight of existing data, and the commands that carry it over.
 * Unlike those in `data-conflicts.ts`, these changes may be intended. Only a new or changed mount
 * causes any requests, and a volume that already exists is taken to hold the intended data.
 */
import { posix } from 'node:path'
import type { ListedVolumeJson } from '../../api/volumes/location-json.ts'
import { at } from '../../base/assert.ts'
import { nameList } from '../../base/wording.ts'
import { ignoreStatus } from '../../client/connection-errors.ts'
import type { SwarmApi } from '../../client/swarm-api.ts'
import { pathBelow } from '../../store/specs/compose-mounts.ts'
import { STACK_LABEL, type ServiceSpec } from '../../store/specs/spec.ts'
import type { ServiceStep } from '../steps.ts'
import { dataMounts, mountOf, transferCommands } from './data-transfer.ts'
import type { DataMount, Location, Transfer } from './data-transfer.ts'
import { pathSurvey, type NodePaths } from './host-placement.ts'
import { fittedName } from '../../store/specs/object-names.ts'
import { isEmptyVolume } from './data-conflicts.ts'

interface Deployment {
  readonly stack: string
  readonly steps: readonly ServiceStep[]
  /** Whether the commands will be run after the deployment, instead of before it. */
  readonly proceeds: boolean
}

interface Facts extends Deployment {
  readonly volumes: readonly ListedVolumeJson[]
  readonly services: readonly ServiceSpec[]
  readonly nodes: readonly NodePaths[]
}

interface Finding {
  readonly text: string
  readonly copy?: Omit<Transfer, 'users'> | undefined
}

/** Returns warnings, which may have several lines. @throws ApiError */
export async function lostDataWarnings(api: SwarmApi, deployment: Deployment): Promise<string[]> {
  const { steps } = deployment
  const added = [...new Set(steps.flatMap(addedVolumes).map(({ source }) => source))]
  if (added.length === 0 && steps.flatMap(changedMounts).length === 0) return []
  const query = steps.flatMap(changedMounts).some(({ isFolder }) => isFolder) ? { size: '1' } : {}
  const [listing, services, nodes] = await Promise.all([
    api.client.request('GET /skein/volumes', { query }).catch(ignoreStatus(404)),
    api.services(),
    added.length === 0 ? [] : pathSurvey(api)({ path: [], constraint: [], volume: added }),
  ])
  if (listing === undefined) return []
  const volumes = listing.Volumes.filter(({ Presence }) => Presence !== 'missing')
  const facts = { ...deployment, volumes, nodes, services: services.map(({ Spec }) => Spec) }
  const findings = steps.flatMap((step) => {
    const changed = changedMounts(step)
    const empty = addedVolumes(step).filter(({ source, target }) => {
      return !exists(facts, source) && !changed.some((old) => old.target === target)
    })
    return [
      ...changed
        .filter((old) => !(old.isFolder && isEmptyVolume(listing, old)))
        .flatMap((old) => findChange(facts, step.spec, old) ?? []),
      ...empty.flatMap((mount) => findNamesake(facts, step, mount) ?? []),
    ]
  })
  // Services that share a volume need only one copy.
  const groups = Map.groupBy(findings, ({ text, copy }) => copy?.to.source ?? text)
  return [...groups.values()].map((group) => {
    const { copy } = at(group, 0)
    return [...group.map(({ text }) => text), ...(copy ? instructions(facts, copy) : [])].join('\n')
  })
}

function addedVolumes({ spec, current }: ServiceStep): DataMount[] {
  return dataMounts(spec).filter(({ type, source, isWritable }) => {
    return type === 'volume' && isWritable && !mountOf(current?.Spec, source)
  })
}

/** Returns the writable mounts that the service has now, but would no longer have. */
function changedMounts({ spec, current }: ServiceStep): DataMount[] {
  const next = dataMounts(spec)
  return dataMounts(current?.Spec).filter((old) => {
    const covering = next.filter(({ target }) => pathBelow(old.target, target) !== undefined)
    if (!old.isWritable || (old.isImplied && covering.length === 0)) return false
    return !covering.some(({ source, target, subpath }) => {
      const shown = posix.resolve('/', subpath, posix.relative(target, old.target))
      return source === old.source && shown === posix.resolve('/', old.subpath)
    })
  })
}

function exists({ volumes }: Facts, name: string): boolean {
  return volumes.some(({ Name }) => Name === name)
}

/** Leaves out copies, and data that a service has left behind. */
function originals({ volumes }: Facts): ListedVolumeJson[] {
  return volumes.filter(({ Role }) => Role === 'live' || Role === 'standalone')
}

function nodesWith(facts: Facts, name: string): string[] {
  return originals(facts).flatMap(({ Name, Node }) => (Name === name ? Node : []))
}

function locationText({ type, source }: Location): string {
  return type === 'volume' ? `volume ${source}` : source
}

function findChange(facts: Facts, spec: ServiceSpec, from: DataMount): Finding | undefined {
  if (from.type === 'volume' && !exists(facts, from.source)) return undefined
  const to = dataMounts(spec).find(({ target }) => target === from.target)
  const data = `the data at ${from.target}, which is in ${locationText(from)}`
  const loss = `${spec.Name} would no longer see ${data}`
  if (mountOf(spec, from.source))
    return { text: `${loss}, because that is now mounted differently.` }
  if (to === undefined) {
    const isHandedOver = facts.steps.some((step) => mountOf(step.spec, from.source))
    return isHandedOver ? undefined : { text: `${loss}. To keep using it, restore the mount.` }
  }
  if (to.type === 'volume' && exists(facts, to.source)) return undefined
  return {
    text: `${loss}, because ${locationText(to)} takes its place.`,
    copy:
      from.isWhole && to.isWhole ? { from, to, nodes: nodesWith(facts, from.source) } : undefined,
  }
}

function findNamesake(facts: Facts, step: ServiceStep, to: DataMount): Finding | undefined {
  const empty = `${step.spec.Name} would start with a new ${locationText(to)}, but`
  const inDocker = facts.nodes.flatMap(({ hostname, dockerVolumes = [] }) =>
    dockerVolumes.filter(({ Name }) => Name === to.source).map(({ Path }) => ({ hostname, Path })),
  )
  if (inDocker[0] !== undefined) {
    const nodes = inDocker.map(({ hostname }) => hostname)
    const from = { type: 'bind', source: inDocker[0].Path }
    const stop = `docker ps -q --filter volume=${to.source} | xargs -r docker stop`
    const text = `${empty} Docker on ${nameList(nodes)} has data in a volume of that name.`
    return { text, copy: { from, to, nodes, stop } }
  }
  const namesakes = originals(facts).filter((volume) => isPredecessor(facts, step, to, volume))
  const [source, ...others] = new Set(namesakes.map(({ Name }) => Name))
  if (source === undefined) return undefined
  const nodes = nodesWith(facts, source)
  const namesake = `volume ${source} on ${nameList(nodes)}`
  const more = others.length === 0 ? '' : ` So may ${nameList(others)}.`
  const cause = `may hold its data under an earlier stack name.${more}`
  return {
    text: `${empty} ${namesake} ${cause} If this is a separate project, ignore this warning.`,
    copy: { from: { type: 'volume', source }, to, nodes },
  }
}

/**
 * Whether a volume has the same name in another stack. Many stacks have a volume called `data`, so
 * one that is in use counts only if a service of the same name mounts it at the same path.
 */
function isPredecessor(
  { stack, services }: Facts,
  step: ServiceStep,
  mount: DataMount,
  { Name: name, Labels: labels }: ListedVolumeJson,
): boolean {
  // The hash in the name of a data folder's volume depends on the stack's name.
  const [own = '', other = ''] = [mount.source, name].map((text) =>
    text.replace(/-[\da-f]{8}$/, ''),
  )
  const suffix = own.slice(stack.length)
  if (!own.startsWith(`${stack}_`) || !other.endsWith(suffix)) return false
  const earlier = other.slice(0, -suffix.length)
  // A volume that a restore has created has no labels.
  if (earlier === stack || (labels[STACK_LABEL] ?? earlier) !== earlier) return false
  const members = services.filter(({ Labels }) => Labels?.[STACK_LABEL] === earlier)
  if (members.length === 0) return !services.some((spec) => mountOf(spec, name))
  const namesake = fittedName('services', `${earlier}_${step.name}`)
  return dataMounts(members.find(({ Name }) => Name === namesake)).some(
    ({ source, target }) => source === name && target === mount.target,
  )
}

function instructions(
  { steps, services, proceeds }: Facts,
  copy: Omit<Transfer, 'users'>,
): string[] {
  const { from, to } = copy
  const own = steps.flatMap(({ spec: next, current }) => {
    const keepsScale = next.Mode?.Replicated?.Replicas === undefined
    const Mode = (keepsScale ? current?.Spec.Mode : undefined) ?? next.Mode ?? {}
    const spec = proceeds ? { ...next, Mode } : current?.Spec
    return spec && (mountOf(spec, from.source) ?? mountOf(next, to.source)) ? { spec, next } : []
  })
  // Another stack may mean the same path on another node.
  const others = (from.type === 'volume' ? services : [])
    .filter(
      (spec) => mountOf(spec, from.source) && !steps.some((step) => step.spec.Name === spec.Name),
    )
    .map((spec) => ({ spec }))
  const cost = proceeds ? ', in place of anything that is written from now on' : ''
  return [
    `To carry the data over${cost}, run these commands and deploy again:`,
    ...transferCommands({ ...copy, users: [...own, ...others] }),
  ]
}
