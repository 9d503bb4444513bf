/** Follows `GET /skein/changes` on a worker from before it joins until after it has left. */
import { get } from 'node:http'
import { createInterface } from 'node:readline'
import test from 'ava'
import { api, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import type { ChangeFrame } from '../../src/api/changes/change-json.ts'
import { ChangeMirror } from '../../src/api/testing/change-mirror.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const swarm = new TestSwarm(2, 107)
const [manager, worker] = [swarm.node(0), swarm.node(1)]
let mirror: ChangeMirror

/** Follows a daemon's stream until the daemon stops. */
function follow({ socket }: Daemon): Promise<ChangeMirror> {
  return new Promise((resolve, reject) => {
    const result = new ChangeMirror()
    get({ socketPath: socket, path: '/skein/changes' }, (response) => {
      const lines = createInterface({ input: response }).on('error', reject)
      lines.on('line', (line) => {
        result.apply(JSON.parse(line) as ChangeFrame)
        resolve(result)
      })
    }).on('error', reject)
  })
}

async function firstFrame({ socket }: Daemon): Promise<ChangeFrame> {
  return (await api(socket, 'GET', '/skein/changes?stream=0')) as ChangeFrame
}

async function untilShown(description: string, isShown: () => boolean): Promise<void> {
  await until(description, () => Promise.resolve(isShown()))
}

const isCurrent = (): boolean => mirror.latest('Freshness')?.IsCurrent === true

test.before(() => swarm.start())
test.after.always(() => swarm[Symbol.asyncDispose]())

test.serial('a stream that began outside a swarm follows the node into one', async (t) => {
  mirror = await follow(worker)
  t.like(mirror.frames, [{ Source: { State: 'inactive', Name: 'n2' }, Nodes: undefined }])
  await swarm.form(1)
  await untilShown('both nodes', () => mirror.nodes.size === 2 && isCurrent())
  t.like(mirror.latest('Source'), { State: 'active', IsManager: false })
})

test.serial('a worker shows tasks, events and problems, but no environment', async (t) => {
  await swarm.loadImage()
  const create = ['service', 'create', '--detach', '--env', 'KEY=hunter2', '--name']
  const id = await skeinOk(manager, ...create, 'web', '--constraint', 'node.role==manager', IMAGE)
  await untilShown('a running task', () => mirror.services.get(id)?.RunningTasks === 1)
  await skeinOk(manager, ...create, 'stuck', '--constraint', 'node.labels.gpu==yes', IMAGE)
  await untilShown('the problem', () => {
    return mirror.problems.some(({ Reason }) => Reason.includes('no suitable node'))
  })
  t.true(mirror.events.some(({ Name, Action }) => Name === 'stuck' && Action === 'create'))
  t.like(await api(worker.socket, 'GET', '/skein/status'), { Services: '' })

  // A worker cannot decrypt the environment, but must still see that it has changed.
  await skeinOk(manager, 'service', 'update', '--detach', '--env-add', 'KEY=hunter3', 'web')
  await untilShown('an outdated task', () => mirror.tasks.values().some((task) => task.IsOutdated))
  t.notRegex(JSON.stringify([mirror.frames, await firstFrame(manager)]), /hunter/)
})

test.serial(
  'a worker that has lost its leader keeps its replica and reports its age',
  async (t) => {
    manager.signal('SIGSTOP')
    await untilShown('the loss', () => !isCurrent() && mirror.problemKinds.includes('no-leader'))
    t.false(mirror.problemKinds.includes('quorum-lost'))
    t.false(mirror.nodes.values().some(({ IsLeader }) => IsLeader))
    const firstAgeMs = mirror.latest('Freshness')?.AgeMs ?? Number.NaN
    const later = await until('a new client to see a greater age', async () => {
      const frame = await firstFrame(worker)
      return (frame.Freshness.AgeMs ?? 0) > firstAgeMs && frame
    })
    t.is(later.Services?.Put?.length, 2)
  },
)

test.serial('the age is unknown after a restart, until the leader is back', async (t) => {
  await worker.restart()
  mirror = await follow(worker)
  t.deepEqual(mirror.latest('Freshness'), { IsCurrent: false })
  t.is(mirror.services.size, 2)
  manager.signal('SIGCONT')
  await untilShown('recovery', () => isCurrent() && !mirror.problemKinds.includes('no-leader'))
  t.deepEqual(mirror.latest('Freshness'), { IsCurrent: true })
})

test.serial('the stream follows a promotion and the end of the membership', async (t) => {
  await skeinOk(manager, 'node', 'promote', 'n2')
  await untilShown('the promotion', () => mirror.latest('Source')?.IsManager === true)
  t.is(mirror.services.size, 2)
  await skeinOk(worker, 'swarm', 'leave', '--force')
  await untilShown('the departure', () => mirror.latest('Source')?.State === 'inactive')
  t.deepEqual([mirror.nodes.size, mirror.services.size, mirror.tasks.size], [0, 0, 0])
})
