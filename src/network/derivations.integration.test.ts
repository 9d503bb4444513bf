/**
 * Checks that incremental derivations match a full derivation from the store after any history,
 * including changes made while a derivation is paused, and that they retain nothing for deleted
 * objects.
 */
import { deepEqual, equal } from 'node:assert/strict'
import test from 'ava'
import * as fc from 'fast-check'
import { Names } from './dns/names.ts'
import { DesiredPlacements } from './ipvs/desired-placements.ts'
import { DesiredFrontends } from './nftables/desired-frontends.ts'
import { DataPlaneDerivation } from './plane/plane-derivation.ts'
import { formatElement } from './nft/set-element.ts'
import {
  encryptedElements,
  memberElements,
  accessKey,
  largeSetUpdates,
} from './plane/plane-elements.ts'
import { buildDesiredDataPlane, desiredServers } from './testing/full-derivation.ts'
import type { DesiredDataPlane } from './plane/desired-plane.ts'
import type { ServerChange, VirtualServer } from './interfaces.ts'
import { applyChange } from './servers/server-change.ts'
import { ServerDerivation } from './servers/server-derivation.ts'
import {
  ALIASES,
  ChangingCluster,
  LOCAL_NODE,
  NETWORKS,
  SERVICES,
  anyEventBatch,
  type EventBatch,
} from './testing/changing-cluster.ts'
import { TimeSlices } from '../base/time-slices.ts'
import type { LinkState } from './servers/usable-links.ts'

const OPTIONS = {
  nodeId: LOCAL_NODE,
  listenAddress: '0.0.0.0',
  hasIpv6: true,
  hasVirtualAddresses: true,
  routed: true,
}

const NO_PAUSES = new TimeSlices({ monotonicMs: () => 0 })

/** A derivation under test. */
interface Derivation {
  /** Brings the derivation up to date. */
  refresh(): Promise<void>
  /** Compares the result with that of a fresh derivation. */
  compare(): Promise<void>
  /** Returns the number of entries retained. */
  size(): number
}

/** Applies cluster changes whenever the derivation offers to yield. */
class PauseSimulator {
  readonly #cluster: ChangingCluster
  /** The changes to apply after each step; undefined means no pause after that step. */
  #batches: readonly (EventBatch | undefined)[] = []

  constructor(cluster: ChangingCluster) {
    this.#cluster = cluster
  }

  plan(batches: readonly (EventBatch | undefined)[]): void {
    this.#batches = batches
  }

  maybeYield(): Promise<void> | undefined {
    const [batch, ...remaining] = this.#batches
    this.#batches = remaining
    return batch && Promise.resolve().then(() => this.#cluster.apply(batch))
  }
}

const anyHistory = fc.array(
  fc.record({
    before: fc.array(anyEventBatch, { maxLength: 4 }),
    during: fc.array(fc.option(anyEventBatch, { nil: undefined }), { maxLength: 8 }),
  }),
  { maxLength: 8 },
)

/**
 * Asserts that the derivation is correct after any history. On failure, fast-check prints the seed.
 */
async function assertMatchesFullDerivation(
  createDerivation: (cluster: ChangingCluster, slices: PauseSimulator) => Derivation,
): Promise<void> {
  const property = fc.property(anyHistory, async (history) => {
    const cluster = new ChangingCluster()
    const pauses = new PauseSimulator(cluster)
    const derivation = createDerivation(cluster, pauses)
    for (const { before, during } of history) {
      for (const batch of before) cluster.apply(batch)
      pauses.plan(during)
      await derivation.refresh()
      await derivation.compare()
    }
    pauses.plan([])
    cluster.end()
    await derivation.refresh()
    equal(derivation.size(), 0, 'no entries remain for deleted objects')
  })
  await fc.assert(property, { numRuns: 400 })
}

/** Virtual servers, and the desired nftables and IPVS state derived from them. */
class BalancerState {
  readonly #servers = new Map<string, VirtualServer>()
  readonly #frontends = new DesiredFrontends(NO_PAUSES, { hasSctp: () => true })
  readonly #placements = new DesiredPlacements(NO_PAUSES)

