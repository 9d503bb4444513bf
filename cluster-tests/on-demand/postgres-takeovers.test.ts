/**
 * The faults in which a takeover could cost more data than the fault itself. A client on another
 * machine keeps inserting rows into PostgreSQL through the floating address, and each test counts
 * the acknowledged rows that have left the service once the pair has settled.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { ExecutionContext } from 'ava'
import { until } from '../../scripts/daemon-process.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import {
  WITH_STANDBY,
  containersDuring,
  untilAdopted,
  untilNewCopy,
  untilTakenOver,
  type TestPair,
} from '../harness/pairs.ts'
import * as postgres from '../harness/postgres.ts'
import { FLOATING_ADDRESS, SITE_NEEDS, Site } from '../harness/site.ts'

const siteTest = testUnless(
  postgres.missingPostgres ?? firstMissing(...SITE_NEEDS, 'keepalived'),
).serial

/** The length of the switch's outage. */
const CUT_OFF_MS = 40_000
/** The branch that must win gets this many times the other's rows. */
const LEAD_FACTOR = 5

const psql = (site: Site, host = FLOATING_ADDRESS): readonly string[] =>
  postgres.psqlCommand(host, site.onClient)

async function deploy(site: Site): Promise<TestPair> {
  await site.shareAddress()
  const flags = [...WITH_STANDBY, '--label', 'skein.standby.copy-interval=10s']
  const password = ['--env', `POSTGRES_PASSWORD=${postgres.PASSWORD}`]
  await site.ok('service', 'create', '--detach', ...flags, ...postgres.serviceFlags(password))
  // This also makes the client a known neighbour of both machines.
  for (const { daemon } of site.machines) {
    const statement = 'create table if not exists numbers (n int primary key)'
    await until('the table', () => postgres.sql(statement, psql(site, daemon.host)))
  }
  return untilAdopted(site, 'db')
}

/** Returns the rows from before a copy. The client has written more by then. */
async function copiedRows(client: postgres.Client, { standby }: TestPair): Promise<number[]> {
  await client.untilMoreRows()
  const rows = [...client.acknowledged]
  await untilNewCopy(standby, 'db')
  await client.untilMoreRows()
  return rows
}

async function writeMore(client: postgres.Client, count: number): Promise<void> {
  const total = client.acknowledged.length + count
  while (client.acknowledged.length < total) await client.untilMoreRows()
}

/** Waits until the pair has settled, and prints and returns the rows that have left the service. */
async function lostRows(
  t: ExecutionContext,
  site: Site,
  client: postgres.Client,
): Promise<Set<number>> {
  await untilAdopted(site, 'db')
  await client.untilMoreRows()
  const acknowledged = new Set(client.acknowledged)
  const text = await until('the rows', () => postgres.sql('select n from numbers', psql(site)))
  const lost = acknowledged.difference(new Set(text.trim().split('\n').map(Number)))
  const gap = (client.longestGapMs / 1000).toFixed(1)
  t.log(`${lost.size} of ${acknowledged.size} rows left the service; longest pause ${gap} s`)
  return lost
}

siteTest(
  'after power cuts in turn, only the rows of the short takeover are set aside',
  async (t) => {
    await using site = await Site.formed({ size: 2, role: 'manager' })
    const pair = await deploy(site)
    const { primary, standby } = pair
    await using client = new postgres.Client(psql(site))
    await copiedRows(client, pair)

    // The standby may be serving before the primary's disk has been released.
    const first = client.acknowledged.length
    await primary.cutPower()
    await untilTakenOver(site, 'db', standby)
    await client.untilMoreRows()
    await standby.cutPower()
    const onStandby = new Set(client.acknowledged.slice(first))
    await primary.start()
    const container = await site.onlyContainer('db', primary)
    await writeMore(client, LEAD_FACTOR * onStandby.size)
    await standby.start()

    t.log(`the standby acknowledged ${onStandby.size} rows`)
    t.is((await lostRows(t, site, client)).difference(onStandby).size, 0)
    t.deepEqual(site.containers('db'), [container])
    await site.untilOutput(/db-kept-/, 'status')
  },
)

siteTest('no row is lost if the primary’s daemon is killed, and is back after 10 s', async (t) => {
  await using site = await Site.formed({ size: 2, role: 'manager' })
  const pair = await deploy(site)
  await using client = new postgres.Client(psql(site))
  await copiedRows(client, pair)

  const containers = await containersDuring(site, 'db', () => pair.primary.killDaemon())
  await pair.primary.start()

  t.is((await lostRows(t, site, client)).size, 0)
  t.deepEqual(containers, [pair.container])
  t.deepEqual(site.containers('db'), [pair.container])
})

siteTest('no row from before or during the outage of the standby’s switch is lost', async (t) => {
  await using site = await Site.formed({ size: 2, role: 'manager' })
  const pair = await deploy(site)
  await using client = new postgres.Client(psql(site))
  await copiedRows(client, pair)

  site.lan.split(pair.standby.index)
  await Promise.all([untilTakenOver(site, 'db', pair.standby), sleep(CUT_OFF_MS)])
  await client.untilMoreRows()
  const onPrimary = new Set(client.acknowledged)
  site.lan.merge(pair.standby.index)

  // The floating address may lead to the standby's branch until the two daemons have reconnected.
  t.is((await lostRows(t, site, client)).intersection(onPrimary).size, 0)
  t.deepEqual(site.containers('db'), [pair.container])
})

siteTest('a primary whose switch is cut off loses only the rows since its last copy', async (t) => {
  await using site = await Site.formed({ size: 2, role: 'manager' })
  const pair = await deploy(site)
  await using client = new postgres.Client(psql(site))
  const copied = await copiedRows(client, pair)

  site.lan.split(pair.primary.index)
  await until('a second container', () => Promise.resolve(site.containers('db').length === 2))
  const uncopied = new Set(client.acknowledged.slice(copied.length))
  const container = await untilTakenOver(site, 'db', pair.standby)
  await writeMore(client, LEAD_FACTOR * uncopied.size)
  site.lan.merge(pair.primary.index)

  t.is((await lostRows(t, site, client)).difference(uncopied).size, 0)
  t.deepEqual(site.containers('db'), [container])
  await site.untilOutput(/db-kept-/, 'status')
})
