/**
 * Guest program, run by ava. It runs the load balancer conformance suite against the IPVS driver.
 */
import test from 'ava'
import { at } from '../../src/base/assert.ts'
import { systemClock } from '../../src/base/clock.ts'
import { silentLogger } from '../../src/base/log.ts'
import { testLoadBalancer } from '../../src/network/testing/conformance.ts'
import { IpvsBalancer } from '../../src/network/ipvs/ipvs-balancer.ts'
import { loadNative, type Native } from '../../src/host/addon.ts'
import { makeKernelTopology } from '../../src/network/testing/kernel-topology.ts'
import type { KernelTopology } from '../../src/network/testing/kernel-topology.ts'
import { sh } from './case.ts'
import { openMarks } from './marks.ts'

const IPV6_SUFFIX = ', in IPv6'
const topologies: KernelTopology[] = []
const topology = (): KernelTopology => at(topologies, 0)

function native(): Native {
  const load = loadNative()
  if (load.type === 'absent') throw new Error(load.reason)
  return load.native
}

async function open(): Promise<IpvsBalancer> {
  const { netns } = topology()
  const marks = await openMarks(native(), netns)
  const components = { native: native(), clock: systemClock, log: silentLogger, marks }
  return IpvsBalancer.open(components, { netns })
}

test.before(async () => {
  // Load IPv6 first. On some kernels it is a module, and nothing else loads it before its sysctls
  // are written.
  sh('modprobe -q ipv6 || true')
  topologies.push(await makeKernelTopology(native(), 2))
})
testLoadBalancer(test, open, { driver: 'kernel', topology })
testLoadBalancer(test, open, {
  driver: 'kernel',
  topology: () => topology().ipv6,
  suffix: IPV6_SUFFIX,
})
