/** Tests that the compact encoding of tasks is invisible outside the codec. */
import test from 'ava'
import * as fc from 'fast-check'
import { isSwarmError } from '../../base/errors.ts'
import { decodeTransaction, encodeTransaction } from '../codec.ts'
import { requiredFormat } from '../features.ts'
import { pack } from '../message-pack.ts'
import type { Task } from '../tables/tasks.ts'
import { taskDraft, taskSpec, transactionOf } from '../testing/fixtures.ts'
import { AT, create, status } from '../testing/replica.ts'
import type { Action, Draft } from './transaction.ts'

const FORMAT = requiredFormat('taskRuns')

function encode(actions: readonly Action[], format = FORMAT): Uint8Array {
  return encodeTransaction(transactionOf('r', actions), { format })
}

/** Builds an entry without validating it. */
function rawEntry(actions: readonly unknown[], format = FORMAT): Uint8Array {
  return Buffer.concat([Uint8Array.of(format), pack({ requestId: 'r', at: AT, actions })])
}

function replicas(count: number, spec = taskSpec()): Action[] {
  const first = taskDraft('', { spec })
  return Array.from({ length: count }, (_, slot) => create.task({ ...first, id: `t${slot}`, slot }))
}

function isDeeplyFrozen(value: unknown): boolean {
  if (typeof value !== 'object' || value === null) return true
  return Object.isFrozen(value) && Object.values(value).every(isDeeplyFrozen)
}

/** Generates actions that mostly form runs. A few of their fields are missing or invalid. */
function arbitraryActions(): fc.Arbitrary<Action[]> {
  const base = taskDraft('a')
  const rarely = <T>(usual: fc.Arbitrary<T>, rare: fc.Arbitrary<T>, weight = 6): fc.Arbitrary<T> =>
    fc.oneof({ arbitrary: usual, weight }, { arbitrary: rare, weight: 1 })
  const valid = fc.constantFrom<object>(
    { address: '10.0.0.2' },
    { address: undefined },
    { serviceName: 'two words' },
    { nodeId: 'n2' },
    { address: null },
    { status: status('pending') },
    { spec: taskSpec({ ForceUpdate: 1 }) },
    { future: { list: [1] } },
  )
  const invalid = fc.dictionary(
    fc.constantFrom(...Object.keys(base), 'address', 'reload'),
    fc.constantFrom<unknown>(undefined, null, -1, '', [], {}),
    { maxKeys: 1 },
  )
  const task = fc
    .tuple(fc.constantFrom('a', 'b'), fc.nat(2), rarely(fc.constant({}), rarely(valid, invalid), 2))
    .map(([id, slot, rest]) => ({ ...base, id, slot, ...rest }))
  const reordered = task.map((draft) => Object.fromEntries(Object.entries(draft).toReversed()))
  const write = (isUpdate: boolean): fc.Arbitrary<Action> =>
    fc.tuple(rarely<object>(task, reordered), fc.nat(3)).map(([draft, version]) => {
      const object = draft as Draft<Task>
      return isUpdate ? { type: 'update', table: 'tasks', object, version } : create.task(object)
    })
  const other = fc.constant<Action>({ type: 'remove', table: 'tasks', id: 'a' })
  const group = fc.boolean().chain((isUpdate) => fc.array(rarely(write(isUpdate), other)))
  return fc.array(group, { maxLength: 3 }).map((groups) => groups.flat())
}

test('a transaction decodes, or is refused, exactly as it would be without runs', async (t) => {
  // Encoding the result again also compares the order of fields, which snapshots preserve.
  const outcome = (actions: readonly Action[], format: number): unknown => {
    try {
      const bytes = encode(actions, format)
      const decoded = decodeTransaction(bytes)
      // A proposer reuses the strings of its last entry, so this decodes as other nodes do.
      encode(replicas(2))
      t.deepEqual(decodeTransaction(bytes), decoded)
      const drafts = decoded.actions.flatMap((action) => ('object' in action ? action.object : []))
      t.true(drafts.flatMap((draft): unknown[] => Object.values(draft)).every(isDeeplyFrozen))
      return Buffer.from(pack(decoded)).toString('hex')
    } catch (error) {
      if (!isSwarmError(error)) throw error
      return error.code
    }
  }
  await fc.assert(
    fc.property(arbitraryActions(), (actions) => {
      t.deepEqual(outcome(actions, FORMAT), outcome(actions, FORMAT - 1))
    }),
    { numRuns: 200 },
  )
})

