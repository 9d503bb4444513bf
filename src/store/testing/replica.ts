/** Helpers for store tests: a replica that is fed entry by entry, and builders for actions. */
import { setImmediate } from 'node:timers/promises'
import { type ExecutionContext } from 'ava'
import { encodeTransaction } from '../codec.ts'
import { serviceDraft, serviceSpec, transactionOf, type nodeDraft } from './fixtures.ts'
import { formatOf } from '../format.ts'
import type { Task, TaskState, TaskStatus } from '../tables/tasks.ts'
import { StoreStateMachine } from '../state-machine.ts'
import type { Store, StoreImage } from '../store.ts'
import type { Action, Draft, TransactionResult } from '../transactions/transaction.ts'

/** The timestamp of every action. */
export const AT = '2026-01-01T00:00:00.000Z'

/** A store that is fed through its state machine, entry by entry. */
export class Replica {
  readonly machine = new StoreStateMachine()
  #next = 1

  get store(): Store {
    return this.machine.store
  }

  apply(actions: readonly Action[], requestId = `request-${this.#next}`): TransactionResult {
    const format = formatOf(this.store)
    return this.feed(encodeTransaction(transactionOf(requestId, actions), { format }))
  }

  feed(data: Uint8Array): TransactionResult {
    const index = this.#next
    this.#next += 1
    const result = this.machine.apply([{ index, term: 1, data }])[0]
    if (result === undefined) throw new Error('no result')
    return result
  }
}

/** Actions that create an object. */
export const create = {
  node: (draft: ReturnType<typeof nodeDraft>): Action => ({
    type: 'create',
    table: 'nodes',
    object: draft,
  }),
  service: (id: string, name: string): Action => ({
    type: 'create',
    table: 'services',
    object: serviceDraft(id, serviceSpec(name)),
  }),
  task: (draft: Draft<Task>): Action => ({ type: 'create', table: 'tasks', object: draft }),
}

/** Builds a task status with the fixed test timestamp. */
export function status(state: TaskState, message = ''): TaskStatus {
  return { state, timestamp: AT, message }
}

/** Builds a node's report on its task. */
export function observe(id: string, nodeId: string, reported: TaskStatus): Action {
  return { type: 'observeTask', id, nodeId, status: reported }
}

/** Returns the store's image with its objects sorted, so that equal stores compare equal. */
export function contentsOf(store: Store): StoreImage {
  const image = store.image()
  return { ...image, tables: new Map(image.tables.keys().map((name) => [name, store.list(name)])) }
}

/** Returns the machine's snapshot as one buffer. */
export async function snapshotBytes(machine: StoreStateMachine): Promise<Buffer> {
  return collect(machine.snapshot())
}

/** Concatenates all chunks. */
export async function collect(source: AsyncIterable<Uint8Array>): Promise<Buffer> {
  const chunks: Uint8Array[] = []
  for await (const chunk of source) chunks.push(chunk)
  return Buffer.concat(chunks)
}

/**
 * Splits bytes into chunks that arrive asynchronously.
 *
 * @yields chunks of `size` bytes
 */
export async function* chunked(bytes: Uint8Array, size: number): AsyncGenerator<Uint8Array> {
  for (let start = 0; start < bytes.length; start += size) {
    await setImmediate()
    yield bytes.subarray(start, start + size)
  }
}

/** Asserts that an entry was rejected with `code`. */
export function assertRejected(
  t: ExecutionContext,
  result: ReturnType<Replica['apply']>,
  code: string,
): void {
  t.is(result.ok ? 'ok' : result.code, code)
}
