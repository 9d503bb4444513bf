/**
 * Sends real traffic through IPVS to the backends that are derived for `skein.locality`. The
 * replica `a` is at the node's site, and `b` and `c` are elsewhere.
 */
import assert from 'node:assert/strict'
import type { IpvsBalancer } from '../../src/network/ipvs/ipvs-balancer.ts'
import { FALLBACK_DRAIN_MS } from '../../src/network/servers/fallback-drains.ts'
import { Shops } from '../../src/network/testing/shops.ts'
import { shInNamespace, type Case } from './case.ts'
import { NODE_ADDRESS, bothFamilies, v6, type Topology } from './topology.ts'
import { PUBLISHED_PORT, VIP, withBalancer } from './traffic-cases.ts'

const TARGETS = [
  { host: VIP, port: 8_080 },
  { host: NODE_ADDRESS, port: PUBLISHED_PORT },
].flatMap(({ host, port }) => [host, v6(host)].map((address) => ({ host: address, port })))

export const LOCALITY_CASE: Case = {
  title: 'traffic stays at the site, falls back to another one and returns',
  run: (context) => withBalancer(context, checkLocality),
}

async function checkLocality(node: Topology, balancer: IpvsBalancer): Promise<void> {
  const shops = new Shops('prefer-site')
  const apply = async (): Promise<void> => {
    const ipv4 = (await shops.servers()).filter(({ id }) => !id.endsWith('/ipv6'))
    assert.deepEqual(await balancer.apply(ipv4.flatMap(bothFamilies)), [])
  }
  await apply()
  assert.equal(await answers(node, 'get'), 'a')
  assert.equal(await answers(node, 'datagram', 'first'), 'a')

  shops.setLink('near', 'none')
  await apply()
  assert.match(await answers(node, 'get', 'pool'), /^[bc ]+$/)
  assert.match(await answers(node, 'datagram', 'flow'), /^[bc ]+$/)

  shops.setLink('near', 'direct')
  await apply()
  assert.equal(await answers(node, 'get'), 'a')
  assert.match(await answers(node, 'get', 'pool'), /^[bc ]+$/, 'open connections drain')
  await shops.clock.advance(FALLBACK_DRAIN_MS)
  await apply()
  assert.equal(await answers(node, 'datagram', 'flow'), 'a')

  shops.setLocality('site')
  shops.setSite('near', 'west')
  await apply()
  const icmpErrors = (): string =>
    shInNamespace(node.node, 'nstat -asz IcmpOutDestUnreachs Icmp6OutDestUnreachs | tail -n +2')
  const before = icmpErrors()
  assert.equal(await answers(node, 'get'), 'ECONNREFUSED')
  assert.match(await answers(node, 'get', 'pool'), /^ECONN\w+( ECONN\w+)?$/)
  assert.equal(icmpErrors(), before, 'a refusal is a reset, which is not rate-limited')
  assert.equal(await answers(node, 'datagram', 'flow'), 'silence')
}

/**
 * Returns the distinct answers from all targets. A `connection` is kept for the next call. A
 * datagram is sent twice, because a flow may lose one when it moves.
 */
async function answers(
  node: Topology,
  type: 'get' | 'datagram',
  connection?: string,
): Promise<string> {
  const requests = TARGETS.map(async (target, index) => {
    if (connection === undefined) return node.client.request({ type: 'get', ...target })
    const request = { type, ...target, connection: `${connection}${index}` }
    if (type === 'datagram') await node.client.request(request)
    return node.client.request(request)
  })
  const names = (await Promise.all(requests)).map((text) => /^(?:error )?(\S+)/.exec(text)?.[1])
  return [...new Set(names.map(String))].toSorted().join(' ')
}
