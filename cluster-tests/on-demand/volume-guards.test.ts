/** Checks with real daemons that outages, pruning and impossible moves do a volume no harm. */
import { join } from 'node:path'
import { testRequiring, testUnless } from '../../src/base/testing/needs.ts'
import { api, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { earlierRelease } from '../harness/releases.ts'
import { IMAGE } from '../harness/swarm.ts'
import { VolumeSwarm } from '../harness/volume-swarm.ts'

const dataTest = testRequiring('root', 'mounts').serial

dataTest('an outage spoils no copy and starts no job twice, and prune keeps both', async (t) => {
  await using swarm = new VolumeSwarm(229)
  await swarm.prepare()
  const [manager, worker] = [swarm.node(0), swarm.node(1)]
  const labels = ['skein.partition=single:5m', 'skein.volumes=move', 'skein.volumes.copy=@yearly']
  await swarm.createService('db', 'n1', ...labels.flatMap((label) => ['--label', label]))
  await swarm.createService('job', 'n1', '--mode', 'replicated-job', '--label', 'skein.volumes=pin')
  await swarm.untilOutput(/the copy of volume db on node n1/, 'explain', 'db')
  const before = await swarm.runningIds()

  await swarm.ok('swarm', 'update', '--dispatcher-heartbeat', '1s')
  await worker.kill()
  await swarm.untilOutput(/waiting for a lease/, 'service', 'ps', '--no-trunc', 'db')
  await swarm.untilOutput(/waiting for node n2/, 'service', 'ps', '--no-trunc', 'job')
  await swarm.ok('swarm', 'update', '--dispatcher-heartbeat', '5s')
  await worker.start()
  await until('the replacements to be cancelled', async () => {
    const tasks = await swarm.tasks(manager)
    return tasks.every(({ ID, Status }) => before.includes(ID) || Status.State === 'shutdown')
  })
  t.deepEqual(await swarm.runningIds(), before)
  t.is(await swarm.ok('exec', 'job.1', 'cat', '/data/log'), 'start')
  t.regex(await swarm.ok('volume', 'ls'), /\bdb +.*copy/)

  await swarm.ok('service', 'scale', 'db=0')
  await until('the worker to delete the task', async () => {
    const path = `/volumes?filters=${encodeURIComponent('{"dangling":["true"]}')}`
    return ((await api(worker.socket, 'GET', path)) as { Volumes: unknown[] }).Volumes.length > 0
  })
  const format = '{{.Node}} {{.Type}}: {{.Reclaimable}}'
  const usage = await swarm.ok('system', 'df', '--all-nodes', '--format', format)
  for (const node of ['n1', 'n2']) {
    t.regex(usage, new RegExp(`^${node} Local Volumes: 0B \\(0%\\)$`, 'm'))
    t.regex(usage, new RegExp(`^${node} Images: 0B`, 'm'))
  }
  await skeinOk(worker, 'run', '--name', 'done', '--volume', '/scratch', IMAGE, 'true')
  const refused = await skein(manager, 'system', 'prune')
  t.regex(refused.stderr, /On every node of the swarm \(2 nodes\).*add --force/s)
  const pruned = await swarm.ok('system', 'prune', '--all', '--volumes', '--force')
  t.regex(pruned, /^n2: reclaimed .*\n  deleted container: \w+\n  deleted volume: \w{64}\nTotal/m)
  t.regex(await skeinOk(worker, 'system', 'prune', '--force'), /^n2: reclaimed 0B\nTotal/)
  await skeinOk(worker, 'volume', 'create', 'unused')
  for (const node of [manager, worker]) await skeinOk(node, 'volume', 'prune', '--all', '--force')
  t.is(await skeinOk(worker, 'volume', 'ls', '-q'), 'db\njob')
  t.is(await swarm.ok('volume', 'ls', '-q'), 'db')

  await worker.kill()
  const partial = await skein(manager, 'system', 'prune', '--force')
  t.is(partial.code, 1)
  t.regex(partial.stderr, /^warning: node n2 was not fully pruned: /)
})

dataTest('a drain keeps the task running until every check has passed', async (t) => {
  await using swarm = new VolumeSwarm(229)
  await swarm.prepare()
  const directory = join(swarm.directory, 'bound')
  await swarm.createService('db', 'n2', '--label', 'skein.volumes=move')
  const before = await swarm.runningIds()
  const container = ['--name', 'shell', '--volume', 'db:/data', IMAGE, 'sleep', '1000']
  await swarm.ok('run', '--detach', ...container)
  await swarm.applyPolicy('enforce')
  const refusal = /node n2 cannot run the task: service "db" is refused by policy/
  const dryRun = ['node', 'update', '--availability', 'drain', '--dry-run', 'n1']
  t.regex((await skein(swarm.node(0), ...dryRun)).stdout, refusal)
  await swarm.setAvailability('n1', 'drain')
  await swarm.untilOutput(/container shell on node n1 is using volume db/, 'status')
  await api(swarm.node(0).socket, 'DELETE', '/containers/shell?force=1')
  await swarm.untilOutput(refusal, 'status')
  t.deepEqual(await swarm.runningIds(), before)

  await swarm.applyPolicy('warn')
  await swarm.untilOutput(/^start\nstart\n$/, 'exec', 'db.1', 'cat', '/data/log')

  await swarm.setAvailability('n1', 'active')
  const moved = await swarm.runningIds()
  const mount = `type=bind,src=${directory},dst=/bound`
  const changes = ['--mount-add', mount, '--constraint-add', 'node.hostname==n1']
  await swarm.ok('service', 'update', '-d', ...changes, 'db')
  await swarm.untilOutput(/node n1 cannot run the task: bind source path does not exist/, 'status')
  t.deepEqual(await swarm.runningIds(), moved)
})

dataTest(
  'a worker fetches the image, and judges it, while the task is still running',
  async (t) => {
    await using swarm = new VolumeSwarm(229, [], 4)
    await swarm.start()
    await swarm.ok('swarm', 'init')
    for (const index of [1, 2]) await swarm.join(swarm.node(index), 'worker')
    await swarm.loadImage()
    await swarm.setAvailability('n2', 'pause')
    await swarm.createService('db', 'n3', '--label', 'skein.volumes=move')
    await swarm.setAvailability('n2', 'active')
    const hasImage = async (index: number): Promise<boolean> =>
      (await skeinOk(swarm.node(index), 'image', 'ls', '-q')) !== ''
    // With three copies of the image, the swarm has no other reason to give it to the fourth node.
    await until('copies of the image', async () => (await hasImage(1)) && (await hasImage(2)))
    for (const node of ['n2', 'n3']) await swarm.setAvailability(node, 'pause')
    await swarm.join(swarm.node(3), 'worker')
    const before = await swarm.runningIds()
    await swarm.applyPolicy('enforce', 'root-user')
    t.false(await hasImage(3))
    await swarm.setAvailability('n1', 'drain')
    await swarm.untilOutput(/node n4 cannot run the task: .* rule "root-user"/, 'status')
    t.true(await hasImage(3))
    t.deepEqual(await swarm.runningIds(), before)
  },
)

const earlier = earlierRelease('0.3.0')

testUnless('need' in earlier ? earlier : undefined).serial(
  'the leader applies the policy for a destination that runs 0.3.0',
  async (t) => {
    await using swarm = new VolumeSwarm(
      229,
      'need' in earlier ? [] : [{ program: earlier }, { program: earlier }],
    )
    await swarm.prepare()
    await swarm.node(0).upgrade()
    await swarm.untilReady(swarm.node(0), 2)
    await swarm.createService('db', 'n2', '--label', 'skein.volumes=move')
    const before = await swarm.runningIds()
    await swarm.applyPolicy('enforce')
    await swarm.setAvailability('n1', 'drain')
    await swarm.untilOutput(/node n2 cannot run the task: .* refused by policy/, 'status')
    t.deepEqual(await swarm.runningIds(), before)
    await swarm.applyPolicy('warn')
    await swarm.untilOutput(/^start\nstart\n$/, 'exec', 'db.1', 'cat', '/data/log')
  },
)

const previous = earlierRelease('0.4.0')

testUnless('need' in previous ? previous : undefined).serial(
  'system df reports a node that runs 0.4.0',
  async (t) => {
    const settings = 'need' in previous ? [] : [{ program: previous }, { program: previous }]
    await using swarm = new VolumeSwarm(229, settings)
    await swarm.prepare()
    await swarm.node(0).upgrade()
    await swarm.untilReady(swarm.node(0), 2)
    const { stdout } = await until('the old node to be reported', async () => {
      const result = await skein(swarm.node(0), 'system', 'df', '--all-nodes')
      return /node n2 is not included: .*too old/.test(result.stderr) && result
    })
    t.regex(stdout, /^n1 +Images /m)
  },
)
