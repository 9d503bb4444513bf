/** Tests standalone containers: their lifecycle, concurrent changes, and daemon restarts. */
import { existsSync, readFileSync } from 'node:fs'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { ExecutionContext } from 'ava'
import { decodeContainerCreate } from '../../api/containers/schemas/container-create.ts'
import { at } from '../../base/assert.ts'
import { EventLog } from '../../base/event-log.ts'
import type { LocalNetworks } from '../../network/local/local-network.ts'
import { until } from '../../base/testing/until.ts'
import type { Images, ImageSummary } from '../../image/interfaces.ts'
import { createOptionsCipher } from '../../volumes/option-encryption.ts'
import type { StandaloneContainerState } from '../../runtime/standalone-container.ts'
import { cleanUpAttempt } from '../../runtime/shared/task-cleanup.ts'
import { AgentSuite } from '../../agent/testing/agent-fixture.ts'
import { runtimesOf, COMPONENTS } from '../../runtime/testing/executors.ts'
import { buildTestImage, singleImageStore } from '../../runtime/testing/rootfs.ts'
import { VolumeStore } from '../../volumes/volume-store.ts'
import { StandaloneContainers } from './standalone-containers.ts'
import { injectFault } from '../../base/testing/disk-faults.ts'
import { TaskFiles } from '../../runtime/shared/task-files.ts'
import { ContainerDirectories } from './container-record.ts'

const suite = await AgentSuite.prepare('local', '10.231.71')
const test = suite.containerTest

const FORCED = { isForced: true, withVolumes: true }
const ALWAYS = { name: 'always', attemptsMax: 0 } as const
const NO_GRACE = { graceMs: 0 }

/**
 * A stub that treats every name as an existing network. The tests only connect containers that
 * never start.
 */
const NETWORK_NAMES = {
  find: (id: string) => ({ id, name: id }),
  validate: () => undefined,
  attached: () => undefined,
  rename: () => Promise.resolve(),
} as unknown as LocalNetworks

/** A node with real containers and volumes. */
async function startNode(t: ExecutionContext) {
  const directory = await mkdtemp(join(suite.base, 'data-'))
  const seal = createOptionsCipher(COMPONENTS, directory)
  const volumes = await VolumeStore.open({ ...COMPONENTS, seal }, directory)
  const images: Images = {
    ...singleImageStore(buildTestImage(suite.rootfs)),
    find: (id) => Promise.resolve({ id } as ImageSummary),
  }
  const runtimes = runtimesOf(at(suite.executors, 0), directory)
  const events = new EventLog(COMPONENTS.clock)
  const components = { ...COMPONENTS, events, runtimes, images, volumes, networks: NETWORK_NAMES }
  const node = {
    directory,
    events,
    volumes,
    containers: await StandaloneContainers.open(components, directory),
    /** Replaces the daemon. `whileDown` runs while no daemon is running. */
    async restart(whileDown?: () => Promise<unknown>): Promise<void> {
      await node.containers[Symbol.asyncDispose]()
      await whileDown?.()
      node.containers = await StandaloneContainers.open(components, directory)
    },
    create(name: string, script = 'sleep 600', host: object = {}): Promise<string> {
      const HostConfig = { NetworkMode: 'none', ...host }
      const body = { Image: 'busybox:1', Cmd: ['sh', '-c', script], HostConfig }
      const { signal } = new AbortController()
      return node.containers.create(decodeContainerCreate(body, name), { signal })
    },
    names: (): readonly string[] => node.containers.list().map(({ name }) => name),
    state: (): StandaloneContainerState => at(node.containers.list(), 0).local,
    untilStatus: (status: string) => until(status, () => node.state().status === status),
  }
  t.teardown(async () => {
    for (const { id } of node.containers.list()) await node.containers.remove(id, FORCED)
    await node.containers[Symbol.asyncDispose]()
  })
  return node
}

test('concurrent rename, update and connect calls all take effect', async (t) => {
  const node = await startNode(t)
  const id = await node.create('old', 'true', { NetworkMode: 'first' })
  await Promise.all([
    node.containers.rename(id, 'new'),
    node.containers.update(id, { restart: ALWAYS }),
    node.containers.update(id, { limits: { cpuShares: 512 } }),
    node.containers.connect(id, { network: 'second' }),
    node.containers.connect(id, { network: 'third' }),
    node.containers.disconnect(id, 'first'),
  ])
  for (const when of ['in memory', 'on disk']) {
    t.deepEqual(node.names(), ['new'], when)
    t.like(node.state(), { restart: ALWAYS, local: { limits: { cpuShares: 512 } } }, when)
    t.deepEqual(Object.keys(node.state().networkNames), ['second', 'third'], when)
    await node.restart()
  }
})

