/** The timeline and its alerts on machines that lose their power, their uplink and their clock. */
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { testRequiring, testUnless } from '../../src/base/testing/needs.ts'
import { TestHosts } from '../harness/hosts.ts'
import { earlierRelease } from '../harness/releases.ts'
import { AT_SITE, SITE_NEEDS, Site } from '../harness/site.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'
import { timelineOf, untilEntries } from '../harness/timeline.ts'
import { WebhookReceiver } from '../harness/webhook-receiver.ts'
import { CLOCK_AT_1970, FROM_SOURCES } from '../harness/wrong-clock.ts'

const test = testRequiring(...SITE_NEEDS).serial

/** Starts a receiver beyond the site's uplink. */
async function addWebhook(site: Site): Promise<WebhookReceiver> {
  const { address, namespace } = site.outside
  const receiver = await WebhookReceiver.start(address, TestHosts.inside(namespace))
  await site.ok('alert', 'add', '--webhook', receiver.origin)
  return receiver
}

function restartAlerts({ alerts }: WebhookReceiver): string[] {
  const firing = alerts.filter(
    ({ kind, status }) => kind === 'unclean-restart' && status === 'firing',
  )
  return [...new Map(firing.map(({ id, subject }) => [id, subject])).values()].toSorted()
}

function untilGreen(site: Site): Promise<boolean> {
  const check = async () => (await skein(site.node(0), 'status', '--check')).code === 0
  return until('a green status', check, 120_000)
}

test('a night with a deployment, a crash loop and a power cut of the whole site', async (t) => {
  await using site = await Site.formed({ size: 3, role: 'manager' })
  using receiver = await addWebhook(site)
  const [n1, n2, n3] = [site.machine('n1'), site.machine('n2'), site.machine('n3')]
  const run = (line: string, ...rest: string[]) => site.ok(...line.split(' '), ...rest)
  const fast = '--stop-grace-period 0s --update-monitor 1s --restart-delay 1s'
  await run(`service create --name web --replicas 2 ${fast} ${IMAGE}`)
  await run(`image tag ${IMAGE} hello:2`)
  await run('service update --image hello:2 web')
  const script = 'test -n "$TOKEN" && exec sleep 9999; exit 3'
  await run(
    `service create -d --name importer ${fast} --constraint node.hostname==n2 ${IMAGE} sh -c`,
    script,
  )
  await untilEntries(n1.daemon, 'service=importer&kind=crash-loop')

  site.setUplink('down')
  await Promise.all(site.machines.map((machine) => machine.cutPower()))
  await n1.start()
  await until(
    'n1 to record that it is alone',
    async () => {
      return (await timelineOf(n1.daemon, 'kind=quorum-lost,no-leader')).Entries.length > 0
    },
    60_000,
  )
  const alone = await skein(n1.daemon, 'timeline')
  t.regex(alone.stdout, /service-updated[^]*power-cut/)
  t.regex(alone.stderr, /the entries of n2 and n3 are missing/)
  await Promise.all([n2.start(), n3.start()])
  await until(
    'the alerts to be queued',
    async () => {
      const [webhook] = await n1.call<{ Queued: number }[]>('GET', '/skein/alerts')
      return (webhook?.Queued ?? 0) >= 3
    },
    60_000,
  )
  t.deepEqual(receiver.alerts, [])
  site.setUplink('up')
  await untilEntries(n1.daemon, 'kind=task-crashed', 2)
  await run('service update --env-add TOKEN=hunter2 importer')
  await untilEntries(n1.daemon, 'kind=crash-loop', 2)
  await until('three alerts', () => Promise.resolve(restartAlerts(receiver).length >= 3), 120_000)
  await untilGreen(site)
  await until(
    'every problem to end',
    async () => !(await run('timeline')).includes('ongoing'),
    120_000,
  )

  const output = await run('timeline --since 12h')
  t.log(output)
  t.notRegex(output, /hunter2/)
  t.is(await skeinOk(n3.daemon, 'timeline', '--since', '12h'), output)
  const subjects = async (kind: string) =>
    (await run(`timeline --kind ${kind} --format {{.Subject}}`)).split('\n').toSorted()
  t.deepEqual(await subjects('power-cut'), ['n1', 'n2', 'n3'])
  t.deepEqual(await subjects('service-created'), ['importer', 'web'])
  t.deepEqual(await subjects('update-completed'), ['importer', 'web'])
  t.deepEqual(await subjects('crash-loop'), ['importer', 'importer'])
  t.deepEqual(await subjects('task-crashed'), ['importer', 'importer'])
  t.deepEqual(restartAlerts(receiver), ['n1', 'n2', 'n3'])
})

