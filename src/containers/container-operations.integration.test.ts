/**
 * Tests container operations against real tasks, using the best executor that this machine
 * supports.
 */
import { mkdir, mkdtemp, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { startTask, untilOutput } from '../runtime/testing/executor-conformance.ts'
import { runtimesOf, chooseTestExecutor } from '../runtime/testing/executors.ts'
import { buildTestImage, makeRootfs, singleImageStore } from '../runtime/testing/rootfs.ts'
import type { PlanOptions } from '../runtime/testing/test-plans.ts'
import type { NodeContainer } from './interfaces.ts'
import { systemClock } from '../base/clock.ts'
import { EventLog } from '../base/event-log.ts'
import { silentLogger } from '../base/log.ts'
import { firstMissing, testUnless } from '../base/testing/needs.ts'
import { timeoutSignal } from '../base/testing/until.ts'
import { toArray, stream, buildTar } from '../image/testing/image-fixtures.ts'
import type { StandaloneContainerState } from '../runtime/standalone-container.ts'
import type { Task } from '../store/tables/tasks.ts'
import { taskDraft } from '../store/testing/fixtures.ts'
import { AllContainers } from './all-containers.ts'
import { NodeContainerOperations } from './container-operations.ts'
import type { ContainerOperationsComponents } from './container-operations.ts'
import { ContainerPauses } from './pauses.ts'

const dataDirectory = await mkdtemp(join(tmpdir(), 'skein-container-operations-'))
const rootfs = join(dataDirectory, 'rootfs')
const executor = await chooseTestExecutor({ dataDirectory })
const runtimes = runtimesOf(executor, dataDirectory)
const pauses = await ContainerPauses.open(
  { runtimes, log: silentLogger, clock: systemClock },
  dataDirectory,
)
const noExecutor = { need: 'executor', reason: executor.reason }
const prerequisite = firstMissing('busybox') ?? (executor.name === 'none' ? noExecutor : undefined)
if (prerequisite === undefined) await makeRootfs(rootfs)
const withTasks = testUnless(prerequisite)

test.after.always(async () => {
  await executor.dispose()
  await rm(dataDirectory, { recursive: true, force: true })
})

type Lifecycle = ContainerOperationsComponents['lifecycle']

function operationsFor(
  list: readonly NodeContainer[],
  lifecycle: Partial<Lifecycle> = {},
): NodeContainerOperations {
  const components = {
    runtimes,
    pauses,
    clock: systemClock,
    events: new EventLog(systemClock),
    containers: new AllContainers([() => list]),
    images: singleImageStore(buildTestImage(rootfs)),
    lifecycle: {
      openRoot: () => Promise.reject(new Error('this test has no standalone files')),
      onChange: () => () => {},
      onSignal: () => {},
      ...lifecycle,
    },
  }
  return new NodeContainerOperations(components, dataDirectory)
}

/** Starts a task, and returns once it has run its script and is sleeping. */
async function startContainer(
  t: ExecutionContext,
  { script = ':', ...options }: PlanOptions = {},
): Promise<{ readonly container: NodeContainer; readonly operations: NodeContainerOperations }> {
  const setup = { executor, dataDirectory, rootfs }
  const all = { ...options, script: `${script}; echo up; sleep 600` }
  const { task, directory } = await startTask(t, setup, all)
  await untilOutput(directory, 'up')
  const container = { id: task.id, name: 'web', task }
  return { container, operations: operationsFor([container]) }
}

function uploadOptions(
  path: string,
  content: string,
): Parameters<NodeContainerOperations['write']>[2] {
  return {
    tar: stream(buildTar([{ path, content }])),
    noOverwriteDirNonDir: false,
    ownedByUser: false,
  }
}

withTasks('files are copied into and out of a running container', async (t) => {
  const { container, operations } = await startContainer(t, {
    script: 'echo from-inside >/tmp/made',
  })
  await operations.write(container, '/link', uploadOptions('given', 'from-outside'))
  t.like(await operations.stat(container, '/etc/given'), { name: 'given', sizeBytes: 12 })
  t.true((await buffer(operations.read(container, '/tmp/made'))).includes('from-inside'))
  const exported = await buffer(operations.read(container))
  t.true(exported.includes('from-inside') && exported.includes('from-outside'))
  await t.throwsAsync(operations.stat(container, dataDirectory), { code: 'NOT_FOUND' })
})

withTasks('files cannot be copied into a read-only container', async (t) => {
  const { container, operations } = await startContainer(t, { container: { ReadOnly: true } })
  const attempt = operations.write(container, '/tmp', uploadOptions('given', 'text'))
  await t.throwsAsync(attempt, { code: 'FAILED_PRECONDITION', message: /read-only/ })
  await t.throwsAsync(operations.stat(container, '/tmp/given'), { code: 'NOT_FOUND' })
})

testUnless(prerequisite ?? firstMissing('overlays'))(
  'changes are listed relative to the image',
  async (t) => {
    const { container, operations } = await startContainer(t, {
      script: 'touch /var/new; rm /bin/yes',
    })
    const changes = (await operations.changes(container)).map(({ kind, path }) => `${kind} ${path}`)
    t.deepEqual(
      changes.filter((change) => / \/(?:bin|var)/.test(change)),
      ['modified /bin', 'deleted /bin/yes', 'modified /var', 'added /var/new'],
    )
  },
)

withTasks('logs contain only the requested streams, and kill ends the wait', async (t) => {
  const { container } = await startContainer(t, { script: 'echo problem >&2' })
  // No agent reports the exit here, so the container is left out of the list.
  const operations = operationsFor([])
  const ended = operations.waitForExit(container, {
    condition: 'not-running',
    signal: timeoutSignal(),
  })
  await operations.kill(container, 'KILL')
  t.is(await ended, 137)
  const options = { stdout: true, stderr: false, follow: false, signal: timeoutSignal() }
  const records = await toArray(operations.logs(container, options))
  t.deepEqual(
    records.flat().map(({ line }) => line),
    ['up\n'],
  )
})

/** Builds a standalone container with only the fields that these tests read. */
function standaloneContainer(
  status: StandaloneContainerState['status'],
  exitCode: number,
): NodeContainer {
  const task = taskDraft('own') as Task
  return { id: 'own', name: 'own', task, local: { status, exitCode } as StandaloneContainerState }
}

test('the root of a stopped container is always closed, even after a failure', async (t) => {
  const path = join(dataDirectory, 'resting')
  await mkdir(path)
  let open = 0
  const openRoot: Lifecycle['openRoot'] = async () => {
    open += 1
    return { path, [Symbol.asyncDispose]: async () => void (open -= 1) }
  }
  const container = standaloneContainer('exited', 0)
  const operations = operationsFor([container], { openRoot })
  await operations.write(container, '/', uploadOptions('given', 'text'))
  t.is(await readFile(join(path, 'given'), 'utf8'), 'text')
  await t.throwsAsync(buffer(operations.read(container, '/none')), { code: 'NOT_FOUND' })
  t.is(open, 0)
})

test('waiting for a standalone container ends when it exits or the caller aborts', async (t) => {
  const container = standaloneContainer('running', 0)
  const list = [container]
  const listeners = new Set<(id: string) => void>()
  const onChange: Lifecycle['onChange'] = (listener) => {
    listeners.add(listener)
    return () => listeners.delete(listener)
  }
  const operations = operationsFor(list, { onChange })
  const stopped = operations.waitForExit(container, {
    condition: 'not-running',
    signal: timeoutSignal(),
  })
  const caller = new AbortController()
  const removed = operations.waitForExit(container, { condition: 'removed', signal: caller.signal })
  list[0] = standaloneContainer('exited', 3)
  for (const listener of listeners) listener('own')
  t.is(await stopped, 3)
  caller.abort(new Error('the caller left'))
  await t.throwsAsync(removed, { message: 'the caller left' })
  t.is(listeners.size, 0)
})