test('only one of several concurrent requests for the same name succeeds', async (t) => {
  const node = await startNode(t)
  const [one, two] = [await node.create('one'), await node.create('two')]
  const results = await Promise.allSettled([
    node.containers.rename(one, 'wanted'),
    node.containers.rename(two, 'wanted'),
    node.create('wanted'),
  ])
  t.is(results.filter(({ status }) => status === 'fulfilled').length, 1)
  t.is(node.names().filter((name) => name === 'wanted').length, 1)
})

test('a change that overlaps a removal does not bring the container back', async (t) => {
  const node = await startNode(t)
  const id = await node.create('old')
  const removal = node.containers.remove(id, FORCED)
  await t.throwsAsync(node.containers.rename(id, 'new'), { message: /is being removed/ })
  await removal
  await node.restart()
  t.deepEqual(node.names(), [])
})

test('renaming succeeds while the files of a run are being cleaned up', async (t) => {
  const node = await startNode(t)
  const id = await node.create('name-0')
  for (let round = 1; round <= 10; round += 1) {
    const renaming = { isOver: false }
    const rename = node.containers
      .rename(id, `name-${round}`)
      .finally(() => (renaming.isOver = true))
    const cleanUp = async (): Promise<void> => {
      while (!renaming.isOver) await cleanUpAttempt(node.containers.directoryOf(id))
    }
    await Promise.all([rename, cleanUp()])
  }
  t.deepEqual(node.names(), ['name-10'])
})

test('on-failure restarts a container up to its retry limit, and keeps its files', async (t) => {
  const node = await startNode(t)
  const RestartPolicy = { Name: 'on-failure', MaximumRetryCount: 2 }
  const id = await node.create('app', 'echo >>/runs; exit $(wc -l </runs)', { RestartPolicy })
  await node.containers.start(id)
  await node.untilStatus('exited')
  await node.restart()
  t.like(node.state(), { status: 'exited', exitCode: 3, restartCount: 2 })
})

test('a new daemon adopts a running container, and leaves a stopped one alone', async (t) => {
  const node = await startNode(t)
  const id = await node.create('app', 'sleep 600', { RestartPolicy: { Name: 'always' } })
  const pid = (): number | undefined => at(node.containers.list(), 0).task.status.container?.pid
  t.true(await node.containers.start(id))
  const first = pid()
  await node.restart()
  await node.untilStatus('running')
  t.is(pid(), first)
  t.false(await node.containers.start(id))
  await t.throwsAsync(node.containers.remove(id, { ...FORCED, isForced: false }), {
    code: 'FAILED_PRECONDITION',
  })
  t.true(await node.containers.stop(id, NO_GRACE))
  await node.restart()
  t.like(node.state(), { status: 'exited', exitCode: 137 })
})

test('a pending restart survives a daemon crash just as the container exits', async (t) => {
  const node = await startNode(t)
  const script = 'test -e /ran && exec sleep 600; touch /ran; exit 1'
  const id = await node.create('app', script, { RestartPolicy: { Name: 'always' } })
  const path = join(node.containers.directoryOf(id), 'state.json')
  const atExit = new Promise<string>((resolve) => {
    node.events.subscribe(({ action }) => action === 'die' && resolve(readFileSync(path, 'utf8')))
  })
  await node.containers.start(id)
  const state = await atExit
  await node.containers.stop(id, NO_GRACE)
  await node.restart(() => writeFile(path, state))
  t.true(await node.containers.stop(id, NO_GRACE), 'the new daemon is running it')
})

test('a container is restarted when a power cut lost the files of its run', async (t) => {
  const node = await startNode(t)
  const id = await node.create('app', 'sleep 600', { RestartPolicy: { Name: 'unless-stopped' } })
  await node.containers.start(id)
  const directory = node.containers.directoryOf(id)
  await node.restart(async () => {
    const executor = at(suite.executors, 0)
    await executor.stop(directory, { signalName: 'SIGKILL', graceMs: 0 })
    await executor.release(directory)
    await cleanUpAttempt(directory)
  })
  await until(
    'the end of the interrupted run',
    () =>
      ['running', 'exited'].includes(node.state().status) && node.state().finishedAt !== undefined,
  )
  t.is(node.state().restartCount, 1)
  await node.untilStatus('running')
})

test('a container that cannot start reports why, and is not retried', async (t) => {
  const node = await startNode(t)
  const body = {
    Image: 'busybox:1',
    Cmd: ['no-such-program'],
    HostConfig: { NetworkMode: 'none', RestartPolicy: { Name: 'always' } },
  }
  const { signal } = new AbortController()
  const id = await node.containers.create(decodeContainerCreate(body, 'app'), { signal })
  await t.throwsAsync(node.containers.start(id), { message: /executable file not found/ })
  await until('the container has exit code 127', () => node.state().exitCode === 127)
  t.is(node.state().restartCount, 0)
})

