/** Alerts through key changes and disaster recovery, and their cost in a healthy swarm. */
import { lstatSync, readFileSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import test from 'ava'
import { SKEIN, run, skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { TIME_FLOOR_FILE } from '../../src/host/time-floor.ts'
import { findFilesContaining } from '../harness/disk-search.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { TestSwarm } from '../harness/swarm.ts'
import { WebhookReceiver } from '../harness/webhook-receiver.ts'

const TOKEN = 'token-of-the-webhook'

function skeinWithInput(daemon: Daemon, input: string, ...args: readonly string[]) {
  const command = [SKEIN, '--host', `unix://${daemon.socket}`, ...args]
  return run('sh', ['-c', 'echo "$0" | "$@"', input, ...command])
}

test.serial('a webhook survives a revocation, a forced new cluster and a restore', async (t) => {
  using receiver = await WebhookReceiver.start('127.62.0.9')
  await using swarm = new TestSwarm(4, 62)
  await swarm.start()
  await swarm.form(3)
  const [first, second, third, worker] = [
    swarm.node(0),
    swarm.node(1),
    swarm.node(2),
    swarm.node(3),
  ]
  const add = ['alert', 'add', '--for', '1s', '--webhook-file', '-']
  t.is((await skeinWithInput(first, `${receiver.origin}/${TOKEN}`, ...add)).code, 0)
  t.regex((await skein(worker, 'alert', 'ls')).stderr, /not a swarm manager/)

  t.regex(await skeinOk(first, 'node', 'revoke', 'n3'), /URLs of these webhooks.*: json/)
  await third.kill('SIGKILL')
  t.is(await skeinOk(second, 'alert', 'test'), 'json: delivered by n2')

  await second.kill('SIGKILL')
  const { id } = await receiver.untilReceived({ kind: 'quorum-lost', reporter: 'n1' })
  await first.restart()
  await skeinOk(first, 'swarm', 'init', '--force-new-cluster')
  await receiver.untilReceived({ id, status: 'resolved' })
  const own = receiver.alerts.filter(({ reporter }) => reporter === 'n1')
  t.deepEqual([...new Set(own.map((alert) => alert.id))], [id])

  await skeinOk(first, 'node', 'promote', 'n4')
  await until('n4 to send', async () => (await skeinOk(worker, 'alert', 'test')).endsWith('n4'))

  const backup = join(swarm.directory, 'backup')
  const key = await skeinOk(first, 'swarm', 'backup', '--quiet', backup)
  await worker.kill('SIGKILL')
  await skeinOk(first, 'swarm', 'leave', '--force')
  await skeinOk(first, 'swarm', 'init')
  t.is((await skeinWithInput(first, key, 'swarm', 'restore', backup)).stdout, 'webhook json\n')
  t.is(await skeinOk(first, 'alert', 'test'), 'json: delivered by n1')
  t.deepEqual(findFilesContaining(TOKEN, swarm.directory), [])
})

const SETTLE_MS = 20_000
const WINDOW_MS = 65_000

testRequiring('root', 'namespaces').serial(
  'a webhook adds no writes or traffic to an idle swarm',
  async (t) => {
    using hosts = new TestHosts('skai', '10.63.0', 3)
    await using swarm = new HostSwarm(hosts)
    await swarm.start()
    await swarm.form(3)
    const leader = await swarm.leader()
    const read = (file: string): string => readFileSync(`/proc/${leader.pid}/${file}`, 'utf8')
    const counters = () => ({
      cpuMs: Number(read('schedstat').split(' ')[0]) / 1e6,
      written: Number(/^write_bytes: (\d+)/m.exec(read('io'))?.[1]),
      sent: hosts.bytes(swarm.daemons.indexOf(leader), 'tx'),
    })
    const measure = async (label: string) => {
      await sleep(SETTLE_MS)
      const [before, startMs] = [counters(), Date.now()]
      await sleep(WINDOW_MS)
      const after = counters()
      const [written, sent] = [after.written - before.written, after.sent - before.sent]
      const cpu = (after.cpuMs - before.cpuMs).toFixed(0)
      t.log(`${label}: ${cpu} ms of CPU in the main thread, ${written} B written, ${sent} B sent`)
      // An idle node writes only its time floor.
      const changed = readdirSync(leader.dataDirectory, { recursive: true, encoding: 'utf8' })
        .filter((file) => file !== TIME_FLOOR_FILE)
        .filter((file) => lstatSync(join(leader.dataDirectory, file)).mtimeMs >= startMs)
      return { changed, sent }
    }
    const without = await measure('leader without a webhook')
    await skeinOk(leader, 'alert', 'add', '--webhook', 'http://127.0.0.1:8065/')
    const { changed, sent } = await measure('leader with a webhook')
    t.deepEqual(changed, [])
    t.true(sent < without.sent * 1.1)
  },
)