test('workers record failovers, an OOM kill and a full disk, and a reboot sends no alert', async (t) => {
  await using site = await Site.formed({ size: 2, role: 'worker' })
  using receiver = await addWebhook(site)
  const hq = site.node(0)
  const create = (flags: string, ...command: string[]) =>
    site.ok('service', 'create', ...flags.split(' '), ...AT_SITE, IMAGE, ...command)
  await create('--name db --label skein.standby=5s --mount src=data,dst=/data')
  const [, primary = '', standby = ''] = await site.untilOutput(
    /running on (\w+); standby on (\w+): ready/,
    'status',
  )
  const [first, second] = [site.machine(primary), site.machine(standby)]
  await site.ok('node', 'update', '--availability', 'pause', standby)
  await create('--name cache --label skein.volumes.failover-delay=1s --mount src=cache,dst=/data')
  await site.ok('node', 'update', '--availability', 'active', standby)
  await site.untilOutput(/standby on \w+: ready/, 'status')

  await first.cutPower()
  const kinds = 'kind=standby-takeover,volume-failover,node-down'
  await until(
    'the failovers',
    async () => (await timelineOf(hq, kinds)).Entries.length >= 3,
    120_000,
  )
  await first.start()
  await receiver.untilReceived({ kind: 'unclean-restart', subject: primary }, 60_000)
  await create('-d --name hog --limit-memory 8M --restart-condition none', 'tail', '/dev/zero')
  t.like(await untilEntries(hq, 'kind=oom-kill,task-crashed'), [
    { Kind: 'oom-kill', Subject: 'hog' },
  ])

  second.disk.fill()
  await second.daemon.kill('SIGTERM')
  await second.cutPower()
  await second.start()
  await skeinOk(second.daemon, 'timeline')
  second.disk.free()
  t.like(await untilEntries(hq, 'kind=reboot,power-cut', 2), [
    { Kind: 'power-cut', Subject: primary },
    { Kind: 'reboot', Subject: standby },
  ])
  await untilEntries(hq, `kind=node-down&node=${primary}`, 2)
  t.log(await site.ok('timeline'))
  t.like((await timelineOf(hq, 'kind=standby-takeover')).Entries[0], {
    Node: standby,
    Subject: 'db',
  })
  t.like((await timelineOf(hq, 'kind=volume-failover')).Entries, [{ Subject: 'cache' }])
  t.deepEqual(restartAlerts(receiver), [primary])
})

test('the entries of a worker whose clock shows 1970 get the right times', async (t) => {
  await using swarm = new TestSwarm(2, 248, [{}, { env: CLOCK_AT_1970, program: FROM_SOURCES }])
  const startedMs = Date.now()
  await swarm.start()
  await swarm.form(1)
  const [entry] = await untilEntries(
    swarm.node(0),
    `kind=daemon-started&node=${swarm.node(1).options.name}`,
  )
  t.true(Date.parse(entry?.Time ?? '') >= startedMs - 1_000, entry?.Time)
  // The worker itself knows only its time floor, and marks the time as uncertain.
  t.regex((await skein(swarm.node(1), 'timeline')).stdout, /^2\d{3}-.*\? .*daemon-started/m)
})

const previous = earlierRelease('0.3.0')

testUnless('need' in previous ? previous : undefined).serial(
  'a node of release 0.3.0 is named, and its upgrade is not an unclean restart',
  async (t) => {
    if ('need' in previous) return
    await using swarm = new TestSwarm(2, 248, [{ program: previous }, { program: previous }])
    await swarm.start()
    await swarm.form(1)
    await swarm.loadImage()
    const manager = swarm.node(0)
    await skeinOk(manager, 'service', 'create', '--detach', '--name', 'old', IMAGE)
    t.regex((await skein(manager, 'timeline')).stderr, /upgrade|newer/)
    await manager.upgrade()
    await until('the worker to answer', async () => {
      return (await skein(manager, 'timeline')).stderr.includes('a release without a timeline')
    })
    const { Entries } = await timelineOf(manager)
    t.deepEqual(
      Entries.filter(({ Problem }) => !Problem).map(({ Kind }) => Kind),
      ['daemon-started'],
    )
  },
)
