/**
 * Keeps the services that Compose's single host ties together on one node. Each tie gives its
 * services an anchor volume, so that the rules for shared volumes apply to them
 * (docs/internals/volumes.md#bind-mounts).
 */
import { nameList } from '../../base/wording.ts'
import { SINGLE_NODE_KEY, wantsSingleNode } from '../../compose/dialect/single-host.ts'
import { HOST_PATH_LABEL } from '../../store/specs/compose-mounts.ts'
import { FIRST_NODE_LABEL, firstNodeOf, groupAnchorsOf } from '../../store/specs/single-host.ts'
import type { MountSpec } from '../../store/specs/spec.ts'
import type { StackDraft } from '../mounts/stack-draft.ts'
import { dataVolumesOf } from './eligibility.ts'
import { anchorsOf, type Tie } from './ties.ts'

/** An anchor is never mounted. No service has this path, so it protects no directory either. */
const ANCHORED_PATH = '/.skein/group'

const REQUEST = `"${SINGLE_NODE_KEY}: true"`
const HOW_TO_ASK = `To restart them on one node, add ${REQUEST} at the top of the file`

interface NodeState {
  readonly id: string
  readonly name: string
  readonly isUsable: boolean
}

export interface NodeFacts {
  readonly nodes: readonly NodeState[]
  /** Returns the nodes of the tasks that a service of any stack should be running. */
  nodesOf(serviceId: string): string[]
  /** Returns the usable nodes with the devices and paths of these services, least busy first. */
  suitableNodes(services: readonly string[]): Promise<string[]>
}

/** Ties that have members in common. */
interface Group {
  readonly ties: readonly Tie[]
  readonly members: readonly string[]
}

export class Grouping {
  readonly #draft: StackDraft
  readonly #facts: NodeFacts

  constructor(draft: StackDraft, facts: NodeFacts) {
    this.#draft = draft
    this.#facts = facts
  }

  async apply(ties: readonly Tie[]): Promise<void> {
    const { allowed = [], unasked = [] } = Object.groupBy(ties, (tie) =>
      this.#isAllowed(tie) ? 'allowed' : 'unasked',
    )
    for (const group of connect(unasked)) this.#offer(group)
    for (const group of connect(allowed)) await this.#place(group)
  }

