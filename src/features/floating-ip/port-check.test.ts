import test from 'ava'
import * as fc from 'fast-check'
import { at } from '../../base/assert.ts'
import { SwarmError } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import { ServiceFixture, port } from '../../network/testing/service-fixture.ts'
import { FLOATING_LABEL } from '../../store/specs/floating-label.ts'
import type { Limitation } from '../../store/tables/node-limitations.ts'
import { nodeDraft } from '../../store/testing/fixtures.ts'
import { CALM_MS, YIELD_WAIT } from './yield-timer.ts'
import { PORTS_METHOD } from './methods.ts'
import { PortCheck, SAMPLE_MS } from './port-check.ts'
import { isOutranked, type Candidate } from './ranking.ts'

const ADDRESS = '10.0.0.50'
const [WEB, DB] = ['8080/tcp', '5432/tcp']
/** Long enough for the nodes to notice a change, and for the holder to yield once. */
const SETTLE_MS = YIELD_WAIT.minMs + 3 * SAMPLE_MS

interface Member {
  readonly replica: ServiceFixture
  readonly check: PortCheck
  served: readonly string[]
  /** How requests to the node fail. */
  error?: 'UNAVAILABLE' | 'UNIMPLEMENTED'
  report?: Limitation | undefined
  pairs?: ReturnType<ConstructorParameters<typeof PortCheck>[0]['pairs']>
}

/** Nodes without a leader, each with its own replica. The first one holds the address. */
class Site {
  readonly members: readonly Member[]
  readonly #clock = new ManualClock()
  /** Every node that has held the address, in order. */
  readonly holders = [0]
  requests = 0

  constructor(...served: readonly (readonly string[])[]) {
    this.members = served.map((ports, index) => ({
      served: ports,
      ...this.#create(index, served.length),
    }))
  }

  node(index: number): Member {
    return at(this.members, index)
  }

  /** As in VRRP, a yielding holder loses the address to a node that is not yielding. */
  async run(durationMs: number): Promise<void> {
    for (let elapsedMs = 0; elapsedMs < durationMs; elapsedMs += SAMPLE_MS) {
      await this.#clock.advance(SAMPLE_MS)
      await Promise.all(this.members.flatMap(({ check, error }) => (error ? [] : check.pass())))
      const yielding = this.members.map(({ check }) => check.isYielding(ADDRESS))
      if (yielding[this.holders.at(-1) ?? 0]) this.holders.push(yielding.indexOf(false))
    }
  }

  #create(index: number, count: number): Pick<Member, 'replica' | 'check'> {
    const replica = new ServiceFixture()
    for (let each = 0; each < count; each += 1) {
      const { spec, description } = nodeDraft(`${each}`)
      replica.node(`${each}`, 'ready', {
        spec: { ...spec, Labels: { [FLOATING_LABEL]: `${ADDRESS}/24` } },
        description: { ...description, hostname: `n${each}` },
      })
    }
    replica.service([port(8080)], 'web')
    replica.service([port(5432, { publishMode: 'host' })], 'db')
    const check = new PortCheck({
      nodeId: `${index}`,
      store: replica.store,
      clock: this.#clock,
      log: silentLogger,
      signal: new AbortController().signal,
      raft: { leader: undefined },
      limitations: { set: (_topic, report) => void (this.node(index).report = report) },
      ownStates: () => [{ address: ADDRESS, isHeld: this.holders.at(-1) === index }],
      servedPorts: () => this.node(index).served,
      pairs: () => this.node(index).pairs ?? [],
      onDecision: () => {},
      mesh: {
        peer: (id) => ({ reachable: this.node(Number(id)).error !== 'UNAVAILABLE' }),
        request: async (id, method, request) => {
          const { check: remote, error } = this.node(Number(id))
          this.requests += 1
          if (error !== undefined) throw new SwarmError(error, 'no answer')
          return await method
            .response()
            .parseAsync(remote.answer(PORTS_METHOD.request().parse(request)))
        },
      },
    })
    return { replica, check }
  }
}

test('yielding closes no port, and some node is always willing to hold the address', async (t) => {
  const ports = ['a', 'b', 'c']
  const node = fc.record({ served: fc.subarray(ports), index: fc.nat(3) })
  const property = fc.property(fc.array(node, { minLength: 1, maxLength: 5 }), (nodes) => {
    const all = nodes.map(({ served, index }, position): Candidate => ({
      ...{ address: ADDRESS, hostname: '', published: ports, hasLeader: false },
      ...{ served, index, serviceVersion: index, isHeld: position === 0 },
    }))
    const willing = all.filter(
      (own) =>
        !isOutranked(
          own,
          all.filter((peer) => peer !== own),
        ),
    )
    const keepsPorts = ({ served }: Candidate): boolean =>
      at(all, 0).served.every((key) => served.includes(key))
    return willing.length > 0 && willing.every(keepsPorts)
  })
  await t.notThrowsAsync(fc.assert(property, { numRuns: 2_000 }))
})

test('the address goes straight to the node that serves more, and then all is quiet', async (t) => {
  const site = new Site([WEB], [DB], [WEB], [WEB, DB])
  await site.run(2 * SETTLE_MS)
  t.deepEqual(site.holders, [0, 3])
  site.requests = 0
  await site.run(CALM_MS)
  t.is(site.requests, 0)
})

