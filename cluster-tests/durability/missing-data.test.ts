/** Checks with real daemons that a task waits for its data, and finds it again. */
import { readFileSync, renameSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { api, skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { IMAGE } from '../harness/swarm.ts'
import { SCRIPT, VolumeSwarm } from '../harness/volume-swarm.ts'

const dataTest = testRequiring('root', 'mounts').serial

const PIN = ['--label', 'skein.volumes=pin', '--restart-delay', '100ms']

function volumePath(daemon: Daemon, name = 'db'): string {
  return join(daemon.dataDirectory, 'volumes', name)
}

function untilStarts(swarm: VolumeSwarm, count: number): Promise<void> {
  return swarm.untilOutput(new RegExp(`^(start\n){${count}}$`), 'exec', 'db.1', 'cat', '/data/log')
}

async function killContainer(daemon: Daemon): Promise<void> {
  const containers = (await api(daemon.socket, 'GET', '/containers/json')) as { Id: string }[]
  await skeinOk(daemon, 'kill', ...containers.map(({ Id }) => Id))
}

dataTest('a task waits for a lost volume, until it returns or the operator chooses', async (t) => {
  await using swarm = new VolumeSwarm(242)
  await swarm.prepare()
  const [manager, worker] = [swarm.node(0), swarm.node(1)]
  await swarm.createService('db', 'n1', ...PIN, '--label', 'skein.volumes.copy=@yearly')
  await swarm.untilOutput(/the copy of volume db on node n1/, 'explain', 'db')
  const refused = await skein(manager, 'service', 'accept-volumes', '--start-empty', 'db')
  t.regex(refused.stderr, /slot 1 is using its volumes on node n2/)

  // The node decides without a leader.
  await manager.kill()
  const shelf = join(swarm.directory, 'shelf')
  renameSync(volumePath(worker), shelf)
  await killContainer(worker)
  await until('the task to wait', () =>
    Promise.resolve(worker.log().includes('waiting for its data')),
  )
  await manager.start()
  await swarm.untilOutput(/node n2 does not have volume db; node n1 has a copy/, 'status')
  renameSync(shelf, volumePath(worker))
  await untilStarts(swarm, 2)

  rmSync(volumePath(worker), { recursive: true })
  await killContainer(worker)
  await swarm.untilOutput(/accept-volumes --node n1 db/, 'status')
  const wrong = await skein(manager, 'service', 'accept-volumes', '--node', 'n2', 'db')
  t.regex(wrong.stderr, /node n2 does not have volume db; restore it there first/)
  await swarm.ok('service', 'accept-volumes', '--node', 'n1', 'db')
  await swarm.untilOutput(
    /^n1\n$/,
    'service',
    'ps',
    '-f',
    'desired-state=running',
    '--format',
    '{{.Node}}',
    'db',
  )
  await untilStarts(swarm, 2)

  await swarm.ok('service', 'scale', 'db=0')
  await swarm.ok('service', 'accept-volumes', '--start-empty', 'db')
  await swarm.ok('service', 'scale', '-d', 'db=1')
  await untilStarts(swarm, 1)
  await swarm.ok('volume', 'prune', '--all', '--force')
  const kept = /db-kept-\S+/.exec(await swarm.ok('volume', 'ls', '-q'))?.[0]
  t.is(readFileSync(join(volumePath(manager, kept), 'log'), 'utf8'), 'start\nstart\n')
})

dataTest(
  'a job runs with its service, and a node that joins again is recognised (long)',
  async (t) => {
    await using swarm = new VolumeSwarm(242)
    await swarm.prepare()
    const [manager, worker] = [swarm.node(0), swarm.node(1)]
    await swarm.ok('swarm', 'update', '--wait-for-volumes')
    await swarm.createService('db', 'n1')
    const job = ['--mode', 'replicated-job', '--mount', 'src=db,dst=/data,ro', '--name', 'dump']
    await swarm.ok('service', 'create', '-d', ...job, IMAGE, 'cat', '/data/log')
    await swarm.untilOutput(/@n2 +\| start/, 'logs', 'dump')

    const rejoin = async (...removal: readonly string[]): Promise<void> => {
      await skeinOk(worker, 'swarm', 'leave')
      await swarm.ok('node', ...removal, 'n2')
      await swarm.join(worker, 'worker')
    }
    await rejoin('rm', '--force')
    await untilStarts(swarm, 2)
    t.notRegex((await skein(manager, 'status')).stdout, /^(db|dump) /m)

    await rejoin('revoke', '--force')
    await swarm.untilOutput(/was revoked; node n2 has a version of volume db/, 'status')
    await swarm.ok('service', 'accept-volumes', '--node', 'n2', 'db')
    await untilStarts(swarm, 3)
  },
)

dataTest('a global task waits for a lost volume too', async (t) => {
  await using swarm = new VolumeSwarm(242, [], 1)
  await swarm.prepare()
  const node = swarm.node(0)
  const options = ['--name', 'db', '--mode', 'global', '--mount', 'src=db,dst=/data', ...PIN]
  await swarm.ok('service', 'create', '-d', ...options, IMAGE, 'sh', '-c', SCRIPT)
  await swarm.untilRunning(node, 1)
  rmSync(volumePath(node), { recursive: true })
  await killContainer(node)
  await swarm.untilOutput(/db waiting: .* does not have volume db/, 'status')
  await swarm.ok('service', 'accept-volumes', '--start-empty', 'db')
  await swarm.untilRunning(node, 1)
  t.notRegex((await skein(node, 'status')).stdout, /^db (waiting|at risk)/m)
})

dataTest(
  'a forced new cluster that missed a move does not start on the leftover (long)',
  async (t) => {
    await using swarm = new VolumeSwarm(242, [], 3)
    await swarm.start()
    await swarm.form(3)
    await swarm.loadImage()
    const [first, second, third] = [swarm.node(0), swarm.node(1), swarm.node(2)]
    await swarm.setAvailability('n3', 'pause')
    await swarm.createService('db', 'n1', '--label', 'skein.volumes=move')
    await swarm.setAvailability('n3', 'active')
    await swarm.setAvailability('n1', 'pause')
    await first.kill()
    await until('the drain', async () => {
      return (await skein(second, 'node', 'update', '--availability', 'drain', 'n2')).code === 0
    })
    await until('the move', async () => {
      return (await skein(third, 'exec', 'db.1', 'cat', '/data/log')).stdout === 'start\nstart\n'
    })
    await third.kill()
    await skeinOk(second, 'swarm', 'leave', '--force')
    await first.start()
    await swarm.ok('swarm', 'init', '--force-new-cluster')
    await until('n2 to be removed', async () => {
      return (await skein(first, 'node', 'rm', '--force', 'n2')).code === 0
    })
    await swarm.join(second, 'worker')
    await swarm.untilOutput(/db waiting: .* node n2 has a copy/, 'status')
    t.is(readFileSync(join(volumePath(second), 'log'), 'utf8'), 'start\n')
  },
)
