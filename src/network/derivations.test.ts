/**
 * What is derived by difference is what the whole store says, whatever happens, also during the
 * derivation's own pauses; and of what is gone nothing is kept.
 */
import { deepEqual, equal } from 'node:assert/strict'
import test from 'ava'
import * as fc from 'fast-check'
import { Names } from './dns/names.ts'
import { WantedPlacements } from './ipvs/desired-placements.ts'
import { DesiredFrontends } from './nftables/desired-frontends.ts'
import { PlaneDerivation } from './plane/plane-derivation.ts'
import { elementText } from './nft/set-element.ts'
import {
  encryptedElements,
  memberElements,
  reachKey,
  touchedElements,
} from './plane/plane-elements.ts'
import { buildDesiredPlane } from './plane/desired-plane.ts'
import type { DesiredPlane } from './plane/desired-plane.ts'
import type { ServerChange, VirtualServer } from './ports.ts'
import { takeOver } from './servers/server-change.ts'
import { ServerDerivation } from './servers/server-derivation.ts'
import { ALIASES, ChangingWorld, HERE, NETWORKS, SERVICES } from './testing/changing-world.ts'
import { anyMoment } from './testing/changing-world.ts'
import type { Moment } from './testing/changing-world.ts'
import { TimeSlices } from './time-slices.ts'
import { wantedServers } from './servers/desired-servers.ts'
import type { LinkState } from './servers/desired-servers.ts'

const OPTIONS = {
  nodeId: HERE,
  listenAddress: '0.0.0.0',
  hasIpv6: true,
  hasVirtualAddresses: true,
  routed: true,
}

/** Never pauses. */
const NO_PAUSES = new TimeSlices({ monotonicMs: () => 0 })

/** Something that follows a world. */
interface Derivation {
  /** Brings it up to date. */
  refresh(): Promise<void>
  /** Compares it with what a fresh one says. */
  compare(): Promise<void>
  /** How many entries it keeps. */
  size(): number
}

/** Pauses in which something happens. */
class Pauses {
  readonly #world: ChangingWorld
  /** After each step; undefined: it has no pause. */
  #moments: readonly (Moment | undefined)[] = []

  constructor(world: ChangingWorld) {
    this.#world = world
  }

  plan(moments: readonly (Moment | undefined)[]): void {
    this.#moments = moments
  }

  maybeYield(): Promise<void> | undefined {
    const [moment, ...later] = this.#moments
    this.#moments = later
    return moment && Promise.resolve().then(() => this.#world.happen(moment))
  }
}

const anyHistory = fc.array(
  fc.record({
    before: fc.array(anyMoment, { maxLength: 4 }),
    during: fc.array(fc.option(anyMoment, { nil: undefined }), { maxLength: 8 }),
  }),
  { maxLength: 8 },
)

/** Whether what `follow` makes is right after any history; fast-check prints the seed of another. */
async function follows(
  follow: (world: ChangingWorld, slices: Pauses) => Derivation,
): Promise<void> {
  const property = fc.asyncProperty(anyHistory, async (history) => {
    const world = new ChangingWorld()
    const pauses = new Pauses(world)
    const derivation = follow(world, pauses)
    for (const { before, during } of history) {
      for (const moment of before) world.happen(moment)
      pauses.plan(during)
      await derivation.refresh()
      await derivation.compare()
    }
    pauses.plan([])
    world.end()
    await derivation.refresh()
    equal(derivation.size(), 0, 'entries kept of what is gone')
  })
  await fc.assert(property, { numRuns: 400 })
}

/** Virtual servers, and what both kinds of kernels are to have of them. */
class Balanced {
  readonly #servers = new Map<string, VirtualServer>()
  readonly #frontends = new DesiredFrontends(NO_PAUSES, { hasSctp: () => true })
  readonly #placements = new WantedPlacements(NO_PAUSES)

