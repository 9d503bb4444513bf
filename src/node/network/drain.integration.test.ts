/**
 * Tests stopping a task while three nodes route connections to it. It uses real meshes, real
 * balancers, a real agent with real processes, and one store replica per node.
 */
import { mkdir, mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { systemClock } from '../../base/clock.ts'
import { unlimitedClock, until } from '../../base/testing/until.ts'
import { Agent } from '../../agent/agent.ts'
import { chooseExecutor } from '../../runtime/choose-executor.ts'
import { buildTestImage, makeRootfs, singleImageStore } from '../../runtime/testing/rootfs.ts'
import { TestCluster } from '../../agent/testing/test-cluster.ts'
import { newIdentifier } from '../../base/identifiers.ts'
import { firstMissing, testUnless } from '../../base/testing/needs.ts'
import { copyLayers } from '../../image/storage/layer-copy.ts'
import type { MeshHost } from '../../mesh/mesh.ts'
import {
  components,
  connectAll,
  waitUntilConnected,
  loopbackMesh,
  pause,
} from '../../mesh/testing/swarm.ts'
import { freePort } from '../../network/testing/conformance-peers.ts'
import { ACK_TIMEOUT_MS, DrainBarrier } from '../../network/drain/drain-barrier.ts'
import { PROGRAMMED_METHOD, ProgressServer } from '../../network/drain/drain-request.ts'
import { NetworkReconciler } from '../../network/network.ts'
import type {
  BalancerFailure,
  LoadBalancer,
  ServerChange,
  VirtualServer,
} from '../../network/interfaces.ts'
import { StreamDialer } from '../../network/remote-dial.ts'
import { UserspaceBalancer } from '../../network/userspace/balancer.ts'
import { Store } from '../../store/store.ts'
import { FIXTURE_TIME, serviceDraft, serviceSpec } from '../../store/testing/fixtures.ts'
import type { Action, ProposeOptions } from '../../store/transactions/transaction.ts'
import { MeshPeerLinks } from './peer-links.ts'
import { runtimesOf } from '../../runtime/testing/executors.ts'

const SUBNET = '10.213.47.0/24'
const SERVICE = 'published'
const base = await mkdtemp(join(tmpdir(), 'skein-drain-'))
const rootfs = join(base, 'rootfs')
const skipReason = firstMissing('busybox')
if (skipReason === undefined) {
  await mkdir(rootfs)
  await makeRootfs(rootfs)
}
const clusterTest = testUnless(skipReason).serial

test.after.always(() => rm(base, { recursive: true, force: true }))

/**
 * A script that serves its port and exits as soon as it gets the stop signal. Until then, it keeps
 * running even if another process has taken the port first.
 */
const SCRIPT =
  'httpd -f -p 127.0.0.1:$PORT & server=$!; sleep 3600 & trap "kill $! $server; exit 0" TERM; wait'

/** A cluster with one authoritative store and a replica for each other node. */
class ReplicatedCluster extends TestCluster {
  readonly replicas = [new Store(), new Store()]

  override async propose(
    actions: readonly Action[],
    options: ProposeOptions = {},
  ): Promise<{ readonly index: number }> {
    const requestId = options.requestId ?? newIdentifier(components.random)
    const result = await super.propose(actions, { ...options, requestId })
    const transaction = { requestId, at: FIXTURE_TIME, actions }
    for (const replica of this.replicas) replica.applyTransaction(transaction, result.index)
    return result
  }
}

/** A balancer whose changes can be delayed, as on an overloaded host. */
class SlowBalancer implements LoadBalancer {
  readonly name: LoadBalancer['name']
  readonly reason: string
  readonly hasVirtualAddresses: boolean
  readonly #inner: LoadBalancer
  /** Changes block until this promise resolves. */
  hold: Promise<void> = Promise.resolve()
  /** When the last change finished. */
  endedMs = 0

  constructor(inner: LoadBalancer) {
    this.#inner = inner
    this.name = inner.name
    this.reason = inner.reason
    this.hasVirtualAddresses = inner.hasVirtualAddresses
  }

  apply(desired: readonly VirtualServer[]): Promise<readonly BalancerFailure[]> {
    return this.#delayed(() => this.#inner.apply(desired))
  }

  change(change: ServerChange): Promise<readonly BalancerFailure[]> {
    return this.#delayed(() => this.#inner.change(change))
  }

  close(): Promise<void> {
    return this.#inner.close()
  }

  async #delayed<T>(work: () => Promise<T>): Promise<T> {
    await this.hold
    const result = await work()
    this.endedMs = performance.now()
    return result
  }
}

interface Fixture {
  readonly meshes: readonly MeshHost[]
  /** The balancers of the other nodes. */
  readonly others: readonly SlowBalancer[]
  /** Returns the number of drain requests that nodes have received. */
  readonly requests: () => number
  /** Starts a task of the published service and returns its ID. */
  readonly run: () => Promise<string>
  /** Stops a task. Returns the times at which the stop was requested and the task ended. */
  readonly stop: (id: string) => Promise<{ readonly requestedMs: number; readonly endedMs: number }>
}

