/**
 * One node of a large cluster, from its store to its kernel, for `propagation.ts` to measure. The store is
 * written as Raft would write it, and the reconcilers, layered balancer, drivers and data plane are
 * the daemon's own. The reconcilers' 10 ms batching delay is skipped.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { at } from '../../src/base/assert.ts'
import { systemClock } from '../../src/base/clock.ts'
import { silentLogger } from '../../src/base/log.ts'
import { systemRandom } from '../../src/base/random.ts'
import { IpvsBalancer } from '../../src/network/ipvs/ipvs-balancer.ts'
import { NftMarks } from '../../src/network/ipvs/nft-marks.ts'
import { LayeredBalancer } from '../../src/network/layered-balancer.ts'
import { loadNative, type Native } from '../../src/host/addon.ts'
import { NetworkReconciler } from '../../src/network/network.ts'
import { NftablesBalancer } from '../../src/network/nftables/balancer.ts'
import { DataPlane } from '../../src/network/plane/plane.ts'
import { DataPlaneReconciler } from '../../src/network/plane/plane-reconciler.ts'
import type { LoadBalancer } from '../../src/network/interfaces.ts'
import { UserspaceBalancer } from '../../src/network/userspace/balancer.ts'
import { Store } from '../../src/store/store.ts'
import {
  clusterDraft,
  nodeDraft,
  serviceDraft,
  serviceSpec,
  taskDraft,
  writeTo,
} from '../../src/store/testing/fixtures.ts'
import type { AllocatedPort } from '../../src/store/tables/services.ts'
import type { Task } from '../../src/store/tables/tasks.ts'
import type { Action, Draft } from '../../src/store/transactions/transaction.ts'
import { NO_MARKS, shInNamespace } from '../../cluster-tests/ipvs/case.ts'
import { NO_BATCHING_CLOCK, ApplyTimer } from './apply-timer.ts'

/** The kernel to measure: this machine's with nftables, or a guest's with IPVS. */
export type KernelKind = 'host' | 'uml' | 'qemu'

const BACKENDS = 10
const NODES = 100
const LOCAL_NODE = 'node000'
const NETWORK = 'front'
/** One in this many services also publishes a port. */
const PUBLISHED_EVERY = 20
const FIRST_PORT = 20_000
/** Creates the underlay interface that the VXLAN device needs. */
const UNDERLAY_SETUP = `ip link set lo up; ip link add eth9 type veth peer name eth8
  ip addr add 192.0.2.1/16 dev eth9; ip link set eth9 up; ip link set eth8 up`
const STARTED = { state: 'running', timestamp: '2026-01-01T00:00:00Z', message: 'started' } as const

interface Components {
  readonly balancer: LoadBalancer
  readonly kernel: NftablesBalancer | IpvsBalancer
  /** Undefined in User Mode Linux, which has no nftables for IP. */
  readonly plane?: DataPlane
  readonly timer: ApplyTimer
  readonly remove: () => Promise<void>
}

/** Each operation returns the milliseconds until it has reached the kernel. */
export class PropagationFixture {
  readonly #store = new Store()
  readonly #services: number
  readonly #components: Components
  readonly #network: NetworkReconciler
  readonly #planeReconciler: DataPlaneReconciler | undefined
  readonly #timer: ApplyTimer
  #revision = 0
  #isToggled = false