test('brief gaps do not move the address', async (t) => {
  const site = new Site([WEB], [WEB])
  for (const node of [0, 1, 0, 0, 1]) {
    site.node(node).served = []
    await site.run(YIELD_WAIT.minMs - SAMPLE_MS)
    site.node(node).served = [WEB]
    await site.run(SAMPLE_MS)
  }
  t.deepEqual(site.holders, [0])
})

test('replicas that fail in turn move the address only a few times', async (t) => {
  const site = new Site([], [])
  const failInTurn = async (): Promise<void> => {
    for (const [index, member] of site.members.entries())
      member.served = site.holders.at(-1) === index ? [] : [DB]
    await site.run(SETTLE_MS)
    for (const member of site.members) member.served = []
    await site.run(2 * SAMPLE_MS)
  }
  for (let round = 0; round < 20; round += 1) await failInTurn()
  t.deepEqual(site.holders, [0, 1, 0])
  await site.run(CALM_MS)
  await failInTurn()
  t.deepEqual(site.holders, [0, 1, 0, 1])
})

test('the address stays if no node serves all its ports, and the holder reports that', async (t) => {
  const site = new Site([WEB], [DB])
  const holder = site.node(0)
  holder.replica.task('db1', { serviceId: 'db', nodeId: '1' })
  await site.run(SETTLE_MS)
  t.regex(holder.report?.message ?? '', /on 5432\/tcp \(db\), and no node that shares it/)
  t.is(holder.report?.isExpected, undefined)

  site.node(1).served = []
  holder.replica.node('other')
  holder.replica.update('db1', { nodeId: 'other' })
  await site.run(SETTLE_MS)
  t.true(holder.report?.isExpected, 'a port in host mode on a node without the address')
  holder.replica.setSite('other', 'far')
  await site.run(SAMPLE_MS)
  t.is(holder.report, undefined, 'a service without a task at the site')
  t.deepEqual(site.holders, [0])
})

test('a node stops yielding when the better node fails', async (t) => {
  const site = new Site([WEB], [])
  await site.run(SETTLE_MS)
  t.true(site.node(1).check.isYielding(ADDRESS))
  site.node(0).error = 'UNAVAILABLE'
  await site.run(SAMPLE_MS)
  t.false(site.node(1).check.isYielding(ADDRESS))
})

test('no node yields while one of release 0.4.0 could win the address', async (t) => {
  const site = new Site([], [], [WEB])
  site.node(1).error = 'UNIMPLEMENTED'
  await site.run(SETTLE_MS)
  t.deepEqual(site.holders, [0])
  t.is(site.node(0).report?.advice, 'upgrade n1')
  delete site.node(1).error
  await site.run(SETTLE_MS)
  t.deepEqual(site.holders, [0, 2])
})

test('a node that has missed an update says so, and yields unless it serves more', async (t) => {
  const site = new Site([WEB, DB], [WEB])
  site.node(1).replica.service([], 'new')
  await site.run(SETTLE_MS)
  t.regex(site.node(0).report?.message ?? '', /is behind n1/)
  t.deepEqual(site.holders, [0])
  site.node(1).served = [WEB, DB]
  await site.run(SETTLE_MS)
  t.deepEqual(site.holders, [0, 1])
  site.node(0).replica.service([], 'new')
  await site.run(SAMPLE_MS)
  t.is(site.node(0).report, undefined)
})

test('the port of a removed service does not keep the address on a node that is behind', async (t) => {
  const site = new Site([DB], [WEB])
  site.node(1).replica.write({ type: 'remove', table: 'services', id: 'db' })
  await site.run(SETTLE_MS)
  t.deepEqual(site.holders, [0, 1])
})

test('missed entries that changed no service do not move the address', async (t) => {
  const site = new Site([WEB], [WEB])
  site.node(1).replica.node('other')
  await site.run(SETTLE_MS)
  t.deepEqual(site.holders, [0])
  t.is(site.node(0).report, undefined)
})

test('a backup leaves the address to a primary that serves a host port without its daemon', async (t) => {
  const site = new Site([WEB, DB], [WEB])
  const nodes = { primaryNodeId: '0', standbyNodeId: '1' }
  const pair = { ...nodes, id: 'pair', serviceId: 'db', slot: 1, turn: 0, delayMs: 5_000 }
  site.node(0).error = 'UNAVAILABLE'
  for (const isPartnerServing of [true, false]) {
    site.node(1).pairs = [{ pair, partnerNodeId: '0', isPartnerServing }]
    await site.run(SETTLE_MS)
    t.is(site.node(1).check.isYielding(ADDRESS), isPartnerServing)
  }
})

test('a node that is alone with an unused branch would lose the address to its partner', async (t) => {
  const site = new Site([WEB, DB], [WEB, DB])
  const nodes = { primaryNodeId: '0', standbyNodeId: '1' }
  const pair = { ...nodes, id: 'pair', serviceId: 'db', slot: 1, turn: 0, delayMs: 5_000 }
  const yields = async (...unused: readonly (boolean | undefined)[]): Promise<boolean> => {
    site.node(1).pairs = unused.map((isUnused) => ({ pair, partnerNodeId: '0', isUnused }))
    await site.run(SAMPLE_MS)
    return site.node(1).check.isYielding(ADDRESS)
  }
  t.false(await yields(true))
  site.node(0).error = 'UNAVAILABLE'
  t.true(await yields(true, undefined))
  t.false(await yields(true, false))
  t.false(await yields(undefined))
})
