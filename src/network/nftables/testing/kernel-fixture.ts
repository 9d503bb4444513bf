/**
 * Shared helpers for the nftables driver's tests: one kernel topology per test file, a driver on
 * it, and virtual servers whose backends need not exist. The tests are skipped without root or the
 * addon.
 */
import test from 'ava'
import { at } from '../../../base/assert.ts'
import { systemClock, type Clock } from '../../../base/clock.ts'
import { silentLogger } from '../../../base/log.ts'
import { testUnless } from '../../../base/testing/needs.ts'
import { virtualServer } from '../../testing/conformance-peers.ts'
import { decodeConnection, dumpConnections } from '../../netlink/netfilter/conntrack.ts'
import type { Connection } from '../../netlink/netfilter/conntrack.ts'
import { NetlinkSocket } from '../../netlink/socket.ts'
import { missingKernelSupport, loadedNative } from '../../netlink/testing/sandbox.ts'
import type { Backend, VirtualServer } from '../../interfaces.ts'
import { makeKernelTopology, type KernelTopology } from '../../testing/kernel-topology.ts'
import { NftablesBalancer } from '../balancer.ts'

/** Name of the table that the tests use. */
export const TABLE = 'skein_12345678_lb'
/** The virtual address that `vipServer` uses. */
export const VIP = '10.96.0.10'

/** Declares a serial kernel test, which is skipped if its prerequisites are missing. */
export const kernelTest = testUnless(missingKernelSupport).serial

/**
 * Returns a getter for a topology that all tests in a file share. It is created before the first
 * test and removed after the last.
 */
export function sharedTopology(): () => KernelTopology {
  const topologies: KernelTopology[] = []
  if (missingKernelSupport === undefined) {
    test.before(async () => {
      topologies.push(await makeKernelTopology(loadedNative(), 2))
    })
    test.after.always(() => topologies[0]?.remove())
  }
  return () => at(topologies, 0)
}

/** Opens a driver in the namespace of the topology's node. */
export function openDriver(
  { netns }: { readonly netns: string },
  clock: Clock = systemClock,
): Promise<NftablesBalancer> {
  return NftablesBalancer.open(
    { native: loadedNative(), clock, log: silentLogger },
    { table: TABLE, netns },
  )
}

/** Returns a backend that need not exist. Its flows can still be counted. */
export function fakeBackend(index: number, weight = 1): Backend {
  const address = `10.32.${index % 2}.${20 + index}`
  return { taskId: `task${index}`, nodeId: 'here', local: true, address, port: 0, weight }
}

/** Returns a server for every port of a service's virtual address. */
export function vipServer(backends: readonly Backend[], scheduler?: 'mh'): VirtualServer {
  const affinity = scheduler === undefined ? {} : { scheduler }
  return { id: 'service/net', protocol: 'any', address: VIP, port: 0, ...affinity, backends }
}

/** Returns a server for a TCP port that is published on all of the node's addresses. */
export function portServer(port: number, backends: readonly Backend[]): VirtualServer {
  return virtualServer(port, backends, 'tcp', '0.0.0.0')
}

/** Returns a node's tracked connections to the virtual address, for one backend or for all. */
export async function flowsToVip(
  { netns }: { readonly netns: string },
  from: { readonly replySource?: string } = {},
): Promise<Connection[]> {
  const options = { protocol: 'netfilter', netns } as const
  await using socket = await NetlinkSocket.open(loadedNative(), options)
  const messages = await socket.dump(dumpConnections({ family: 'ipv4', ...from }))
  return messages.map(decodeConnection).filter(({ original }) => original.destination === VIP)
}