  private constructor(services: number, parts: Components) {
    const { balancer, plane, timer } = parts
    this.#services = services
    this.#components = parts
    this.#timer = timer
    const shared = { store: this.#store, clock: NO_BATCHING_CLOCK, log: silentLogger }
    const ownTasks = {
      tasks: () => this.#store.find('tasks', 'nodeId', LOCAL_NODE),
      onChange: () => () => undefined,
    }
    this.#network = new NetworkReconciler(
      { ...shared, ownTasks, balancer },
      { nodeId: LOCAL_NODE, listenAddress: '0.0.0.0', routed: true },
    )
    if (plane !== undefined) {
      const tracked = timer.plane(plane)
      this.#planeReconciler = new DataPlaneReconciler(
        { ...shared, ownTasks, plane: tracked },
        { nodeId: LOCAL_NODE },
      )
    }
    this.#populate()
  }

  /** Populates the store and opens the drivers, without programming the kernel yet. */
  static async create(tier: KernelKind, services: number): Promise<PropagationFixture> {
    const load = loadNative()
    if (load.type === 'absent') throw new Error(load.reason)
    const { native } = load
    const folder = mkdtempSync(join(tmpdir(), 'skein-bench-path-'))
    const netns = join(folder, 'node')
    await native.createNetns(netns)
    shInNamespace(netns, UNDERLAY_SETUP)
    const kernel = await openKernel(tier, native, netns)
    const log = silentLogger
    const userspace = UserspaceBalancer.create({
      clock: systemClock,
      random: systemRandom,
      log,
      dialer: { dial: () => Promise.reject(new Error('unexpected dial')) },
    })
    const timer = new ApplyTimer()
    const balancer = timer.balancer(new LayeredBalancer({ kernel, userspace, log }))
    const remove = async (): Promise<void> => {
      await native.removeNetns(netns)
      rmSync(folder, { recursive: true })
    }
    const parts = { balancer, kernel, timer, remove }
    if (tier === 'uml') return new PropagationFixture(services, parts)
    const plane = await DataPlane.open(native, { nodeId: LOCAL_NODE, netns })
    return new PropagationFixture(services, { ...parts, plane })
  }

  /** Starts the reconcilers, which program the empty kernel. */
  start(): Promise<number> {
    const trigger = (): void => {
      this.#planeReconciler?.start()
      this.#network.start()
    }
    return this.#timer.after(trigger, this.#planeReconciler === undefined ? 1 : 2)
  }

  /** Shuts down a replica on another node, which sets its weight to 0. */
  changeWeight(number: number): Promise<number> {
    const task = this.#task(number * 7 + 3, 1)
    return this.#commit(update(task, { desiredState: 'shutdown' }))
  }

  /** Replaces a replica on another node. */
  replaceBackend(number: number): Promise<number> {
    this.#revision += 1
    const task = this.#task(number * 11 + 5, 2)
    const { slot, nodeId, serviceId: ownerId } = task
    const id = `${task.id.split('r')[0] ?? ''}r${this.#revision}`
    const service = Number(ownerId.slice(1))
    const next = this.#taskDraft(service, slot - 1, {
      id,
      nodeId,
      address: alternateAddress(task.address ?? ''),
    })
    return this.#commit(
      { type: 'remove', table: 'tasks', id: task.id, version: task.meta.version },
      { type: 'create', table: 'tasks', object: next },
    )
  }

  /** Alternately creates and removes an extra service. */
  toggleService(): Promise<number> {
    this.#isToggled = !this.#isToggled
    if (this.#isToggled) return this.#commit(...this.#serviceActions(this.#services))
    const service = this.#store.get('services', serviceId(this.#services))
    const version = service?.meta.version ?? 0
    const id = serviceId(this.#services)
    const tasks = this.#store.find('tasks', 'serviceId', id)
    return this.#commit(
      ...tasks.map((task): Action => {
        return { type: 'remove', table: 'tasks', id: task.id, version: task.meta.version }
      }),
      { type: 'remove', table: 'services', id, version },
    )
  }

  /** Commits a task status report that does not affect the kernel's state. */
  report(number: number): Promise<number> {
    const task = this.#task(number * 13 + 1, 3)
    return this.#commit(update(task, { status: { ...task.status, message: `seen ${number}` } }))
  }

  /** Runs the full comparison with the kernel, which the daemon does once a minute. */
  async check(): Promise<number> {
    const { kernel, plane } = this.#components
    const startMs = performance.now()
    await (kernel.name === 'ipvs' ? kernel.check() : kernel.verify())
    plane?.forget()
    await this.#planeReconciler?.ensure()
    return performance.now() - startMs
  }

  async close(): Promise<void> {
    await this.#network.stop()
    await this.#planeReconciler?.stop()
    await this.#components.balancer.close()
    await this.#components.plane?.[Symbol.asyncDispose]()
    await this.#components.remove()
  }

  #task(service: number, slot: number): Task {
    const id = serviceId(service % this.#services)
    const tasks = this.#store.find('tasks', 'serviceId', id)
    const remote = tasks.filter(
      ({ nodeId, desiredState }) => nodeId !== LOCAL_NODE && desiredState === 'running',
    )
    return at(remote, slot)
  }

  #populate(): void {
    this.#write([{ type: 'create', table: 'cluster', object: clusterDraft() }])
    for (let node = 0; node < NODES; node += 1) {
      const subnet = `10.${32 + (node >> 8)}.${node & 255}.0/24`
      const advertiseHost = `192.0.${2 + (node >> 8)}.${1 + (node & 255)}`
      const object = nodeDraft(nodeName(node), { subnet, advertiseHost })
      this.#write([{ type: 'create', table: 'nodes', object }])
    }
    const spec = { Name: NETWORK, Driver: 'overlay' }
    const object = { id: NETWORK, spec, subnet: '10.96.0.0/15' }
    this.#write([{ type: 'create', table: 'networks', object }])
    for (let service = 0; service < this.#services; service += 1) {
      this.#write(this.#serviceActions(service))
    }
  }

  #serviceActions(service: number): Action[] {
    const id = serviceId(service)
    const address = `10.${96 + (service >> 16)}.${(service >> 8) & 255}.${service & 255}`
    const publishedPort = FIRST_PORT + service
    const ports = service % PUBLISHED_EVERY === 0 ? [ingressPort(publishedPort)] : []
    const endpoint = {
      ports,
      allocatedFor: 0,
      virtualAddresses: [{ networkId: NETWORK, address }],
      networks: [{ networkId: NETWORK, aliases: [] }],
    }
    const object = { ...serviceDraft(id, serviceSpec(id)), endpoint }
    const tasks = Array.from({ length: BACKENDS }, (_, slot): Action => {
      return { type: 'create', table: 'tasks', object: this.#taskDraft(service, slot) }
    })
    return [{ type: 'create', table: 'services', object }, ...tasks]
  }

  #taskDraft(service: number, slot: number, fields: Partial<Draft<Task>> = {}): Draft<Task> {
    const node = (service + slot * 17) % NODES
    const number = service * BACKENDS + slot
    const host = 2 + (Math.floor(number / NODES) % 126)
    const block = Math.floor(number / NODES / 126)
    return taskDraft(`${serviceId(service)}t${slot}`, {
      serviceId: serviceId(service),
      serviceName: serviceId(service),
      slot: slot + 1,
      nodeId: nodeName(node),
      address: `10.${32 + block}.${node}.${host}`,
      networks: [{ networkId: NETWORK, aliases: [] }],
      status: STARTED,
      ...fields,
    })
  }

  #write(actions: readonly Action[]): void {
    writeTo(this.#store, ...actions)
  }

  #commit(...actions: Action[]): Promise<number> {
    return this.#timer.after(() => this.#write(actions))
  }
}

async function openKernel(
  tier: KernelKind,
  native: Native,
  netns: string,
): Promise<NftablesBalancer | IpvsBalancer> {
  const components = { native, clock: systemClock, log: silentLogger }
  const table = 'skein_bench_lb'
  if (tier === 'host') return NftablesBalancer.open(components, { table, netns })
  const marks = tier === 'uml' ? NO_MARKS : await NftMarks.open(native, { table, netns })
  return IpvsBalancer.open({ ...components, marks }, { netns })
}

function ingressPort(publishedPort: number): AllocatedPort {
  return { protocol: 'tcp', targetPort: 80, publishedPort, publishMode: 'ingress' }
}

function update(task: Task, fields: Partial<Draft<Task>>): Action {
  const { meta, ...draft } = task
  const object = { ...draft, ...fields }
  return { type: 'update', table: 'tasks', object, version: meta.version }
}

/** Returns an unused address on the same node. */
function alternateAddress(address: string): string {
  const [a, b, c, d = ''] = address.split('.')
  return [a, b, c, String(Number(d) ^ 128)].join('.')
}

function serviceId(number: number): string {
  return `s${String(number).padStart(6, '0')}`
}

function nodeName(number: number): string {
  return `node${String(number).padStart(3, '0')}`
}
