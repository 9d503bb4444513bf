/**
 * Shared setup for the load balancer conformance suite: the driver, its environment, and the
 * backends and clients in it.
 */
import type { Socket } from 'node:net'
import type { ExecutionContext } from 'ava'
import { until } from '../../base/testing/until.ts'
import { at } from '../../base/assert.ts'
import { TestBackend, requestOnce, freePort, virtualServer } from './conformance-peers.ts'
import type { Topology, TestClient } from './conformance-peers.ts'
import type { Backend, LoadBalancer, VirtualServer } from '../interfaces.ts'

/** A conformance test case. */
export interface Case {
  readonly title: string
  /** Restricts the case to one kind of driver. */
  readonly only?: Topology['driver']
  readonly run: (t: ExecutionContext, fixture: Fixture) => Promise<void>
}

/** A fresh driver and its test environment. */
interface Fixture {
  readonly balancer: LoadBalancer
  readonly topology: Topology
}

/** Starts a backend on the topology's backend host with this index. */
export function startBackend(
  { topology }: Fixture,
  index: number,
  name: string,
  onClient?: (socket: Socket, name: string) => void,
): Promise<TestBackend> {
  return TestBackend.start(name, onClient, backendHost(topology, index))
}

export function backendHost({ backends }: Topology, index: number): Topology['backends'][number] {
  return at(backends, index % backends.length)
}

/** Builds a virtual server on the topology's listen address. */
export function buildServer(
  { topology }: Fixture,
  port: number,
  backends: readonly Backend[],
  protocol: 'tcp' | 'udp' = 'tcp',
): VirtualServer {
  return virtualServer(port, backends, protocol, topology.listenAddress)
}

/** Resolves once the client sees that the driver has closed its connection. */
export async function untilClosed({ topology }: Fixture, client: TestClient): Promise<void> {
  if (topology.driver === 'kernel') client.socket.write('who\n')
  await until('the connection is closed', () => client.closed)
}

/** Time allowed for a connection made just before a change to reach its backend. */
export const IN_FLIGHT_GRACE_MS = 20

/** Starts backends with the given names behind a new port. */
export async function publishBackends(
  t: ExecutionContext,
  fixture: Fixture,
  names: readonly string[],
): Promise<{
  port: number
  peers: TestBackend[]
  readonly set: (backends: Backend[]) => Promise<unknown>
}> {
  const peers = await Promise.all(names.map((name, index) => startBackend(fixture, index, name)))
  t.teardown(() => {
    for (const peer of peers) peer.stop()
  })
  const port = await freePort()
  const set = (backends: Backend[]): Promise<unknown> =>
    fixture.balancer.apply([buildServer(fixture, port, backends)])
  t.deepEqual(await set(peers.map((peer) => peer.backend())), [])
  return { port, peers, set }
}

/** Sends requests from `clients` concurrent loops until `stop` is called. */
export function startLoad(
  { topology }: Fixture,
  port: number,
  clients: number,
): {
  /** Resolves once `count` more requests have completed or failed. */
  more(count: number): Promise<void>
  /** Stops the loops and returns the errors of the failed requests. */
  stop(): Promise<readonly Error[]>
} {
  const stopping = new AbortController()
  let completed = 0
  const failed: Error[] = []
  const loops = Array.from({ length: clients }, async () => {
    while (!stopping.signal.aborted) {
      await requestOnce(port, topology.clients).catch((error: Error) => failed.push(error))
      completed += 1
    }
  })
  return {
    more(count) {
      const target = completed + count
      return until(`${count} more requests`, () => completed >= target)
    },
    async stop() {
      stopping.abort()
      await Promise.all(loops)
      return failed
    },
  }
}