  async change(change: ServerChange): Promise<void> {
    applyChange(this.#servers, change)
    await this.#frontends.change(change)
    await this.#placements.change(change)
  }

  state(): unknown {
    const [frontends, placements] = [this.#frontends, this.#placements]
    return {
      servers: this.#servers,
      frontends: [frontends.placements, frontends.ipv6, new Set(frontends.problems())],
      services: new Map(
        [...placements.serviceKeys()].map((text) => [text, placements.service(text)]),
      ),
      marks: new Map([...placements.marks()].map((mark) => [mark, placements.owner(mark)?.marks])),
      failures: new Set(placements.failures()),
    }
  }
}

test('virtual servers stay correct under concurrent changes', async (t) => {
  await assertMatchesFullDerivation((cluster, slices) => {
    const { store } = cluster
    const linkTo = (id: string): LinkState => cluster.linkTo(id)
    const sources = { store, slices, linkTo, ownTasks: () => cluster.own }
    const derivation = new ServerDerivation(sources, OPTIONS)
    cluster.follow(derivation)
    const balancerState = new BalancerState()
    return {
      refresh: async () => {
        while (cluster.takeChanges()) await balancerState.change(await derivation.refresh())
      },
      compare: async () => {
        const fresh = new BalancerState()
        const set = desiredServers({ ...OPTIONS, store, linkTo, own: cluster.own }, OPTIONS)
        await fresh.change({ set, removed: [] })
        deepEqual(balancerState.state(), fresh.state())
      },
      size: () => derivation.size,
    }
  })
  t.pass()
})

/** Converts the data plane's member lists to sets, so that order does not affect comparisons. */
function withMemberSets(desired: DesiredDataPlane | undefined): unknown {
  const networks = desired?.networks.map((network) => ({
    ...network,
    members: new Set(network.members),
  }))
  return { ...desired, networks, encrypted: new Set(desired?.encrypted) }
}

/** Models the large nftables sets, updating only the changed elements whenever that is enough. */
class MemberTable {
  texts = new Set<string>()
  #reachability: string | undefined

  apply(desired: DesiredDataPlane, changed: ReadonlyMap<string, ReadonlySet<string>>): void {
    const reachability = accessKey(desired, 'ipv4')
    if (reachability !== this.#reachability) this.texts = memberTexts(desired)
    this.#reachability = reachability
    for (const { set, element, isDesired } of largeSetUpdates(desired, 'ipv4', changed)) {
      const text = `${set} ${formatElement(element)}`
      if (isDesired) this.texts.add(text)
      else this.texts.delete(text)
    }
  }
}

function memberTexts(desired: DesiredDataPlane): Set<string> {
  const members = [...memberElements(desired, 'ipv4')].map(formatElement)
  const encrypted = [...encryptedElements(desired, 'ipv4')].map(formatElement)
  return new Set([
    ...members.map((text) => `members ${text}`),
    ...encrypted.map((text) => `encrypted ${text}`),
  ])
}

test('the data plane stays correct under concurrent changes', async (t) => {
  await assertMatchesFullDerivation((cluster, slices) => {
    const { store } = cluster
    const relayTo = (id: string): string | undefined => cluster.relayTo(id)
    const sources = { store, nodeId: LOCAL_NODE, relayTo }
    const derivation = new DataPlaneDerivation({ ...sources, slices, ownTasks: () => cluster.own })
    cluster.follow({
      onStoreCommit: (commit) => derivation.onStoreCommit(commit),
      onOwnTasksChanged: () => derivation.onOwnTasksChanged(),
      onLinksChanged: () => derivation.onLinksChanged(),
    })
    const table = new MemberTable()
    let desired: DesiredDataPlane | undefined
    return {
      refresh: async () => {
        while (cluster.takeChanges()) {
          const derived = await derivation.derive()
          desired = derived?.desired
          if (derived !== undefined) table.apply(derived.desired, derived.touched)
        }
      },
      compare: async () => {
        const expected = buildDesiredDataPlane({ ...sources, own: cluster.own })
        deepEqual(withMemberSets(desired), withMemberSets(expected))
        if (expected !== undefined) deepEqual(table.texts, memberTexts(expected))
        return Promise.resolve()
      },
      size: () => derivation.size,
    }
  })
  t.pass()
})

/** Returns the answer to every possible query. */
function collectAnswers(names: Names, { store }: ChangingCluster): unknown {
  const tasks = store.list('tasks')
  const services = store
    .list('services')
    .flatMap(({ endpoint }) => endpoint?.virtualAddresses ?? [])
  const addresses = [...tasks, ...services].map(({ address = '' }) => address)
  const baseNames = [
    ...[...SERVICES, ...ALIASES].flatMap((name) => [name, `tasks.${name}`]),
    ...tasks.flatMap(({ id, slot, serviceName }) => [id, `${serviceName}.${slot}.${id}`]),
  ]
  const queries = [
    ...baseNames,
    ...baseNames.flatMap((name) => NETWORKS.map((id) => `${name}.${id}`)),
  ]
  const callers = [NETWORKS, ...NETWORKS.map((id) => [id])].map((networkIds) => {
    return { taskId: '', networkIds, outside: true }
  })
  return [
    addresses.map((address) => names.callerAt(address)),
    callers.map((caller) => [
      queries.map((name) => names.lookup(caller, name)),
      addresses.map((address) => names.reverse(caller, address)),
    ]),
  ]
}

test('DNS names stay correct under concurrent changes', async (t) => {
  await assertMatchesFullDerivation((cluster, slices) => {
    const sources = { store: cluster.store, ownTasks: () => cluster.own }
    const names = new Names({ ...sources, slices }, OPTIONS)
    cluster.follow({
      onStoreCommit: (commit) => (names.onStoreCommit(commit), true),
      onOwnTasksChanged: () => names.onOwnTasksChanged(),
    })
    return {
      refresh: () => names.refresh(),
      compare: async () => {
        const fresh = new Names({ ...sources, slices: NO_PAUSES }, OPTIONS)
        await fresh.refresh()
        deepEqual(collectAnswers(names, cluster), collectAnswers(fresh, cluster))
      },
      size: () => names.size,
    }
  })
  t.pass()
})