  async change(change: ServerChange): Promise<void> {
    takeOver(this.#servers, change)
    await this.#frontends.change(change)
    await this.#placements.change(change)
  }

  state(): unknown {
    const [frontends, placements] = [this.#frontends, this.#placements]
    return {
      servers: this.#servers,
      frontends: [frontends.placements, frontends.ipv6, new Set(frontends.faults())],
      services: new Map([...placements.texts()].map((text) => [text, placements.service(text)])),
      marks: new Map([...placements.marks()].map((mark) => [mark, placements.owner(mark)?.marks])),
      faults: new Set(placements.faults()),
    }
  }
}

test('virtual servers, whatever happens while they are derived', async (t) => {
  await follows((world, slices) => {
    const { store } = world
    const linkTo = (id: string): LinkState => world.linkTo(id)
    const sources = { store, slices, linkTo, ownTasks: () => world.own }
    const derivation = new ServerDerivation(sources, OPTIONS)
    world.follow(derivation)
    const balanced = new Balanced()
    return {
      refresh: async () => {
        while (world.takeNews()) await balanced.change(await derivation.refresh())
      },
      compare: async () => {
        const fresh = new Balanced()
        const set = wantedServers({ ...OPTIONS, store, linkTo, own: world.own }, OPTIONS)
        await fresh.change({ set, removed: [] })
        deepEqual(balanced.state(), fresh.state())
      },
      size: () => derivation.size,
    }
  })
  t.pass()
})

/** The plane with members as sets. */
function plain(wanted: DesiredPlane | undefined): unknown {
  const networks = wanted?.networks.map((one) => ({ ...one, members: new Set(one.members) }))
  return { ...wanted, networks, encrypted: new Set(wanted?.encrypted) }
}

/** Elements of the large sets as a table has them that is told what was touched, while that suffices. */
class MemberTable {
  texts = new Set<string>()
  #reach: string | undefined

  apply(wanted: DesiredPlane, touched: ReadonlyMap<string, ReadonlySet<string>>): void {
    const reach = reachKey(wanted, 'ipv4')
    if (reach !== this.#reach) this.texts = memberTexts(wanted)
    this.#reach = reach
    for (const { set, element, isDesired } of touchedElements(wanted, 'ipv4', touched)) {
      const text = `${set} ${elementText(element)}`
      if (isDesired) this.texts.add(text)
      else this.texts.delete(text)
    }
  }
}

function memberTexts(wanted: DesiredPlane): Set<string> {
  const members = [...memberElements(wanted, 'ipv4')].map(elementText)
  const encrypted = [...encryptedElements(wanted, 'ipv4')].map(elementText)
  return new Set([
    ...members.map((text) => `members ${text}`),
    ...encrypted.map((text) => `encrypted ${text}`),
  ])
}

test('the plane, whatever happens while it is derived', async (t) => {
  await follows((world, slices) => {
    const { store } = world
    const relayTo = (id: string): string | undefined => world.relayTo(id)
    const sources = { store, nodeId: HERE, relayTo }
    const derivation = new PlaneDerivation({ ...sources, slices, ownTasks: () => world.own })
    world.follow({
      noteCommit: (commit) => derivation.noteCommit(commit),
      noteOwnTasks: () => derivation.noteOwnTasks(),
      noteLinks: () => derivation.noteLinks(),
    })
    const table = new MemberTable()
    let wanted: DesiredPlane | undefined
    return {
      refresh: async () => {
        while (world.takeNews()) {
          const derived = await derivation.derive()
          wanted = derived?.desired
          if (derived !== undefined) table.apply(derived.desired, derived.touched)
        }
      },
      compare: async () => {
        const expected = buildDesiredPlane({ ...sources, own: world.own })
        deepEqual(plain(wanted), plain(expected))
        if (expected !== undefined) deepEqual(table.texts, memberTexts(expected))
        return Promise.resolve()
      },
      size: () => derivation.size,
    }
  })
  t.pass()
})

/** All that can be asked, and what is answered. */
function answersOf(names: Names, { store }: ChangingWorld): unknown {
  const tasks = store.list('tasks')
  const services = store
    .list('services')
    .flatMap(({ endpoint }) => endpoint?.virtualAddresses ?? [])
  const addresses = [...tasks, ...services].map(({ address = '' }) => address)
  const words = [
    ...[...SERVICES, ...ALIASES].flatMap((name) => [name, `tasks.${name}`]),
    ...tasks.flatMap(({ id, slot, serviceName }) => [id, `${serviceName}.${slot}.${id}`]),
  ]
  const asked = [...words, ...words.flatMap((word) => NETWORKS.map((id) => `${word}.${id}`))]
  const callers = [NETWORKS, ...NETWORKS.map((id) => [id])].map((networkIds) => {
    return { taskId: '', networkIds, outside: true }
  })
  return [
    addresses.map((address) => names.callerAt(address)),
    callers.map((caller) => [
      asked.map((word) => names.lookup(caller, word)),
      addresses.map((address) => names.reverse(caller, address)),
    ]),
  ]
}

test('names, whatever happens while they are derived', async (t) => {
  await follows((world, slices) => {
    const sources = { store: world.store, ownTasks: () => world.own }
    const names = new Names({ ...sources, slices }, OPTIONS)
    world.follow({
      noteCommit: (commit) => (names.noteCommit(commit), true),
      noteOwnTasks: () => names.noteOwnTasks(),
    })
    return {
      refresh: () => names.refresh(),
      compare: async () => {
        const fresh = new Names({ ...sources, slices: NO_PAUSES }, OPTIONS)
        await fresh.refresh()
        deepEqual(answersOf(names, world), answersOf(fresh, world))
      },
      size: () => names.size,
    }
  })
  t.pass()
})
