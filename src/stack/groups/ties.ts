/** Finds the services of a Compose project that work only on one machine. This module is pure. */
import type { NetworkJson } from '../../api/networks/network-json.ts'
import type { ServiceJson } from '../../api/services/service-json.ts'
import { ownValue } from '../../base/reserved-key.ts'
import { nameList } from '../../base/wording.ts'
import { OTHER_CONTAINER, SINGLE_NODE_KEY } from '../../compose/dialect/single-host.ts'
import { wantsSingleNode } from '../../compose/dialect/single-host.ts'
import type { Network, Service, Stack } from '../../compose/schema.ts'
import { isApiSocket } from '../../store/specs/mount-options.ts'
import { ADDRESS_OPTIONS, GROUP_PREFIX, attachmentsOf } from '../../store/specs/single-host.ts'
import { groupAnchorsOf } from '../../store/specs/single-host.ts'
import type { StackDraft } from '../mounts/stack-draft.ts'

/** A reason for services to run on one node. */
export interface Tie {
  /** The volume that they all get. Projects that find the same name share their node. */
  readonly anchor: string
  readonly members: readonly string[]
  /** Completes "because …". */
  readonly cause: string
  /** Whether the services cannot work at all if they are apart. */
  readonly isRequired: boolean
  /** The members that the others have to be with. By default, any will do. */
  readonly centres?: readonly string[]
  /** The services of other stacks that belong to it. */
  readonly outsiders?: readonly ServiceJson[]
}

export interface Surroundings {
  readonly name: string
  /** The stack before its bind mounts were replaced. */
  readonly written: Stack
  /** The existing networks that the project declares as external, by their keys. */
  readonly networks: ReadonlyMap<string, NetworkJson>
  /** The services of other stacks. */
  readonly others: readonly ServiceJson[]
}

/** Whether the project can have ties. Only then is the swarm asked for its surroundings. */
export function mayHaveTies(stack: Stack): boolean {
  return (
    wantsSingleNode(stack) ||
    Object.values(stack.networks).some(mayTie) ||
    Object.values(stack.services).some((each) => mountsSocket(each) || networkModeOf(each).kind)
  )
}

function mayTie({ external, driver = 'overlay', name = '' }: Network): boolean {
  return external === true ? !['host', 'none'].includes(name) : driver !== 'overlay'
}

export function findTies(draft: StackDraft, around: Surroundings): Tie[] {
  const { stack } = draft.loaded
  const all = Object.keys(stack.services)
  const watchers = all.filter((key) => mountsSocket(draft.service(key)))
  const project = { anchor: anchorName('project', around.name), members: all }
  const ties = [
    ...Object.keys(stack.networks).flatMap((key) => networkTies(draft, key, around, watchers)),
    ...all.flatMap((key) => ownerTie(draft, key, around.others) ?? []),
  ]
  if (wantsSingleNode(stack))
    return [{ ...project, cause: `the file sets ${SINGLE_NODE_KEY}`, isRequired: true }, ...ties]
  if (watchers.length === 0) return ties
  const cause = `the Docker socket of ${nameList(watchers)} lists only one node's containers`
  return [{ ...project, cause, isRequired: false, centres: watchers }, ...ties]
}

function networkTies(
  draft: StackDraft,
  key: string,
  around: Surroundings,
  watchers: readonly string[],
): Tie | Tie[] {
  const { services, networks } = draft.loaded.stack
  const members = Object.keys(services).filter((each) => isOn(draft.service(each), key))
  const fixed = members.filter((each) => fixedAddressesOf(draft.service(each), key).length > 0)
  const existing = around.networks.get(key)
  const { driver, name } = existing
    ? { driver: existing.Driver, name: existing.Name }
    : { name: `${around.name}_${key}`, ...networks[key] }
  const predicate = fixed.length === 1 ? 'has a fixed address' : 'have fixed addresses'
  const cause = `${nameList(fixed)} ${predicate}`
  // On the host's own network, an anchor only makes the next task wait until the address is free.
  if (driver === 'macvlan' || driver === 'ipvlan') {
    return fixed.map((service) => {
      const anchor = anchorName('service', draft.fullName(service))
      return { anchor, members: [service], cause, isRequired: true }
    })
  }
  const tie = { anchor: anchorName('network', name), members, cause, isRequired: fixed.length > 0 }
  if (existing !== undefined) return externalTie(tie, existing, around.others, watchers) ?? []
  return fixed.length === 0 ? [] : { ...tie, centres: fixed }
}

function externalTie(
  base: Tie,
  { Id: id, Name: name, Driver: driver }: NetworkJson,
  others: readonly ServiceJson[],
  watchers: readonly string[],
): Tie | undefined {
  const outsiders = others.filter(({ Spec }) =>
    attachmentsOf(Spec).some(({ Target }) => id.startsWith(Target) || Target === name),
  )
  if (driver === 'bridge')
    return { ...base, outsiders, cause: `the network ${name} is a bridge, which ends at its node` }
  // A proxy also watches the other projects on its network.
  const cause = `a service on the network ${name} watches the Docker socket of its node`
  if (outsiders.some((other) => anchorsOf(other).includes(base.anchor)))
    return { ...base, outsiders, cause }
  const centres = base.members.filter((member) => watchers.includes(member))
  return centres.length === 0 ? undefined : { ...base, outsiders, cause, centres }
}

function ownerTie(draft: StackDraft, key: string, others: readonly ServiceJson[]): Tie | undefined {
  const { kind, target } = networkModeOf(draft.service(key))
  const cause = `${key} uses the network stack of ${target}`
  if (kind === 'service') {
    const anchor = anchorName('service', draft.fullName(target))
    return { anchor, members: [target, key], cause, isRequired: true, centres: [target] }
  }
  const owner = kind === undefined ? undefined : findContainer(others, target)
  if (owner === undefined) return undefined
  const [anchor = anchorName('service', owner.Spec.Name)] = anchorsOf(owner)
  return { anchor, members: [key], cause, isRequired: true, outsiders: [owner] }
}

/** Finds a service by its name, its `container_name`, or the name that Compose would choose. */
export function findContainer(
  services: readonly ServiceJson[],
  name: string,
): ServiceJson | undefined {
  const named = services.filter(({ Spec: spec }) => {
    const aliases = attachmentsOf(spec).flatMap(({ Aliases = [] }) => Aliases)
    return [spec.Name, `${spec.Name.replace('_', '-')}-1`, ...aliases].includes(name)
  })
  return named.length === 1 ? named[0] : undefined
}

export function networkModeOf(service: Service): { kind: string | undefined; target: string } {
  const [, kind, target = ''] = OTHER_CONTAINER.exec(String(service.network_mode)) ?? []
  return { kind, target }
}

export function fixedAddressesOf({ networks = {} }: Service, key: string): string[] {
  const options = ownValue(networks, key)?.driver_opts ?? {}
  return Object.values(ADDRESS_OPTIONS).flatMap((option) => options[option] ?? [])
}

export function anchorsOf({ Spec }: ServiceJson): string[] {
  return groupAnchorsOf(Spec.TaskTemplate).flatMap(({ Source }) => Source ?? [])
}

function anchorName(kind: 'project' | 'network' | 'service', name: string): string {
  return `${GROUP_PREFIX}${kind}_${name.replaceAll(/[^\w.-]/g, '-')}`
}

function isOn({ networks = {} }: Service, key: string): boolean {
  return Object.hasOwn(networks, key)
}

function mountsSocket({ volumes = [] }: Service): boolean {
  return volumes.some(({ type, source = '' }) => type === 'bind' && isApiSocket(source))
}