test('--rm removes the container and its anonymous volumes, but no named ones', async (t) => {
  const node = await startNode(t)
  const Mounts = [
    { Type: 'volume', Target: '/anonymous' },
    { Type: 'volume', Source: 'named', Target: '/named' },
  ]
  const id = await node.create('app', 'true', { AutoRemove: true, Mounts })
  t.is((await node.volumes.list()).length, 2)
  const destroyed = new Promise<void>((resolve) => {
    node.events.subscribe(({ action }) => action === 'destroy' && resolve())
  })
  await node.containers.start(id)
  await destroyed
  t.false(existsSync(node.containers.directoryOf(id)))
  t.deepEqual(
    (await node.volumes.list()).map(({ name }) => name),
    ['named'],
  )
})

test('the volumes of a container stay in use when their usage record is lost', async (t) => {
  const node = await startNode(t)
  await node.create('app', 'true', { Binds: ['data:/data'] })
  await node.restart(() => rm(join(node.directory, 'volumes/.users'), { recursive: true }))
  await t.throwsAsync(node.volumes.remove('data'), { message: /volume is in use/ })
})

test('only a signal that asks a container to stop cancels its restart policy', async (t) => {
  const node = await startNode(t)
  const id = await node.create('web', 'sleep 600', { RestartPolicy: { Name: 'always' } })
  const crashAfter = (signalName: string): void => {
    const pid = at(node.containers.list(), 0).task.status.container?.pid
    node.containers.onSignal(id, signalName)
    if (t.truthy(pid)) process.kill(pid, 'SIGKILL')
  }
  await node.containers.start(id)
  crashAfter('HUP')
  await until(() => node.state().restartCount === 1 && node.state().status === 'running')
  crashAfter('TERM')
  await node.untilStatus('exited')
  t.like(node.state(), { restartCount: 1, exitCode: 137 })
})

test('work that pauses creation sees a container that was being created', async (t) => {
  const node = await startNode(t)
  const creating = node.create('web')
  const names = await node.containers.withCreationPaused(() => Promise.resolve(node.names()))
  await creating
  t.deepEqual(names, ['web'])
})

test('disk errors delay a restart without using up its attempts', async (t) => {
  const writes = injectFault(t, ContainerDirectories.prototype, 'writeState', (call) => call === 3)
  const clears = injectFault(t, TaskFiles.prototype, 'clearRun', (call) => call === 2)
  const node = await startNode(t)
  const RestartPolicy = { Name: 'on-failure', MaximumRetryCount: 1 }
  const script = '[ -e /ran ] && exec sleep 600; echo >/ran; exit 1'
  await node.containers.start(await node.create('app', script, { RestartPolicy }))
  await until('the restart', () => writes() === 1 && node.state().status === 'running')
  t.deepEqual([clears(), node.state().restartCount], [1, 1])
})

test('a container stops while its state cannot be saved, and the state is saved later', async (t) => {
  let isBroken = false
  injectFault(t, ContainerDirectories.prototype, 'writeState', () => isBroken)
  const node = await startNode(t)
  const id = await node.create('app')
  isBroken = true
  await t.throwsAsync(node.containers.start(id), { message: /EIO/ })
  isBroken = false
  await until('the container to start', () => node.containers.start(id))
  isBroken = true
  await node.containers.stop(id, NO_GRACE)
  t.is(node.state().status, 'exited')
  isBroken = false
  const path = join(node.containers.directoryOf(id), 'state.json')
  await until('the state to be saved', () =>
    readFileSync(path, 'utf8').includes('"isStopped":true'),
  )
})

for (const [withMounts, file] of [
  [false, '/note'],
  [true, '/data/note'],
] as const) {
  test(`${file} stays readable if the container exits while its root is open`, async (t) => {
    const node = await startNode(t)
    const id = await node.create('app', `echo kept >${file}; sleep 600`, { Binds: ['data:/data'] })
    await node.containers.start(id)
    await using opened = new AsyncDisposableStack()
    const root = opened.use(await node.containers.openRoot(id, withMounts))
    await until(
      'the file',
      () => existsSync(root.path + file) && readFileSync(root.path + file).length > 0,
    )
    const stopping = node.containers.stop(id, NO_GRACE)
    await until('the exit', () => at(node.containers.list(), 0).task.status.state === 'shutdown')
    const reopening = node.containers.openRoot(id, withMounts)
    t.is(readFileSync(root.path + file, 'utf8'), 'kept\n')
    await opened.disposeAsync()
    await stopping
    await using reopened = await reopening
    t.is(readFileSync(reopened.path + file, 'utf8'), 'kept\n')
  })
}

test('the files of a container in a crash loop can be opened at any moment', async (t) => {
  const node = await startNode(t)
  const id = await node.create('app', 'echo >>/runs', { RestartPolicy: { Name: 'always' } })
  await node.containers.start(id)
  await until('three runs', async () => {
    await using root = await node.containers.openRoot(id, true)
    t.true(existsSync(join(root.path, 'bin')))
    return existsSync(join(root.path, 'runs')) && readFileSync(join(root.path, 'runs')).length >= 3
  })
})
