/** Tests when a real container is paused and resumed during backups of its volume. */
import { readFile, readdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { buffer, text } from 'node:stream/consumers'
import type { ExecutionContext } from 'ava'
import type { StandaloneContainers } from './standalone/standalone-containers.ts'
import { AgentSuite, NEVER } from '../agent/testing/agent-fixture.ts'
import { runtimesOf, COMPONENTS } from '../runtime/testing/executors.ts'
import { buildTestImage, singleImageStore } from '../runtime/testing/rootfs.ts'
import { TestCluster } from '../agent/testing/test-cluster.ts'
import { VolumeStore } from '../volumes/volume-store.ts'
import { EventLog } from '../base/event-log.ts'
import { at } from '../base/assert.ts'
import type { Clock } from '../base/clock.ts'
import { until } from '../base/testing/until.ts'
import { ManualClock } from '../control/testing/manual-clock.ts'
import { loadNative } from '../host/addon.ts'
import { bootClock } from '../host/boot-clock.ts'
import { Keeper, stopKeeper } from '../host/keeper/keeper.ts'
import { testUnless } from '../base/testing/needs.ts'
import { stream } from '../image/testing/image-fixtures.ts'
import { AllContainers, taskContainers } from './all-containers.ts'
import { NodeContainerOperations } from './container-operations.ts'
import {
  ContainerPauses,
  PAUSE_DEADLINE_MS,
  PAUSE_RENEWAL_MS,
  type TemporaryPause,
} from './pauses.ts'
import { NodeVolumeFiles } from './volume-archives.ts'
import { createOptionsCipher } from '../volumes/option-encryption.ts'
import { Reclaimer } from '../host/reclaimer.ts'

const suite = await AgentSuite.prepare('backup', '10.231.72')
const test = suite.executors[0]?.name.endsWith('without cgroups')
  ? testUnless({ need: 'cgroups', reason: 'containers have no cgroups on this machine' }).serial
  : suite.containerTest

/** Starts a task that uses the volume `db`. */
async function setUp(t: ExecutionContext, keeping: { keeper?: Keeper; clock?: Clock } = {}) {
  const directory = suite.base
  const fixture = await suite.createFixture(t, new TestCluster(), directory)
  const Mounts = [{ Type: 'volume' as const, Source: 'db', Target: '/data' }]
  const ContainerSpec = { Image: 'busybox:1', Mounts, StopGracePeriod: 0 }
  const id = await fixture.run({ script: 'sleep 600', ContainerSpec, RestartPolicy: NEVER })
  await fixture.cluster.untilState(id, 'running')
  await writeFile(join(directory, 'volumes/db/table'), 'some rows')
  const components = {
    ...COMPONENTS,
    runtimes: runtimesOf(at(suite.executors, 0), directory),
    containers: new AllContainers([taskContainers(() => fixture.agent.tasks())]),
    images: singleImageStore(buildTestImage(suite.rootfs)),
    events: new EventLog(COMPONENTS.clock),
    // `lifecycle` is used only for standalone containers, so a stub is enough.
    lifecycle: {} as StandaloneContainers,
    seal: createOptionsCipher(COMPONENTS, directory),
    diskSpace: new Reclaimer(COMPONENTS, directory),
  }
  const restart = (): Promise<ContainerPauses> =>
    ContainerPauses.open({ ...components, ...keeping }, directory)
  const operations = new NodeContainerOperations(
    { ...components, pauses: await restart() },
    directory,
  )
  const volumes = await VolumeStore.open(components, directory)
  const container = components.containers.find(id)
  /** Backs up the volume, and calls `whilePaused` while the backup has the container paused. */
  const backUp = async (whilePaused: () => Promise<unknown>): Promise<string> => {
    const operationsWithHook = {
      isPausedByUser: operations.isPausedByUser.bind(operations),
      async pauseTemporarily(): Promise<TemporaryPause> {
        const hold = await operations.pauseTemporarily(container)
        await whilePaused()
        return hold
      },
    }
    const files = new NodeVolumeFiles(
      { ...components, volumes, operations: operationsWithHook },
      directory,
    )
    const { signal } = new AbortController()
    return await text(await files.read('db', { pause: true, signal }))
  }
  return {
    operations,
    container,
    restart,
    volumes,
    files: new NodeVolumeFiles({ ...components, volumes, operations }, directory),
    backUp,
    isFrozen: () => operations.isFrozen(container),
  }
}

test('overlapping backups keep the container paused until the last one ends', async (t) => {
  const { operations, container, backUp, isFrozen } = await setUp(t)
  const first = await operations.pauseTemporarily(container)
  const archive = await backUp(async () => {
    await first[Symbol.asyncDispose]()
    t.true(await isFrozen())
  })
  t.regex(archive, /some rows/)
  t.false(await isFrozen())
})

test('a container that a user paused before or during a backup stays paused', async (t) => {
  const { operations, container, backUp, isFrozen } = await setUp(t)
  await backUp(async () => t.true(await operations.setPaused(container, true)))
  t.true(await isFrozen())
  t.false(await operations.setPaused(container, true), 'the container is already paused')
  t.regex(await backUp(() => Promise.resolve()), /some rows/)
  t.true(await isFrozen())
  t.true(await operations.setPaused(container, false))
  t.false(await isFrozen())
})

test('unpause does not resume a container in the middle of a backup', async (t) => {
  const { operations, container, backUp, isFrozen } = await setUp(t)
  await backUp(async () => {
    await t.throwsAsync(operations.setPaused(container, false), {
      message: /a volume backup or copy has paused it/,
    })
    await operations.setPaused(container, true)
    t.true(await operations.setPaused(container, false))
    t.true(await isFrozen())
  })
  t.false(await isFrozen())
})

test('a restarted daemon resumes a container paused by a backup, but not one paused by a user', async (t) => {
  const { operations, container, restart, isFrozen } = await setUp(t)
  await operations.pauseTemporarily(container)
  await restart()
  t.false(await isFrozen())
  await operations.setPaused(container, true)
  await operations.pauseTemporarily(container)
  await restart()
  t.true(await isFrozen())
})

test('a backup fails if its container is stopped in the middle of it', async (t) => {
  const { operations, container, backUp } = await setUp(t)
  await t.throwsAsync(
    backUp(() => operations.kill(container, 'KILL')),
    { message: /^volume db: container .* started or stopped during the backup/ },
  )
})

/** Adds a real keeper. The daemon's timers run only in `renew`, which sets the next deadline. */
async function setUpWithKeeper(t: ExecutionContext) {
  const found = await Keeper.open({ ...COMPONENTS, load: loadNative() }, suite.base)
  if (found.type === 'absent') throw new Error(found.reason)
  const { keeper } = found
  t.teardown(async () => {
    await keeper.close()
    await stopKeeper(suite.base)
  })
  const [boot, timers] = [bootClock(COMPONENTS.clock, loadNative()), new ManualClock()]
  let shiftMs = 0
  const clock: Clock = {
    ...boot,
    monotonicMs: () => boot.monotonicMs() + shiftMs,
    after: (delayMs, callback) => timers.after(delayMs, callback),
  }
  const renew = async (leftMs: number): Promise<void> => {
    shiftMs = leftMs - PAUSE_DEADLINE_MS
    await timers.advance(PAUSE_RENEWAL_MS)
    await until(() => timers.pending > 0)
    shiftMs = 0
  }
  /** Resolves once the keeper has acted on every deadline within this time. */
  const outlast = async (delayMs: number): Promise<void> => {
    const file = join(suite.base, 'thawed')
    await writeFile(file, '')
    await keeper.setThaw('other', boot.monotonicMs() + delayMs, ['write', file, 'yes'])
    await until(async () => (await readFile(file, 'utf8')) === 'yes')
  }
  return { ...(await setUp(t, { keeper, clock })), renew, outlast }
}

test('the keeper ends a pause that is not renewed, and its backup fails', async (t) => {
  const { operations, container, backUp, isFrozen, renew } = await setUpWithKeeper(t)
  await using later = new AsyncDisposableStack()
  const backup = backUp(async () => {
    await renew(0)
    await until(async () => !(await isFrozen()))
    // The container is frozen again by the time that the first backup ends.
    t.true(await later.use(await operations.pauseTemporarily(container)).isIntact())
  })
  await t.throwsAsync(backup, { message: /or its pause expired/ })
})

test('the keeper ends neither a pause that is renewed, nor one that a user takes over', async (t) => {
  const { operations, container, renew, outlast } = await setUpWithKeeper(t)
  await using pause = await operations.pauseTemporarily(container)
  await renew(1_000)
  await renew(PAUSE_DEADLINE_MS)
  await outlast(1_000)
  t.true(await pause.isIntact())
  await renew(1_000)
  await operations.setPaused(container, true)
  await outlast(1_000)
  t.true(await pause.isIntact())
})

test('a backup fails if its volume is restored in the middle of it', async (t) => {
  const { volumes, files } = await setUp(t)
  const fill = (directory: string): Promise<void> => writeFile(join(directory, 'table'), 'rows')
  await volumes.replace('idle', fill)
  const { signal } = new AbortController()
  const received: Uint8Array[] = []
  const download = async (): Promise<void> => {
    for await (const chunk of await files.read('idle', { pause: true, signal })) {
      if (received.push(chunk) === 1) await volumes.replace('idle', fill)
    }
  }
  await t.throwsAsync(download, { message: /restored or removed during the backup/ })
  await t.throwsAsync(files.replace('idle', stream(Buffer.concat(received))), {
    message: /truncated/,
  })
})

test('a backup that was truncated between two files cannot be restored', async (t) => {
  const { volumes, files } = await setUp(t)
  await volumes.replace('pair', async (directory) => {
    for (const name of ['a', 'b']) await writeFile(join(directory, name), 'rows')
  })
  const { signal } = new AbortController()
  const archive = await buffer(await files.read('pair', { pause: true, signal }))
  const truncated = archive.subarray(0, archive.indexOf('./b\0'))
  t.is(truncated.length % 512, 0)
  await t.throwsAsync(files.replace('pair', stream(truncated)), { message: /truncated/ })
  t.deepEqual((await readdir(join(suite.base, 'volumes/pair'))).toSorted(), ['a', 'b'])
})
