/** Decides which services of a project may be kept on one node. This module is pure. */
import { nameList } from '../../base/wording.ts'
import type { Stack } from '../../compose/schema.ts'
import { isGroupAnchor } from '../../store/specs/single-host.ts'
import { wantsStandby } from '../../store/specs/standby.ts'
import type { StackDraft } from '../mounts/stack-draft.ts'
import type { Tie } from './ties.ts'

const ONE_NODE = /^\s*node\.(?:id|hostname)\s*==/

/**
 * Leaves out the members that are placed by other rules, with a warning. `written` is the stack
 * before its host paths have added constraints. Returns undefined if the rest need no group.
 */
export function withEligibleMembers(draft: StackDraft, written: Stack, tie: Tie): Tie | undefined {
  const { members: all, centres = all, cause, outsiders = [] } = tie
  const obstacles = new Map(all.map((key) => [key, obstacleOf(draft, written, key)]))
  const members = all.filter((key) => obstacles.get(key) === undefined)
  const isPossible = centres.some((key) => members.includes(key))
  const apart = isPossible ? all.filter((key) => !members.includes(key)) : centres
  if (apart.length > 0 && all.length + outsiders.length > 1 && !areOnNamedNode(written, all)) {
    const names = apart.map((key) => `${key} (${obstacles.get(key)})`)
    draft.notices.add(
      `Warning: ${nameList(names, 5)} may run apart from the other services, but ${cause}. ` +
        'If they need each other, give them all a constraint for the same node.',
    )
  }
  return isPossible ? { ...tie, members } : undefined
}

/** Includes the volumes that only the image declares, which the daemon has added. */
export function dataVolumesOf(draft: StackDraft, key: string): string[] {
  const deployed = draft.deployed(key)?.ContainerSpec.Mounts ?? []
  const added = deployed.flatMap(({ Type, Source }) => (Type === 'volume' && Source) || [])
  return [...draft.volumeNames(key), ...added].filter((name) => !isGroupAnchor(name))
}

function obstacleOf(draft: StackDraft, written: Stack, key: string): string | undefined {
  const names = dataVolumesOf(draft, key)
  const partner = Object.keys(written.services).find((other) => {
    const isPlaced = draft.hasOneTask(other) && ownObstacle(draft, written, other) !== undefined
    return isPlaced && dataVolumesOf(draft, other).some((name) => names.includes(name))
  })
  return ownObstacle(draft, written, key) ?? (partner && `shares a volume with ${partner}`)
}

function ownObstacle(draft: StackDraft, written: Stack, key: string): string | undefined {
  const { placement: { constraints = [], preferences = [] } = {}, labels } =
    written.services[key]?.deploy ?? {}
  if (draft.isEverywhere(key)) return draft.isGlobal(key) ? 'global' : 'at each site'
  if (!draft.hasOneTask(key)) return 'several replicas'
  if (constraints.length + preferences.length > 0) return 'its own placement'
  const hasStandby = wantsStandby({ ...draft.deployedService(key)?.Spec.Labels, ...labels })
  return hasStandby ? 'a standby' : undefined
}

function areOnNamedNode({ services }: Stack, keys: readonly string[]): boolean {
  const [first = [], ...rest] = keys.map(
    (key) => services[key]?.deploy?.placement?.constraints ?? [],
  )
  return first.some((text) => ONE_NODE.test(text) && rest.every((own) => own.includes(text)))
}
