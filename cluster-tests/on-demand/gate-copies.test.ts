/** The copies that a deployment makes after a migration, before it deploys the app. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { skeinOk, until } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { ApiClient } from '../../src/client/connection.ts'
import { copyVolumes } from '../../src/stack/gate-copies.ts'
import type { Machine } from '../harness/machine.ts'
import { WITH_STANDBY, untilPaired } from '../harness/pairs.ts'
import { AT_SITE, SITE_NEEDS, Site } from '../harness/site.ts'
import { IMAGE } from '../harness/swarm.ts'

const siteTest = testRequiring(...SITE_NEEDS).serial

const PORT = 8081
const SERVER = 'trap exit TERM; touch /data/index.html; httpd -f -h /data & wait'
const RARE_STANDBY = [...WITH_STANDBY, '--label', 'skein.standby.copy-interval=24h']
const RARE_COPY = [...AT_SITE, '--label', 'skein.volumes.copy=@yearly']

function createDatabase(site: Site, flags: readonly string[]): Promise<string> {
  return site.ok(
    ...['service', 'create', '--name', 'shop_db', ...flags, '--publish', `${PORT}:80`],
    ...['--label', 'com.docker.stack.namespace=shop', '--mount', 'src=data,dst=/data'],
    ...[IMAGE, 'sh', '-c', SERVER],
  )
}

async function migrate(site: Site, schema: string): Promise<void> {
  const { node, task } = await site.onlyContainer('shop_db')
  const command = ['sh', '-c', `echo ${schema} >/data/index.html`]
  await skeinOk(site.machine(node).daemon, 'exec', task, ...command)
}

/** Returns what was printed. */
async function copy(site: Site, signal = new AbortController().signal): Promise<string[]> {
  const lines: string[] = []
  const context = {
    client: new ApiClient(site.node(0).socket, 'deploy'),
    print: (line: string) => lines.push(line),
    warn: (text: string) => lines.push(`warning: ${text}`),
    now: Date.now,
    interruption: () => signal,
  }
  await copyVolumes(context, 'shop')
  return lines
}

function schemaOn(site: Site, { daemon }: Machine): Promise<string> {
  return until('the database', () => site.get(daemon.host, PORT), 90_000)
}

/** Deploys a database with a standby, a migration that writes to its volume, and an app. */
function deploy(site: Site, schema: string): Promise<string> {
  const common = { image: IMAGE, 'x-skein-templates': true }
  const services = {
    db: {
      ...common,
      command: ['sh', '-c', SERVER],
      environment: ['NODE={{.Node.Hostname}}', 'SERVICE={{.Service.Name}}', 'TASK={{.Task.ID}}'],
      ports: [`${PORT}:80`],
      volumes: ['data:/data'],
      deploy: { labels: { 'skein.standby': '5s', 'skein.standby.copy-interval': '24h' } },
    },
    migrate: {
      ...common,
      command: ['sh', '-c', `echo ${schema} >/data/index.html`],
      volumes: ['data:/data'],
      depends_on: ['db'],
    },
    app: {
      ...common,
      environment: { SCHEMA: schema },
      depends_on: { migrate: { condition: 'service_completed_successfully' } },
    },
  }
  const file = join(site.directory, 'compose.yml')
  writeFileSync(file, JSON.stringify({ name: 'shop', services, volumes: { data: {} } }))
  return site.ok('deploy', '-c', file)
}

siteTest('a standby that takes over right after a deployment has the new schema', async (t) => {
  await using site = await Site.formed({ size: 2, role: 'manager' })
  t.deepEqual(await copy(site), [])
  await deploy(site, 'v1')
  const { primary, standby } = await untilPaired(site, 'shop_db')

  t.regex(await deploy(site, 'v2'), /^Copying the volumes of shop_db\nUpdating service shop_app/m)
  await primary.cutPower()
  t.is(await schemaOn(site, standby), 'v2')
})

siteTest('a failover to a scheduled copy right after a migration has the new schema', async (t) => {
  await using site = await Site.formed({ size: 2, role: 'worker' })
  await createDatabase(site, RARE_COPY)
  for (const schema of ['v1', 'v2']) {
    await migrate(site, schema)
    t.deepEqual(await copy(site), ['Copying the volumes of shop_db'])
  }
  const { node } = await site.onlyContainer('shop_db')
  await site.machine(node).cutPower()
  t.is(await schemaOn(site, site.machine(node === 'n1' ? 'n2' : 'n1')), 'v2')
})

siteTest('a standby that is down delays the gate by a minute, with a warning', async (t) => {
  await using site = await Site.formed({ size: 2, role: 'worker' })
  await createDatabase(site, RARE_STANDBY)
  const { primary, standby } = await untilPaired(site, 'shop_db')
  await standby.cutPower()
  await migrate(site, 'v1')

  t.deepEqual(await copy(site, AbortSignal.timeout(1_000)), ['Copying the volumes of shop_db'])
  const startMs = performance.now()
  const [, warning = ''] = await copy(site)
  t.regex(warning, new RegExp(`standby of shop_db.1: node ${standby.name} does not answer`))
  t.true(performance.now() - startMs < 70_000)

  // A standby that returns in time gets its copy.
  const [lines] = await Promise.all([copy(site), standby.start()])
  t.deepEqual(lines, ['Copying the volumes of shop_db'])
  await primary.cutPower()
  t.is(await schemaOn(site, standby), 'v1')
})
