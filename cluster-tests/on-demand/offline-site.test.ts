/** Cuts a site's uplink, and counts the problems, the webhook's messages and the timeline's entries. */
import { api, skein, until, type Daemon } from '../../scripts/daemon-process.ts'
import type { StatusReport } from '../../src/api/problems/status-report.ts'
import { at } from '../../src/base/assert.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { TestHosts } from '../harness/hosts.ts'
import { scrape } from '../harness/metrics.ts'
import { SITES_NEEDS, Sites } from '../harness/sites.ts'
import { IMAGE } from '../harness/swarm.ts'
import { timelineOf } from '../harness/timeline.ts'
import { WebhookReceiver } from '../harness/webhook-receiver.ts'

async function problemsOn({ socket }: Daemon): Promise<string[]> {
  const { Problems } = (await api(socket, 'GET', '/skein/status')) as StatusReport
  return Problems.filter(({ Intended }) => !Intended).map(
    ({ Kind, Subject, State }) => `${Kind} ${Subject} ${State}`,
  )
}

function untilProblems(daemon: Daemon, ...expected: readonly string[]): Promise<boolean> {
  // The expected state may have passed by the time that the wait ends.
  const history: string[] = []
  const check = async (): Promise<boolean> => {
    const problems = (await problemsOn(daemon)).join()
    if (problems === expected.join()) return true
    if (problems !== history.at(-1)) history.push(problems)
    throw new Error(`the problems were, in turn: [${history.join('], [')}]`)
  }
  return until(`the problems [${expected.join()}]`, check, 120_000)
}

testRequiring(...SITES_NEEDS).serial('a site that is cut off is one problem', async (t) => {
  await using swarm = await Sites.formed({ sites: { north: 2, south: 1 } })
  const { manager } = swarm
  using receiver = await WebhookReceiver.start(
    '127.0.0.1',
    TestHosts.inside(at(swarm.wan.names, 0)),
  )
  const create = (name: string, ...flags: string[]) =>
    swarm.ok('service', 'create', '--detach', '--name', name, ...flags, IMAGE)
  const atNorth = ['--constraint', 'node.labels.skein.site==north']
  await create('agent', '--mode', 'global', '--update-order', 'start-first')
  await create('db', ...atNorth, '--label', 'skein.standby=on', '--mount', 'src=data,dst=/data')
  await create('till', '--replicas', '4', '--replicas-max-per-node', '1')
  await create('cart', '--label', 'skein.replicas-per-site=1')
  await untilProblems(manager)
  const filter = ['--filter', 'node.label=skein.site=north', '--format', '{{.Hostname}}']
  t.is(await swarm.ok('node', 'ls', ...filter), 'north1\nnorth2')
  await swarm.ok('alert', 'add', '--for', '5s', '--webhook', receiver.origin)
  const since = `since=${Date.now() / 1000}`
  const untilOutageEntries = (count: number): Promise<boolean> =>
    until(`${count} entries about the outage in the timeline`, async () => {
      const query = `${since}&node=north2&kind=site-offline`
      return (await timelineOf(manager, query)).Entries.length === count
    })

  swarm.setUplink('north', 'down')
  await receiver.untilReceived({ kind: 'site-offline' }, 120_000)
  await swarm.ok('service', 'update', '--detach', '--force', 'agent')
  await swarm.untilOutput(/not yet updated on north1 and north2/, 'status', '--json')
  await untilProblems(manager, 'site-offline north offline')
  const { stdout, code } = await skein(manager, 'status', '--check')
  t.log(stdout)
  t.is(code, 1)
  t.regex(stdout, /north +offline +0\/2 ready\n +south +online +1\/1 ready\n/)
  t.regex(stdout, /no replica of db is left; this affects agent, cart and till\n/)
  const metrics = await scrape(manager)
  t.is(metrics.value('skein_problems', { kind: 'node-down' }), 2)
  t.is(metrics.value('skein_problems_included', { kind: 'node-down' }), 2)
  t.is(metrics.value('skein_site_nodes_ready', { site: 'north' }), 0)
  const [first, second] = [at(swarm.site('north').daemons, 0), at(swarm.site('north').daemons, 1)]
  await untilProblems(first, 'no-leader managers unknown')
  // The timeline leaves out a problem that lasts less than ten seconds.
  await untilOutageEntries(1)

  await second.kill('SIGTERM')
  swarm.setUplink('north', 'up')
  await untilProblems(manager, 'site-offline north returning')
  await second.restart()
  await receiver.untilReceived({ kind: 'site-offline', status: 'resolved' }, 120_000)
  await untilProblems(manager)
  t.deepEqual(
    receiver.alerts.map(({ status, kind, subject }) => `${status} ${kind} ${subject}`),
    ['firing site-offline north', 'resolved site-offline north'],
  )
  await untilOutageEntries(2)
  const { Entries } = await timelineOf(manager, `${since}&kind=problem-began`)
  t.deepEqual(
    Entries.map(({ Problem }) => Problem),
    ['site-offline'],
  )
  t.not((await timelineOf(manager, `${since}&kind=no-leader`)).Entries.length, 0)
})
