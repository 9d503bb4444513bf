/**
 * Measures how long the DNS resolver's name index blocks the event loop in a large cluster: 1,000
 * services with 10 replicas each on ten networks, with a tenth of the replicas on this node. It
 * times the first query after startup and a query after each change. Blocking is measured as this
 * thread's CPU time, so other load does not affect it.
 *
 * `node bench/network/names.ts [--services 1000] [--changes 200]`
 */
import { parseArgs } from 'node:util'
import { at } from '../../src/base/assert.ts'
import { systemClock } from '../../src/base/clock.ts'
import { Names } from '../../src/network/dns/names.ts'
import { TimeSlices } from '../../src/base/time-slices.ts'
import { Store } from '../../src/store/store.ts'
import {
  nodeDraft,
  serviceDraft,
  serviceSpec,
  taskDraft,
  writeTo,
} from '../../src/store/testing/fixtures.ts'
import type { Action } from '../../src/store/transactions/transaction.ts'
import { markdownTable, formatRange, summarise } from '../statistics.ts'
import { LoopMonitor, type LoopStats } from './loop-monitor.ts'

const REPLICAS = 10
const NODES = 10
const NETWORKS = 10
const ROUNDS = 10

class Cluster {
  readonly store = new Store()
  readonly #services: number

  constructor(services: number) {
    this.#services = services
    for (let node = 0; node < NODES; node += 1) {
      this.#write({ type: 'create', table: 'nodes', object: nodeDraft(`n${node}`) })
    }
    for (let network = 0; network < NETWORKS; network += 1) {
      const object = { id: `net${network}`, spec: { Name: `net${network}`, EnableIPv6: true } }
      this.#write({ type: 'create', table: 'networks', object })
    }
    for (let service = 0; service < services; service += 1)
      this.#write(...createServiceActions(service))
  }

  /** Creates the name index of a newly started daemon. */
  names(): Names {
    const { store } = this
    const names = new Names(
      { store, slices: new TimeSlices(systemClock) },
      { nodeId: 'n0', hasVirtualAddresses: true, routed: true },
    )
    store.onCommit((commit) => names.onStoreCommit(commit))
    return names
  }

  /** Toggles one replica's desired state between running and shutdown. */
  change(number: number): void {
    const service = `s${number % this.#services}`
    const { meta, ...draft } = at(this.store.find('tasks', 'serviceId', service), number % REPLICAS)
    const desiredState = draft.desiredState === 'running' ? 'shutdown' : 'running'
    const object = { ...draft, desiredState } as const
    this.#write({ type: 'update', table: 'tasks', object, version: meta.version })
  }

  #write(...actions: Action[]): void {
    writeTo(this.store, ...actions)
  }
}

function createServiceActions(service: number): Action[] {
  const id = `s${service}`
  const networkId = `net${service % NETWORKS}`
  const suffix = `${service >> 8}.${service & 255}`
  const endpoint = {
    ports: [],
    allocatedFor: 0,
    networks: [{ networkId, aliases: [`alias${service}`] }],
    virtualAddresses: [{ networkId, address: `10.96.${suffix}` }],
  }
  const tasks = Array.from({ length: REPLICAS }, (_, slot): Action => {
    const location = { nodeId: `n${slot % NODES}`, address: `10.${32 + slot}.${suffix}` }
    const owner = { serviceId: id, serviceName: id, slot: slot + 1 }
    const networks = [{ networkId, aliases: [] }]
    const object = taskDraft(`${id}t${slot}`.padEnd(25, '0'), { ...owner, ...location, networks })
    return { type: 'create', table: 'tasks', object }
  })
  const object = { ...serviceDraft(id, serviceSpec(id)), endpoint }
  return [{ type: 'create', table: 'services', object }, ...tasks]
}

/** Looks up a service the way the resolver does. */
async function query(names: Names, service: number): Promise<void> {
  await names.refresh()
  const caller = names.callerAt('10.32.0.0')
  const found = caller && names.lookup(caller, `s${service - (service % NETWORKS)}`)
  if (found === undefined) throw new Error(`service ${service} not found`)
}

async function measure(work: () => Promise<void>): Promise<LoopStats> {
  return await LoopMonitor.during(async () => {
    const startMs = performance.now()
    await work()
    return performance.now() - startMs
  })
}

const { values } = parseArgs({
  options: {
    services: { type: 'string', default: '1000' },
    changes: { type: 'string', default: '200' },
  },
})
const [services, changes] = [Number(values.services), Number(values.changes)]
const cluster = new Cluster(services)
const [first, later]: [LoopStats[], LoopStats[]] = [[], []]
for (let round = 0; round < ROUNDS; round += 1) {
  const names = cluster.names()
  const start = await measure(() => query(names, 0))
  // Warm-up round.
  if (round > 0) first.push(start)
  if (round < ROUNDS - 1) continue
  for (let number = 0; number < changes; number += 1) {
    cluster.change(number * 7)
    later.push(await measure(() => query(names, number)))
  }
}
const row = (label: string, rows: readonly LoopStats[]): string[] => [
  label,
  formatRange(summarise(rows.map(({ ms }) => ms)), 1, 'ms'),
  formatRange(summarise(rows.map(({ cpuMs }) => cpuMs)), 1, 'ms'),
]
process.stdout.write(
  `${markdownTable([
    [`DNS, ${services} services × ${REPLICAS} replicas`, 'Response time', 'Event loop blocked'],
    row('First query after startup', first),
    row('First query after a commit', later),
  ])}\n`,
)
