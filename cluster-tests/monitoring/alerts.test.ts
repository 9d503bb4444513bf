/** Alerts from real daemons in network namespaces, through cut links and dying managers. */
import { testRequiring } from '../../src/base/testing/needs.ts'
import { api, skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { findFilesContaining } from '../harness/disk-search.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { IMAGE } from '../harness/swarm.ts'
import { WebhookReceiver } from '../harness/webhook-receiver.ts'

const rootTest = testRequiring('root', 'namespaces', 'busybox').serial

const TOKEN = 'token-of-the-webhook'
/** The index and address of the receiver's host. Its link is the swarm's uplink. */
const OUTSIDE = 3
const RECEIVER = '10.62.0.4'

async function deliveryState(daemon: Daemon) {
  const webhooks = await api(daemon.socket, 'GET', '/skein/alerts')
  return (webhooks as readonly [{ readonly Queued: number; readonly LastError: string }])[0]
}

rootTest('alerts survive a cut uplink, the death of the leader and a lost quorum', async (t) => {
  using hosts = new TestHosts('skal', '10.62.0', 4)
  const wrapper = TestHosts.inside(hosts.names[OUTSIDE] ?? '')
  using receiver = await WebhookReceiver.start(RECEIVER, wrapper)
  await using swarm = await HostSwarm.formed(hosts, 3)
  const leader = await swarm.leader()
  const others = swarm.daemons.filter((daemon) => daemon !== leader)
  const [follower = leader] = others
  await skeinOk(follower, 'alert', 'add', '--for', '1s', '--webhook', `${receiver.origin}/${TOKEN}`)

  t.log('the uplink is cut, and a problem begins')
  hosts.setLink(OUTSIDE, 'down')
  const unplaceable = ['--constraint', 'node.hostname==nowhere', IMAGE]
  await skeinOk(leader, 'service', 'create', '--detach', '--name', 'web', ...unplaceable)
  const { LastError } = await until("a follower to show the leader's error", async () => {
    const state = await deliveryState(follower)
    return state.Queued > 0 && state.LastError !== '' && state
  })
  t.regex(LastError, /check the uplink/)

  t.log('the leader dies, and the uplink returns for every manager but the new leader')
  await leader.kill('SIGKILL')
  const successor = await swarm.leader(others)
  const survivor = others.find((daemon) => daemon !== successor) ?? t.fail()
  hosts.run(swarm.daemons.indexOf(successor), 'ip', 'route', 'add', 'unreachable', RECEIVER)
  await skeinOk(successor, 'service', 'rm', 'web')
  t.deepEqual(receiver.alerts, [])
  hosts.setLink(OUTSIDE, 'up')
  const { id } = await receiver.untilReceived({ status: 'resolved', subject: 'web' })
  const first = receiver.alerts.find(({ subject }) => subject === 'web')
  t.like(first, { id, status: 'firing', kind: 'replicas-missing' })
  t.is(await skeinOk(successor, 'alert', 'test'), `json: delivered by ${survivor.options.name}`)
  const risk = await receiver.untilReceived({ status: 'firing', kind: 'quorum-at-risk' })

  t.log('the last manager reports the lost quorum, and its end')
  await until('an empty queue', async () => (await deliveryState(successor)).Queued === 0)
  await successor.kill('SIGKILL')
  const reporter = survivor.options.name
  const lost = await receiver.untilReceived({ status: 'firing', kind: 'quorum-lost', reporter })
  t.false(receiver.alerts.some((alert) => alert.id === risk.id && alert.status === 'resolved'))
  await Promise.all([leader.start(), successor.start()])
  await receiver.untilReceived({ id: lost.id, status: 'resolved' })
  await receiver.untilReceived({ id: risk.id, status: 'resolved' })

  await skeinOk(survivor, 'alert', 'add', '--name', 'typo', '--webhook', `http://${RECEIVER}:1`)
  t.regex((await skein(survivor, 'alert', 'test', 'typo')).stderr, /webhook typo: the /)
  t.deepEqual(findFilesContaining(TOKEN, swarm.directory), [], 'no disk or log has the URL')
})
