/** What happens to a pair's data when both nodes have run the task, or a daemon stays down. */
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { at } from '../../src/base/assert.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { TestHosts } from '../harness/hosts.ts'
import {
  DELAY_MS,
  JOURNAL_PORT,
  WITH_STANDBY,
  containersDuring,
  createJournal,
  readJournal,
  standbyOf,
  untilAdopted,
  untilPaired,
  untilTakenOver,
} from '../harness/pairs.ts'
import { AT_SITE, FLOATING_ADDRESS, SITE_NEEDS, Site } from '../harness/site.ts'
import { IMAGE } from '../harness/swarm.ts'
import { WebhookReceiver } from '../harness/webhook-receiver.ts'

const siteTest = testRequiring(...SITE_NEEDS).serial

const APP_PORT = 8082
const REQUESTS = 10
/** By then, a node without a daemon has offered its floating address to the others. */
const LEASE_OVER_MS = 50_000
const GRACE_TIMEOUT_MS = 240_000

const STORE = `trap exit TERM; echo $NODE >>/data/index.html; sync /data/index.html /data
httpd -f -h /data & wait`
/** Passes each request on to the store, and also polls it far more often by itself. */
const APP = `trap exit TERM; mkdir -p /dev/www/cgi-bin
printf '#!/bin/sh\\necho; wget -qO- http://store/' >/dev/www/cgi-bin/get; chmod +x /dev/www/cgi-bin/get
while :; do wget -qO- -T 1 http://store/ >/dev/null 2>&1; sleep 0.1; done &
httpd -f -h /dev/www & wait`

siteTest('requests through an app decide, and one command switches the branch', async (t) => {
  await using site = await Site.formed({ size: 2, role: 'manager' })
  const create = ['service', 'create', '--detach', '--network', 'back']
  await site.ok('network', 'create', '--driver', 'overlay', 'back')
  await site.ok(
    ...[...create, '--name', 'store', ...WITH_STANDBY, '--mount', 'src=store,dst=/data'],
    ...[IMAGE, 'sh', '-c', STORE],
  )
  await site.ok(
    ...[...create, '--name', 'app', ...AT_SITE, '--mode', 'global'],
    ...['--publish', `mode=host,published=${APP_PORT},target=80`, IMAGE, 'sh', '-c', APP],
  )
  const { primary, standby, container } = await untilPaired(site, 'store')
  const read = async () =>
    (await site.get(primary.daemon.host, APP_PORT, '/cgi-bin/get')).split('\n')
  await until('the app', async () => (await read())[0] === primary.name)

  site.lan.split(standby.index)
  await untilTakenOver(site, 'store', standby)
  for (let count = 0; count < REQUESTS; count += 1) await read()
  // The store on the standby now gets only the polls of its own app.
  await containersDuring(site, 'store', () => undefined)
  site.lan.merge(standby.index)
  t.deepEqual((await untilAdopted(site, 'store')).container, container)

  const [, kept = ''] = await site.untilOutput(/take over on \S+ with --from (\S+);/, 'status')
  t.regex(await site.ok('status'), /no client is known to have used that data/)
  const refused = await skein(standby.daemon, 'task', 'take-over', '--from', 'other', 'store')
  t.regex(refused.stderr, /no kept volume "other" for the task; it has store-kept-/)
  await skeinOk(standby.daemon, 'task', 'take-over', '--from', kept, 'store')
  t.is((await untilAdopted(site, 'store')).primary, standby)
  t.deepEqual(await read(), [primary.name, standby.name, standby.name])

  const back = new RegExp(`take over on ${primary.name} with --from (\\S+);.*: skein volume rm `)
  const newer = at(await site.untilOutput(back, 'status'), 1)
  await skeinOk(primary.daemon, 'task', 'take-over', '--from', newer, 'store')
  t.is((await untilAdopted(site, 'store')).primary, primary)
  t.deepEqual(await read(), [primary.name, primary.name])

  await site.untilOutput(/lacks the writes that \S+ accepted from \d{4}-/, 'status')
  for (const { daemon } of site.machines) {
    const names = (await skeinOk(daemon, 'volume', 'ls', '--quiet')).split('\n')
    await skeinOk(daemon, 'volume', 'rm', ...names.filter((name) => name.includes('-kept-')))
  }
  await until('a status without problems', () => site.ok('status', '--check'))
})

siteTest('a container without a daemon serves through all nodes, until it hangs', async (t) => {
  await using site = await Site.formed({ size: 2, role: 'worker' })
  const { primary, standby, container } = await createJournal(site)

  await primary.killDaemon()
  await site.untilOutput(new RegExp(`${primary.name} +Down`), 'node', 'ls')
  t.deepEqual(await containersDuring(site, 'journal', () => undefined), [container])
  t.is(await site.get(standby.daemon.host, JOURNAL_PORT), primary.name)
  t.like(await standbyOf(standby, 'journal'), { PrimaryState: 'running', State: 'ready' })

  process.kill(container.pid, 'SIGSTOP')
  const hasTakenOver = async () => (await standbyOf(standby, 'journal'))?.Primary === standby.name
  await until('the takeover', hasTakenOver, GRACE_TIMEOUT_MS)
  process.kill(container.pid, 'SIGCONT')
  t.deepEqual(await readJournal(site, standby), [primary.name, standby.name])
})

siteTest(
  'a lone manager sends an alert about the writes that a takeover left behind',
  async (t) => {
    await using site = await Site.formed({ size: 2, role: 'manager' })
    const client = site.machines.length
    using receiver = await WebhookReceiver.start(
      at(site.lan.addresses, client),
      TestHosts.inside(at(site.lan.names, client)),
    )
    await site.ok('alert', 'add', '--for', '1h', '--webhook', receiver.origin)
    const { primary, standby } = await createJournal(site)

    await primary.cutPower()
    t.like(await receiver.untilReceived({ kind: 'standby-rollback' }), {
      subject: 'journal',
      reporter: standby.name,
    })
  },
)

testRequiring(...SITE_NEEDS, 'keepalived').serial(
  'the floating address stays with a host port that has lost only its daemon',
  async (t) => {
    await using site = await Site.formed({ size: 2, role: 'manager' })
    await site.shareAddress()
    await site.ok(
      ...['service', 'create', '--detach', '--name', 'store', ...WITH_STANDBY],
      ...[
        '--mount',
        'src=store,dst=/data',
        '--publish',
        `mode=host,published=${APP_PORT},target=80`,
      ],
      ...[IMAGE, 'sh', '-c', STORE],
    )
    const { primary, container } = await untilPaired(site, 'store')
    await until('the port', () => site.get(FLOATING_ADDRESS, APP_PORT))

    await primary.killDaemon()
    for (let waitedMs = 0; waitedMs < LEASE_OVER_MS; waitedMs += 2 * DELAY_MS) {
      t.deepEqual(await containersDuring(site, 'store', () => undefined), [container])
      t.is(await site.get(FLOATING_ADDRESS, APP_PORT), primary.name)
    }
  },
)
