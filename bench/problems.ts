/**
 * Measures the CPU time of listing the problems of a large swarm, which every metrics scrape and
 * alert check does. Usage: node bench/problems.ts
 */
import { listProblems } from '../src/api/problems/list-problems.ts'
import type { ProblemSources } from '../src/api/problems/store-facts.ts'
import { systemClock } from '../src/base/clock.ts'
import { Store } from '../src/store/store.ts'
import type { TaskStatus } from '../src/store/tables/tasks.ts'
import {
  FIXTURE_TIME,
  clusterDraft,
  nodeDraft,
  serviceDraft,
  serviceSpec,
  taskDraft,
  taskSpec,
  writeTo,
} from '../src/store/testing/fixtures.ts'
import * as features from '../src/daemon/features.ts'
import { STAND_INS } from '../src/api/testing/stand-ins.ts'

const RUNS = 50
const REPLICAS = 50

const SIZES = [
  { nodes: 3, services: 3 },
  { nodes: 300, services: 200 },
] as const

function buildStore({ nodes, services }: (typeof SIZES)[number]): Store {
  const store = new Store()
  writeTo(store, { type: 'create', table: 'cluster', object: clusterDraft() })
  for (let number = 0; number < nodes; number += 1) {
    const spec = { Role: number < 3 ? 'manager' : 'worker', Availability: 'active' } as const
    writeTo(store, { type: 'create', table: 'nodes', object: nodeDraft(`n${number}`, { spec }) })
  }
  for (let number = 0; number < services; number += 1) {
    const serviceId = `s${number}`
    const spec = taskSpec({ ContainerSpec: { Image: `${serviceId}:1` } })
    const service = serviceDraft(
      serviceId,
      serviceSpec(serviceId, REPLICAS, { TaskTemplate: spec }),
    )
    writeTo(store, { type: 'create', table: 'services', object: service })
    for (let slot = 1; slot <= REPLICAS; slot += 1) {
      const nodeId = `n${(number + slot) % nodes}`
      const object = taskDraft(`${serviceId}t${slot}`, { serviceId, slot, nodeId, spec })
      writeTo(store, { type: 'create', table: 'tasks', object })
    }
  }
  return store
}

function sourcesOf(store: Store): ProblemSources {
  const status = { nodeId: 'n0', nodeAddress: '', error: '', remoteManagers: [] }
  return {
    swarm: {
      status: () => ({ ...status, state: 'active', controlAvailable: true }),
      leaderId: () => 'n0',
      freshness: () => ({ isCurrent: true }),
      reachability: () => 'reachable',
    },
    features: Object.values(features),
    pullPolicy: STAND_INS.pullPolicy,
    clock: systemClock,
    context: () => ({ store }),
    describe: () => nodeDraft('n0').description,
  }
}

/** Returns the mean CPU time of a call that follows `change`. */
async function cpuText(store: Store, runs: number, change: (run: number) => void): Promise<string> {
  const sources = sourcesOf(store)
  let totalUs = 0
  for (let run = 0; run < runs; run += 1) {
    change(run)
    const before = process.cpuUsage()
    await listProblems(sources)
    const { user, system } = process.cpuUsage(before)
    totalUs += user + system
  }
  return `${(totalUs / runs / 1000).toFixed(2)} ms`
}

for (const size of SIZES) {
  const store = buildStore(size)
  const changeTask = (run: number): void => {
    const status: TaskStatus = {
      state: 'running',
      timestamp: FIXTURE_TIME,
      message: '',
      err: `${run}`,
    }
    writeTo(store, { type: 'observeTask', id: 's0t1', nodeId: 'n1', status })
  }
  const changeNode = (run: number): void => {
    const { description, addresses } = nodeDraft('n1')
    writeTo(store, {
      type: 'observeNode',
      id: 'n1',
      description,
      addresses,
      advertiseHost: `${run}`,
    })
  }
  const lines = [
    `${size.nodes} nodes, ${size.services} services, ${size.services * REPLICAS} tasks`,
    `  first call            ${await cpuText(store, 1, () => {})}`,
    `  nothing changed       ${await cpuText(store, RUNS, () => {})}`,
    `  after a task changed  ${await cpuText(store, RUNS, changeTask)}`,
    `  after a node changed  ${await cpuText(store, RUNS, changeNode)}`,
  ]
  process.stdout.write(`${lines.join('\n')}\n`)
}
