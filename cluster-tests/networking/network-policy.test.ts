/** Checks the network rules of `docs/reference/policy.md` with real daemons on two hosts. */
import { testRequiring } from '../../src/base/testing/needs.ts'
import { scrape } from '../harness/metrics.ts'
import { DOCUMENTED_POLICY, EXPECTED_RESULTS, PolicySwarm } from '../harness/policy-swarm.ts'

const kernelTest = testRequiring('namespaces', 'nftables').serial

/** Adds up a counter over both nodes. */
async function count({ swarm }: PolicySwarm, kind: string, rule: string, direction: string) {
  const name = `skein_network_policy_${kind}_packets_total`
  const scrapes = await Promise.all(swarm.daemons.map(scrape))
  return scrapes.reduce((sum, metrics) => sum + metrics.value(name, { rule, direction }), 0)
}

kernelTest('network rules allow, refuse and count connections as documented', async (t) => {
  await using site = await PolicySwarm.start()
  await site.untilAllAllowed()
  t.deepEqual([site.tables(0), site.tables(1)], [[], []])

  await site.apply(DOCUMENTED_POLICY)
  await site.untilTables(2)
  t.deepEqual(await site.results(), EXPECTED_RESULTS)
  t.is(await count(site, 'dropped', 'data', 'incoming'), 11)
  t.is(await count(site, 'dropped', 'web-egress', 'outgoing'), 6)

  await site.removePolicy()
  await site.untilTables(0)

  await site.apply({
    network: DOCUMENTED_POLICY.network.map((rule) => ({ ...rule, mode: 'warn' })),
  })
  await site.untilTables(2)
  t.deepEqual(new Set(Object.values(await site.results()).flat()), new Set(['allowed']))
  t.true((await count(site, 'warned', 'data', 'incoming')) >= 11)
  t.true((await count(site, 'warned', 'web-egress', 'outgoing')) >= 6)
})