/** Starts a balancer that follows a replica and responds to drain requests with its progress. */
function startBalancer(mesh: MeshHost, store: Store, onRequest: () => void) {
  const dialer = new StreamDialer(() => Promise.reject(new Error('nothing connects here')))
  const balancer = new SlowBalancer(UserspaceBalancer.create({ ...components, dialer }))
  const { nodeId } = mesh.self
  nodeCount += 1
  const options = { nodeId, listenAddress: `127.0.47.${nodeCount}` }
  const network = new NetworkReconciler({ ...components, store, balancer }, options)
  const own = () => network.progress
  const server = new ProgressServer({ ...components, own })
  mesh.handle(PROGRAMMED_METHOD, (body) => {
    onRequest()
    return server.handle(body)
  })
  network.start()
  const close = async (): Promise<void> => {
    await network.stop()
    await balancer.close()
  }
  return { balancer, own, close }
}

let nodeCount = 0

async function startAgent(cluster: TestCluster, nodeId: string, balancers: DrainBarrier) {
  const swarm = { nodeId: () => nodeId, addressPools: () => [] }
  const dataDirectory = await mkdtemp(join(base, 'data-'))
  const executor = await chooseExecutor(
    { ...components, copyLayers },
    { dataDirectory, kind: 'process', isolation: 'copy', swarm },
  )
  const images = singleImageStore(buildTestImage(rootfs))
  const { store } = cluster
  const agentComponents = {
    ...components,
    store,
    proposer: cluster,
    images,
    runtimes: runtimesOf(executor, dataDirectory),
    balancers,
  }
  const agent = new Agent(agentComponents, { nodeId, dataDirectory })
  await agent.start()
  return agent
}

/** Creates three nodes, with an agent on the first. */
async function createFixture(t: ExecutionContext, clock = unlimitedClock): Promise<Fixture> {
  const [first, ...others] = [await loopbackMesh(), await loopbackMesh(), await loopbackMesh()]
  const meshes = [first, ...others]
  const { nodeId } = first.self
  const cluster = new ReplicatedCluster()
  await cluster.bootstrap(nodeId, SUBNET)
  const published = { protocol: 'tcp', targetPort: 80, publishMode: 'ingress' } as const
  const ports = [{ ...published, publishedPort: await freePort() }]
  const endpoint = { ports, allocatedFor: 0 }
  const object = { ...serviceDraft(SERVICE, serviceSpec(SERVICE)), endpoint }
  await cluster.propose([{ type: 'create', table: 'services', object }])
  let requestCount = 0
  const onRequest = (): void => void (requestCount += 1)
  const { store, replicas } = cluster
  const local = startBalancer(first, store, onRequest)
  const remote = others.map((mesh, index) =>
    startBalancer(mesh, replicas[index] ?? store, onRequest),
  )
  connectAll(meshes)
  await waitUntilConnected(meshes)
  const peers = new MeshPeerLinks(first)
  const barrier = new DrainBarrier({ ...components, clock, store, peers, own: local.own })
  const agent = await startAgent(cluster, nodeId, barrier)
  t.teardown(async () => {
    for (const node of [local, ...remote]) await node.close()
    await agent.removeAll()
    barrier.close()
    for (const mesh of meshes) await mesh.close()
  })
  return {
    meshes,
    others: remote.map(({ balancer }) => balancer),
    requests: () => requestCount,
    async run() {
      const container = { Image: 'busybox:1', Command: ['sh', '-c', SCRIPT] }
      const fields = { serviceId: SERVICE, ports }
      const id = await cluster.assign(nodeId, { ContainerSpec: container }, fields)
      await cluster.untilState(id, 'running')
      return id
    },
    async stop(id) {
      const requestedMs = performance.now()
      await cluster.setDesiredState(id, 'shutdown')
      await cluster.untilState(id, 'shutdown')
      return { requestedMs, endedMs: performance.now() }
    },
  }
}

clusterTest(
  'a task gets its stop signal only after the slowest node has stopped routing to it',
  async (t) => {
    const { others, run, stop } = await createFixture(t)
    const id = await run()
    const [starved] = others
    if (starved === undefined) throw new Error('no balancer')
    await pause(50)
    const gate = Promise.withResolvers<void>()
    starved.hold = gate.promise
    const stopped = stop(id)
    await pause(700)
    const openedMs = performance.now()
    gate.resolve()
    const { endedMs } = await stopped
    t.true(starved.endedMs >= openedMs)
    t.true(endedMs >= starved.endedMs, 'the task ran for as long as connections were routed to it')
  },
)

clusterTest('a task is stopped after a timeout even if a node never acknowledges', async (t) => {
  const { others, run, stop } = await createFixture(t, systemClock)
  const id = await run()
  await pause(50)
  const gate = Promise.withResolvers<void>()
  for (const balancer of others) balancer.hold = gate.promise
  const { requestedMs, endedMs } = await stop(id)
  gate.resolve()
  t.true(endedMs - requestedMs >= ACK_TIMEOUT_MS, `${endedMs - requestedMs} ms`)
})

clusterTest('unreachable nodes are not queried and do not delay the stop', async (t) => {
  const { meshes, requests, run, stop } = await createFixture(t)
  const ids = await Promise.all([1, 2, 3, 4, 5, 6].map(() => run()))
  await Promise.all(ids.slice(0, 5).map((id) => stop(id)))
  const before = requests()
  await Promise.all(meshes.slice(1).map((mesh) => mesh.close()))
  await until(() => meshes[0]?.peers().every(({ reachable }) => !reachable) ?? false)
  // With this clock, waiting for a response would block forever.
  await stop(ids[5] ?? '')
  t.is(requests(), before)
})
