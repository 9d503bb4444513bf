/** A store with published services and their replicas, for load balancing tests. */
import { unlimitedClock } from '../../base/testing/until.ts'
import { silentLogger } from '../../base/log.ts'
import { seededRandom } from '../../base/random.ts'
import { Store } from '../../store/store.ts'
import {
  nodeDraft,
  serviceDraft,
  serviceSpec,
  taskDraft,
  writeTo,
} from '../../store/testing/fixtures.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { AllocatedPort } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Action, Draft } from '../../store/transactions/transaction.ts'
import { LOOPBACK, type TestBackend } from './conformance-peers.ts'
import { StreamDialer } from '../remote-dial.ts'
import { UserspaceBalancer } from '../userspace/balancer.ts'

/** The network options of the node `here`. */
export const OPTIONS = { nodeId: 'here', listenAddress: LOOPBACK }

/** A store with helper methods for writing test objects. */
export class ServiceFixture {
  readonly store = new Store()

  write(...actions: Action[]): void {
    writeTo(this.store, ...actions)
  }

  node(id: string, state: Node['status']['state'] = 'ready', fields: Partial<Node> = {}): void {
    const object = nodeDraft(id, { status: { state, message: '' }, ...fields })
    this.write({ type: 'create', table: 'nodes', object })
  }

  service(ports: readonly AllocatedPort[], id = 'web'): void {
    const object = { ...serviceDraft(id, serviceSpec(id)), endpoint: { ports, allocatedFor: 0 } }
    this.write({ type: 'create', table: 'services', object })
  }

  task(id: string, fields: Partial<Draft<Task>> = {}): void {
    const object = taskDraft(id, {
      serviceId: 'web',
      nodeId: 'here',
      address: '10.0.0.2',
      ports: [port(8080)],
      ...fields,
    })
    this.write({ type: 'create', table: 'tasks', object })
  }

  update(id: string, fields: Partial<Draft<Task>>): void {
    const { meta, ...task } = this.store.get('tasks', id) ?? fail(id)
    const object = { ...task, ...fields }
    this.write({ type: 'update', table: 'tasks', object, version: meta.version })
  }

  /** Adds a running task that listens on loopback, like those of the process executor. */
  process(peer: TestBackend, publishedPort: number, nodeId = 'here'): void {
    this.task(peer.name, {
      nodeId,
      ports: [port(publishedPort)],
      status: running([{ targetPort: 80, hostPort: peer.port }]),
    })
  }

  setSite(id: string, site: string | undefined): void {
    const { meta, ...node } = this.store.get('nodes', id) ?? fail(id)
    const Labels = site === undefined ? {} : { 'skein.site': site }
    const object = { ...node, spec: { ...node.spec, Labels } }
    this.write({ type: 'update', table: 'nodes', object, version: meta.version })
  }
}

/** Throws for a value that the test expected to exist. */
export function fail(name: string): never {
  throw new Error(`${name}: missing`)
}

/** Builds a published port, which defaults to TCP in ingress mode. */
export function port(publishedPort: number, fields: Partial<AllocatedPort> = {}): AllocatedPort {
  return { protocol: 'tcp', targetPort: 80, publishedPort, publishMode: 'ingress', ...fields }
}

/** Builds the status of a running task, optionally with its host port mappings. */
export function running(ports?: Task['status']['ports']): Task['status'] {
  const status = {
    state: 'running',
    timestamp: '2026-01-01T00:00:00Z',
    message: 'started',
  } as const
  return ports === undefined ? status : { ...status, ports }
}

/** Builds the status of a stopped task. */
export function ended(): Task['status'] {
  return { ...running(), state: 'shutdown', message: 'stopped' }
}

/** Creates the userspace driver, without a mesh by default. */
export function userspace(
  dialer = new StreamDialer(() => Promise.reject(new Error('no mesh'))),
): UserspaceBalancer {
  const random = seededRandom(1)
  const components = { clock: unlimitedClock, random, log: silentLogger, dialer }
  return UserspaceBalancer.create(components)
}