test("a service's tasks are encoded with one template, and share it once decoded", (t) => {
  const spec = taskSpec({ ContainerSpec: { Image: 'x'.repeat(1_000) } })
  const bytes = encode(replicas(200, spec))
  t.true(bytes.length < 4_000)
  const specs = decodeTransaction(bytes).actions.map((action) =>
    action.type === 'create' && action.table === 'tasks' ? action.object.spec : undefined,
  )
  t.deepEqual([...new Set(specs)], [spec])
})

const RUN = { type: 'taskRun', common: taskDraft('a'), columns: { id: ['a', 'b'] } }

test('earlier formats reject a run as an unknown action', (t) => {
  t.is(decodeTransaction(rawEntry([RUN])).actions.length, 2)
  for (let format = 1; format < FORMAT; format += 1) {
    t.throws(() => decodeTransaction(rawEntry([RUN], format)), {
      message: 'transaction: action 0 has an unknown type',
    })
  }
})

test('a malformed run is rejected', (t) => {
  const cases: readonly (readonly [object, RegExp])[] = [
    [{ common: [] }, /common is not a record/],
    [{ common: { id: 'a' } }, /action 0 object field serviceId/],
    [{ columns: {} }, /columns field id is not a list/],
    [{ columns: { id: [] } }, /object field id is not an identifier/],
    [{ columns: { id: ['a', 7] } }, /id has an item that is not an identifier/],
    [{ columns: { id: ['a'], constructor: [1] } }, /unknown field constructor/],
    [{ columns: { id: 7 } }, /columns field id is not a list/],
    [{ columns: { id: 'a  b' } }, /id has an item that is not an identifier/],
    [{ columns: { id: 'a b', nodeId: 'n1' } }, /nodeId does not have one value for each task/],
    [{ columns: { id: ['a'], slot: 1 } }, /slot does not have one value for each task/],
    [{ columns: { id: ['a'], slot: '1' } }, /column slot has an item that is not/],
    [{ columns: { id: ['a'], slot: [1, 2] } }, /slot does not have one value for each task/],
    [{ columns: { id: ['a', 'b'], slot: [1, -1] } }, /column slot has an item that is not/],
    [{ versions: [1] }, /one version for each task/],
    [{ versions: [1, -1] }, /versions has an item/],
  ]
  for (const [change, message] of cases) {
    const entry = rawEntry([{ ...RUN, ...change }])
    t.throws(() => decodeTransaction(entry), { code: 'INVALID_ARGUMENT', message })
  }
})

test('the limits of a transaction apply to what its runs expand to', (t) => {
  const run = { ...RUN, columns: { id: Array.from({ length: 100 }, (_, slot) => `t${slot}`) } }
  t.is(decodeTransaction(rawEntry([run, run])).actions.length, 200)
  for (const extra of [RUN, { type: 'useTask', id: 'a' }]) {
    t.throws(() => decodeTransaction(rawEntry([run, run, extra])), { message: /200 actions/ })
  }
  const spec = taskSpec({ ContainerSpec: { Image: 'x'.repeat(16_000) } })
  const tooLarge = { code: 'INVALID_ARGUMENT', message: /bytes of tasks are more than/ }
  t.throws(() => encode(replicas(100, spec)), tooLarge)
  const entry = rawEntry([{ ...run, common: taskDraft('a', { spec }) }])
  t.throws(() => decodeTransaction(entry), tooLarge)
})
