import test from 'ava'
import type { Rule } from '../netlink/rtnetlink/rule.ts'
import { planReplies } from './reply-plan.ts'

const rule = (fields: Partial<Rule>): Rule => ({
  family: 'ipv4',
  table: 100,
  priority: 1_000,
  ...fields,
})
const SUBNET = rule({ priority: 16, protocol: 2, destination: '10.32.1.0/24', mark: 9, mask: 0 })
const ADDRESSES = ['127.0.0.1', '10.32.1.1', '192.0.2.1', '192.0.2.2'].map((address, link) => {
  return { address, link: link + 1 }
})

test('rules that do not plainly select an address of the host are not copied', (t) => {
  const source = '192.0.2.1/32'
  const rules = [
    ...['127.0.0.0/8', '10.0.0.0/8', '198.51.100.0/24'].map((other) => rule({ source: other })),
    rule({ source, inDevice: 'eth0' }),
    rule({ source, outDevice: 'eth0' }),
    rule({ source, mark: 1, mask: 1 }),
    rule({ source, hasOtherSelectors: true }),
  ]
  t.deepEqual(planReplies([SUBNET, ...rules], ADDRESSES).copies, [])
  t.deepEqual(planReplies([rule({ source })], ADDRESSES).copies, [], 'there are no containers')
})

test('copies keep the order and conditions of the rules, and avoid foreign marks', (t) => {
  const source = '192.0.2.0/24'
  const { copies, uplinks } = planReplies(
    [
      rule({ source, priority: 4, table: 254, suppressPrefixLength: 0 }),
      SUBNET,
      rule({ source, inDevice: 'lo', destination: '203.0.113.0/24' }),
      rule({ mark: 0xe000_0000, mask: 0xff00_0000 }),
    ],
    ADDRESSES,
  )
  const marked = { mark: 0xe100_0000, mask: 0xffff_ffff, protocol: 2 }
  t.deepEqual(copies, [
    rule({ ...marked, priority: 17, table: 254, suppressPrefixLength: 0 }),
    rule({ ...marked, destination: '203.0.113.0/24' }),
  ])
  t.deepEqual(
    uplinks,
    ADDRESSES.slice(2).map((entry) => ({ ...entry, mark: marked.mark })),
  )
})