  /** An anchor restarts a service and may move it, so a deployed project has to ask for one. */
  #isAllowed({ members, isRequired }: Tie): boolean {
    const deployed = members.flatMap((key) => this.#draft.deployedService(key) ?? [])
    if (isRequired || wantsSingleNode(this.#draft.loaded.stack)) return true
    return deployed.length === 0 || deployed.some((service) => anchorsOf(service).length > 0)
  }

  #offer(group: Group): void {
    const names = namesOf(group)
    if (this.#facts.nodes.length === 1 || names.length === 1) return
    const nodeIds = new Set([...this.#nodesOf(group.members), ...this.#nodesNear(group)])
    const state = nodeIds.size > 1 ? `run on ${this.#names([...nodeIds])}` : 'may be separated'
    this.#draft.notices.add(
      `Warning: ${nameList(names)} ${state}, but ${causeOf(group)}. ${HOW_TO_ASK}.`,
    )
  }

  async #place(group: Group): Promise<void> {
    const { ties, members } = group
    const newcomers = members.filter((key) =>
      ties.some((tie) => tie.members.includes(key) && !this.#deployedAnchor(key, tie)),
    )
    const home = ties.flatMap((tie) => this.#homeOf(tie) ?? [])
    const data = newcomers
      .flatMap((key) => dataVolumesOf(this.#draft, key))
      .flatMap((name) => this.#nodeWith(name, 'live') ?? this.#nodeWith(name, 'standalone') ?? [])
    const [held, running] = [[...home, ...data], this.#nodesOf(newcomers)]
    const canGather = newcomers.length === 0 || this.#canGather(group, { held, running })
    const [nearest] = [...held, ...running, ...this.#nodesNear(group)]
    const nodeId = nearest ?? (await this.#firstNode(group))
    for (const tie of ties) {
      for (const key of tie.members.filter((each) => canGather || this.#deployedAnchor(each, tie)))
        this.#anchor(key, tie, this.#homeOf(tie) === undefined ? nodeId : undefined)
    }
    if (canGather) this.#announce(group, nodeId)
  }

  /** An anchor on a node that is unusable counts only while a service waits for that node. */
  #homeOf(tie: Tie): string | undefined {
    const { anchor, members, outsiders = [] } = tie
    const nodeId = this.#nodeWith(anchor, 'live')
    const isUsed =
      members.some((key) => this.#deployedAnchor(key, tie)) ||
      outsiders.some((service) => anchorsOf(service).includes(anchor))
    const isUsable = this.#facts.nodes.find(({ id }) => id === nodeId)?.isUsable === true
    return isUsed || isUsable ? nodeId : undefined
  }

  /** Leaves the choice to the scheduler if any node will do, and one anchor joins all members. */
  async #firstNode({ ties, members }: Group): Promise<string | undefined> {
    const suitable = await this.#facts.suitableNodes(members)
    const isJoined = ties.some((tie) => tie.members.length === members.length)
    const isFree = this.#facts.nodes.every(({ id, isUsable }) => !isUsable || suitable.includes(id))
    return isJoined && isFree ? undefined : suitable[0]
  }

  /** Data is never left behind, and a task changes its node only on request. */
  #canGather(group: Group, nodeIds: Record<'held' | 'running', readonly string[]>): boolean {
    const [draft, { held, running }] = [this.#draft, nodeIds]
    const hasSplitData = new Set(held).size > 1
    const wouldMove = new Set([...held, ...running]).size > 1
    if (!hasSplitData && (!wouldMove || wantsSingleNode(draft.loaded.stack))) return true
    const obstacle = hasSplitData
      ? `volumes tie them to ${this.#names(held)}. Move those to one node first: deploy once ` +
        'with a constraint for that node and the label skein.volumes=move'
      : `they run on ${this.#names([...held, ...running])}. ${HOW_TO_ASK}`
    const subject = `${nameList(namesOf(group))} belong on one node`
    const message = `${subject}, because ${causeOf(group)}, but ${obstacle}`
    const required = group.ties.find(({ isRequired }) => isRequired)
    if (required === undefined) draft.notices.add(`Warning: ${message}.`)
    else draft.refuseAt(['services', required.members.at(-1) ?? ''], message)
    return false
  }

  #announce(group: Group, nodeId: string | undefined): void {
    const [{ notices }, cause] = [this.#draft, causeOf(group)]
    const outsiders = group.ties.flatMap(({ outsiders: services = [], anchor }) =>
      services.map((each) => ({ name: each.Spec.Name, isTied: anchorsOf(each).includes(anchor) })),
    )
    const others = (isTied: boolean): string[] => [
      ...new Set(outsiders.flatMap((each) => (each.isTied === isTied ? each.name : []))),
    ]
    const [names, loose] = [[...group.members, ...others(true)], others(false)]
    const place = nodeId === undefined ? 'one node' : `node ${this.#names([nodeId])}`
    if (names.length > 1)
      notices.add(`${nameList(names)} stay together on ${place}, because ${cause}.`)
    if (loose.length === 0 || this.#facts.nodes.length === 1) return
    notices.add(
      `Warning: ${nameList(loose)} may run apart from ${nameList(group.members)}, but ${cause}. ` +
        `To prevent that, deploy that project with ${REQUEST}.`,
    )
  }

  /** A deployed anchor stays as it is, unless it waits for a first node that is unusable. */
  #anchor(key: string, tie: Tie, chosenId: string | undefined): void {
    const [draft, { anchor: source }] = [this.#draft, tie]
    if (draft.service(key).volumes?.some((mount) => mount.source === source)) return
    const deployed = this.#deployedAnchor(key, tie)
    const keptId = deployed && firstNodeOf(deployed)
    const isStuck =
      draft.locationsOf(source).length === 0 &&
      this.#facts.nodes.some(({ id, isUsable }) => id === keptId && !isUsable)
    const nodeId = deployed === undefined || isStuck ? chosenId : keptId
    const labels = {
      [HOST_PATH_LABEL]: ANCHORED_PATH,
      ...(nodeId && { [FIRST_NODE_LABEL]: nodeId }),
    }
    const mount = { type: 'volume', source, target: `/.skein/${source}`, read_only: true } as const
    draft.addVolume(source)
    draft.addMount(key, { ...mount, volume: { nocopy: true, labels } })
  }

  #deployedAnchor(key: string, { anchor }: Tie): MountSpec | undefined {
    const template = this.#draft.deployed(key)
    return template && groupAnchorsOf(template).find(({ Source }) => Source === anchor)
  }

  /** Returns undefined unless exactly one node has the volume in that role. */
  #nodeWith(volume: string, role: 'live' | 'standalone'): string | undefined {
    const found = this.#draft
      .locationsOf(volume)
      .filter(({ Role, NodeState }) => Role === role && NodeState !== 'removed')
    return found.length === 1 ? found[0]?.NodeID : undefined
  }

  #nodesOf(keys: readonly string[]): string[] {
    const services = keys.flatMap((key) => this.#draft.deployedService(key) ?? [])
    return services.flatMap(({ ID }) => this.#facts.nodesOf(ID))
  }

  #nodesNear({ ties }: Group): string[] {
    return ties.flatMap((tie) => tie.outsiders ?? []).flatMap(({ ID }) => this.#facts.nodesOf(ID))
  }

  #names(nodeIds: readonly string[]): string {
    const { nodes } = this.#facts
    return nameList(nodes.flatMap(({ id, name }) => (nodeIds.includes(id) ? name : [])).toSorted())
  }
}

function namesOf({ ties, members }: Group): string[] {
  const outsiders = ties.flatMap((tie) => tie.outsiders ?? [])
  return [...new Set([...members, ...outsiders.map(({ Spec }) => Spec.Name)])]
}

/** One cause is enough if it covers the whole group. */
function causeOf({ ties, members }: Group): string {
  const whole = ties.find((tie) => tie.members.length === members.length)
  return whole?.cause ?? nameList([...new Set(ties.map(({ cause }) => cause))])
}

function connect(ties: readonly Tie[]): Group[] {
  let groups: Group[] = []
  for (const tie of ties) {
    const joined = groups.filter(({ members }) => members.some((key) => tie.members.includes(key)))
    const own = [...joined.flatMap((group) => group.ties), tie]
    const members = [...new Set(own.flatMap((each) => each.members))]
    groups = [...groups.filter((group) => !joined.includes(group)), { ties: own, members }]
  }
  return groups
}
