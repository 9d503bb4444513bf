/** Tests what a node remembers about the tasks that it has admitted. */
import { existsSync } from 'node:fs'
import { mkdir, mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { withHooks } from '../../agent/task-hooks.ts'
import { MemoryImages } from '../../api/testing/memory-images.ts'
import { systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { timeoutSignal } from '../../base/testing/until.ts'
import { TestSigner } from '../../image/testing/cosign-signatures.ts'
import { admittedPath } from '../../policy/admission/admitted-file.ts'
import type { TaskPlan } from '../../runtime/executor.ts'
import type { TaskRecord } from '../../runtime/task-directory.ts'
import type { ContainerSpec } from '../../store/specs/spec.ts'
import { LATEST_FORMAT } from '../../store/format.ts'
import { Store } from '../../store/store.ts'
import { POLICY_ID, type AdmissionRules } from '../../store/tables/policy.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { clusterDraft, taskDraft, transactionOf } from '../../store/testing/fixtures.ts'
import { testLoops } from '../../store/testing/loops.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { AdmissionHook } from './admission-hook.ts'

const REFUSED = { message: /refused by policy/ }
const NO_ROOT: AdmissionRules = { rootUser: { mode: 'enforce' } }

function newRecord(container: Partial<ContainerSpec> = {}): TaskRecord {
  const spec = { ContainerSpec: { Image: 'web:1', ...container }, RestartPolicy: { Delay: 0 } }
  const task = taskDraft('task', { spec }) as Task
  return { task, origin: 'store', seenIndex: 0, status: { ...task.status, state: 'preparing' } }
}

async function newNode(t: ExecutionContext) {
  const directory = await mkdtemp(join(tmpdir(), 'skein-admitted-'))
  await mkdir(join(directory, 'swarm'))
  const store = new Store()
  const seen = { delaysMs: [] as number[], fetches: 0, refusals: 0 }
  const images = new MemoryImages()
  const components = {
    store,
    loops: testLoops({ store, clock: systemClock }),
    images,
    volumes: { find: () => Promise.resolve(undefined) },
    runtimes: { remapping: { isDefault: false } },
    refusals: { record: () => void seen.refusals++ },
    clock: {
      ...systemClock,
      monotonicMs: () => seen.delaysMs.reduce((sum, delayMs) => sum + delayMs, 0),
      after(delayMs: number, callback: () => void) {
        seen.delaysMs.push(delayMs)
        return systemClock.after(0, callback)
      },
    },
    log: silentLogger,
    credentialsOf: () => undefined,
  }
  let hook = new AdmissionHook(components, directory)
  await hook.recover([])
  t.teardown(() => hook.close().then(() => rm(directory, { recursive: true })))
  const write = (action: Action): void => {
    const transaction = transactionOf(`request${store.index}`, [action])
    t.true(store.applyTransaction(transaction, store.index + 1, LATEST_FORMAT).ok)
  }
  write({ type: 'create', table: 'cluster', object: clusterDraft() })
  return {
    seen,
    images,
    hasFile: () => existsSync(admittedPath(directory)),
    apply(admission: AdmissionRules): void {
      write({
        type: 'create',
        table: 'policies',
        object: { id: POLICY_ID, spec: { admission, network: [] } },
      })
    },
    removePolicy: () => write({ type: 'remove', table: 'policies', id: POLICY_ID }),
    async restart(...records: readonly TaskRecord[]): Promise<void> {
      await hook.close()
      hook = new AdmissionHook(components, directory)
      await hook.recover(records)
    },
    start(record: TaskRecord, digest = 'sha256:a'): Promise<TaskPlan> {
      const image = { digest, layerDirectories: [], config: { user: '' } }
      const plan = withHooks([hook], ({ task }) => {
        seen.fetches += 1
        return Promise.resolve({ task, image } as unknown as TaskPlan)
      })
      return plan(record, { signal: timeoutSignal(), onWaiting: () => Promise.resolve() })
    },
  }
}

test('a template that ran before the policy restarts without any task record, with the same image', async (t) => {
  const node = await newNode(t)
  await node.start(newRecord())
  t.false(node.hasFile())
  node.apply(NO_ROOT)
  await node.restart()
  await node.start(newRecord({ Secrets: [], Labels: {}, Isolation: 'default' }))
  await t.throwsAsync(node.start(newRecord(), 'sha256:b'), REFUSED)
  await t.throwsAsync(node.start(newRecord({ Args: ['other'] })), REFUSED)
  t.is(node.seen.refusals, 2)
  node.removePolicy()
  await node.restart()
  t.false(node.hasFile())
})

test('a policy that arrives after a reboot spares the tasks that had started, and no others', async (t) => {
  const node = await newNode(t)
  const [current, older, waiting] = [
    newRecord(),
    newRecord({ Dir: '/a' }),
    newRecord({ Dir: '/b' }),
  ]
  const withoutDigest = { ...older, status: { ...older.status, state: 'starting' } } as const
  await node.restart({ ...current, imageDigest: 'sha256:a' }, withoutDigest, waiting)
  node.apply(NO_ROOT)
  await node.start(current)
  await node.start(older)
  await t.throwsAsync(node.start(older, 'sha256:b'), REFUSED)
  await t.throwsAsync(node.start(waiting), REFUSED)
})

test('a task waits for an unreachable signature, with a limit only if it would be replaced', async (t) => {
  const node = await newNode(t)
  const [signer, digest] = [new TestSigner('ci'), `sha256:${'a'.repeat(64)}`]
  node.apply({ signatures: { mode: 'enforce', cosignKeys: [signer.publicKey] } })
  node.images.signatures = () => {
    const signatures = node.seen.delaysMs.length < 40 ? [] : [signer.bundle(digest)]
    return Promise.resolve({ signatures, problems: [], isIncomplete: true })
  }
  const record = newRecord({ Image: `web@${digest}` })
  await t.throwsAsync(node.start(record), REFUSED)
  t.deepEqual(node.seen.delaysMs.slice(0, 2), [2000, 4000])
  const spec = { ...record.task.spec, RestartPolicy: { Condition: 'none' } } as const
  await node.start({ ...record, task: { ...record.task, spec } })
  t.is(node.seen.refusals, 1)
})

test('an image from a forbidden registry is not fetched, and repeated refusals are delayed', async (t) => {
  const node = await newNode(t)
  node.apply({ registries: { mode: 'enforce', allow: ['registry.example.com'] } })
  await t.throwsAsync(node.start(newRecord()), REFUSED)
  await t.throwsAsync(node.start(newRecord()), REFUSED)
  t.like(node.seen, { fetches: 0, delaysMs: [5000] })
})
