/**
 * A site runs PostgreSQL with a standby, and a web app that queries it, behind a floating address.
 * Each machine loses power in turn while a client inserts rows, with no quorum and no operator.
 */
import { existsSync, globSync, readFileSync, writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import type { ExecutionContext } from 'ava'
import { until } from '../../scripts/daemon-process.ts'
import { isSwarmError } from '../../src/base/errors.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { TASK_PURPOSE } from '../../src/cluster/keys/task-secrets.ts'
import { NODE_KEY_FILE } from '../../src/cluster/swarm-directory.ts'
import { unsealForNode } from '../../src/identity/node-encryption.ts'
import type { TaskRecord } from '../../src/runtime/task-directory.ts'
import { findFilesContaining } from '../harness/disk-search.ts'
import type { Machine } from '../harness/machine.ts'
import {
  WITH_STANDBY,
  containersDuring,
  untilAdopted,
  untilPaired,
  untilTakenOver,
} from '../harness/pairs.ts'
import * as postgres from '../harness/postgres.ts'
import { AT_SITE, FLOATING_ADDRESS, SITE_NEEDS, Site } from '../harness/site.ts'
import type { SiteContainer } from '../harness/site.ts'
import { IMAGE } from '../harness/swarm.ts'

const siteTest = testUnless(
  postgres.missingPostgres ?? firstMissing(...SITE_NEEDS, 'keepalived'),
).serial

/** Answers `/cgi-bin/last` with the highest number in the database, which it finds by name. */
const WEB_APP = `mkdir -p /dev/www/cgi-bin; cd /dev/www
export PGPASSWORD=$(cat /run/secrets/password) PGCONNECT_TIMEOUT=2
echo '#!/bin/sh
printf "Content-Type: text/plain\\r\\n\\r\\n"
${postgres.PSQL} -AtX -h db -U postgres -c "select max(n) from numbers"' >cgi-bin/last
chmod +x cgi-bin/last; trap exit TERM; httpd -f & wait`

const psql = (site: Site): readonly string[] =>
  postgres.psqlCommand(FLOATING_ADDRESS, site.onClient)

function sql(site: Site, statement: string): Promise<string> {
  return until(statement, () => postgres.sql(statement, psql(site)))
}

async function deploy(site: Site, ...databaseFlags: readonly string[]): Promise<void> {
  await site.shareAddress(site.machines.slice(0, 2))
  writeFileSync(join(site.directory, 'password'), postgres.PASSWORD)
  await site.ok('secret', 'create', 'password', join(site.directory, 'password'))
  await site.ok('network', 'create', '--driver', 'overlay', 'shop')
  const create = ['service', 'create', '--detach', '--network', 'shop', '--secret', 'password']
  const password = ['--env', 'POSTGRES_PASSWORD_FILE=/run/secrets/password']
  await site.ok(...create, ...WITH_STANDBY, ...databaseFlags, ...postgres.serviceFlags(password))
  await site.ok(
    ...[...create, '--name', 'web', '--mode', 'global', '--publish', '80:80', ...AT_SITE],
    ...['--constraint', 'node.hostname!=n3', ...postgres.hostMounts(), IMAGE, 'sh', '-c', WEB_APP],
  )
  await sql(site, 'create table if not exists numbers (n int primary key)')
  await untilAdopted(site, 'db')
}

async function storedRows(site: Site): Promise<Set<number>> {
  return new Set((await sql(site, 'select n from numbers')).trim().split('\n').map(Number))
}

/** Cuts the primary's power after a copy, boots it again, and returns the new container. */
async function failOver(
  t: ExecutionContext,
  site: Site,
  client: postgres.Client,
): Promise<SiteContainer> {
  const { primary, standby, container: old } = await untilPaired(site, 'db')
  await client.untilMoreRows()
  // A copy that has a marker file must also have all the rows that were stored before it.
  const markers = new Map<string, ReadonlySet<number>>()
  const copiedRows = (): ReadonlySet<number> | undefined =>
    [...markers].findLast(([name]) => existsSync(standby.path('volumes/db', name)))?.[1]
  await until(
    'the next copy',
    async () => {
      const name = `${old.task}-${markers.size}`
      markers.set(name, await storedRows(site))
      await sql(site, `copy (select pg_sleep(1)) to '/data/${name}'`)
      return copiedRows()
    },
    postgres.TIMEOUT_MS,
  )
  await sql(site, `copy (select 1) to '/data/${old.task}-last'`)
  primary.disk.sync()

  client.longestGapMs = 0
  await primary.cutPower()
  const rowsAtCut = client.acknowledged.length
  const container = await untilTakenOver(site, 'db', standby)
  await client.untilMoreRows()
  const [copied = new Set<number>(), stored] = [copiedRows(), await storedRows(site)]
  t.true(copied.size > 0)
  t.deepEqual([...copied.difference(stored)], [])
  const gap = (client.longestGapMs / 1000).toFixed(1)
  t.log(`${primary.name} lost power: ${copied.size} rows in the last copy, ${gap} s without writes`)
  const newest = client.acknowledged.at(-1) ?? Infinity
  await until('the web app to show the new rows', async () => {
    return Number(await site.get(FLOATING_ADDRESS, 80, '/cgi-bin/last')) >= newest
  })

  // The branch that clients have used more continues, so the new one must be clearly ahead.
  const rowsLeftBehind = rowsAtCut - copied.size
  await until(
    'the new branch to have more rows than the old one',
    () => Promise.resolve(client.acknowledged.length - rowsAtCut > 2 * rowsLeftBehind),
    postgres.TIMEOUT_MS,
  )
  t.deepEqual(await containersDuring(site, 'db', () => primary.start()), [container])
  await untilPaired(site, 'db')
  const marker = `${old.task}-last`
  if (!existsSync(primary.path('volumes', keptVolume(primary), marker))) {
    const found = globSync(site.machines.map((machine) => machine.path('volumes/*', marker)))
    t.log(primary.daemon.log())
    t.fail(`${keptVolume(primary)} lacks the last write, which is in: ${found.join(', ')}`)
  }
  return container
}

function keptVolume(machine: Machine): string {
  return basename(globSync(machine.path('volumes/db-kept-*')).toSorted().at(-1) ?? 'none')
}

async function untilKeptDataIsReported(site: Site): Promise<void> {
  for (const machine of site.machines.slice(0, 2)) {
    await site.untilOutput(new RegExp(keptVolume(machine)), 'status')
  }
}

/** Whether a machine's own key decrypts any of the secret keys that the site's tasks carry. */
function hasSecretKey(site: Site, machine: Machine): boolean {
  const seed = readFileSync(machine.path('swarm', NODE_KEY_FILE))
  return globSync(site.machines.map((owner) => owner.path('tasks/*/task.json')))
    .map((path) => JSON.parse(readFileSync(path, 'utf8')) as TaskRecord)
    .flatMap(({ task }) => Object.values(task.secretKeys ?? {}))
    .some((key) => {
      try {
        return unsealForNode(seed, TASK_PURPOSE, Buffer.from(key, 'base64')).length > 0
      } catch (error) {
        if (isSwarmError(error, 'STORAGE_CORRUPT')) return false
        throw error
      }
    })
}

function checkSecret(t: ExecutionContext, site: Site, { pid }: SiteContainer): void {
  const third = site.machine('n3')
  // The search finds the secret where it belongs, and can read the third worker's replica.
  t.is(findFilesContaining(postgres.PASSWORD, `/proc/${pid}/root/run/secrets`).length, 1)
  t.notDeepEqual(findFilesContaining('skein.standby', third.disk.path), [])
  for (const text of [postgres.PASSWORD, btoa(postgres.PASSWORD)]) {
    t.deepEqual(findFilesContaining(text, third.disk.path), [])
  }
  t.deepEqual(
    site.machines.map((machine) => hasSecretKey(site, machine)),
    [true, true, false],
  )
}

siteTest('two managers lose power in turn, and no row from before the last copy', async (t) => {
  await using site = await Site.formed({ size: 2, role: 'manager' })
  await deploy(site)
  await using client = new postgres.Client(psql(site))
  for (const _ of site.machines) {
    const container = await failOver(t, site, client)
    t.deepEqual((await untilAdopted(site, 'db')).container, container)
  }
  await untilKeptDataIsReported(site)
})

siteTest(
  'two workers lose power in turn while offline, and healing restarts nothing',
  async (t) => {
    await using site = await Site.formed({ size: 3, role: 'worker' })
    await deploy(site, '--label', 'skein.standby.copy-interval=10s')
    await site.ok(
      ...['service', 'create', '--name', 'report', '--mode', 'replicated-job', ...AT_SITE],
      ...['--mount', 'src=db,dst=/data', IMAGE, 'sh', '-c', 'echo $NODE >/data/report'],
    )
    await using client = new postgres.Client(psql(site))
    site.setUplink('down')
    // After an odd number of takeovers, the manager has to adopt the standby.
    await failOver(t, site, client)
    await failOver(t, site, client)
    const container = await failOver(t, site, client)

    const web = site.containers('web')
    const heal = async (): Promise<void> => {
      site.setUplink('up')
      await site.untilReady(site.node(0), site.daemons.length)
      await untilAdopted(site, 'db')
    }
    t.deepEqual(await containersDuring(site, 'db', heal), [container])
    t.deepEqual(site.containers('web'), web)
    await untilKeptDataIsReported(site)
    await site.ok('service', 'run', 'report')
    t.is((await sql(site, "select pg_read_file('/data/report')")).trim(), container.node)
    checkSecret(t, site, container)
  },
)
