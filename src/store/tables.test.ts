/** Tests that a new table only needs a definition and an entry in the table list. */
import test from 'ava'
import { encodeTransaction } from './codec.ts'
import { fields, identifier, text } from './transactions/shape.ts'
import { StoreStateMachine } from './state-machine.ts'
import { Store } from './store.ts'
import type { StoredObject, TableDefinition } from './table-definition.ts'
import { TABLES, type TableName } from './tables.ts'
import { transactionOf } from './testing/fixtures.ts'
import { contentsOf, snapshotBytes, chunked } from './testing/replica.ts'
import type { Action } from './transactions/transaction.ts'
import type { Commit } from './view.ts'

interface Lamp extends StoredObject {
  readonly label: string
  readonly colour: string
}

const lamps: TableDefinition<Lamp, 'label' | 'colour'> = {
  indexes: { label: (lamp) => lamp.label, colour: (lamp) => lamp.colour },
  unique: { index: 'label', conflictMessage: (lamp) => `lamp "${lamp.label}": label is taken` },
  shape: fields({ id: identifier, label: text, colour: text }),
}
const tables = { ...TABLES, lamps }
/** A cast is needed because `TableName` only covers the real tables. */
const LAMPS = 'lamps' as TableName

function machineWithLamps(): StoreStateMachine {
  return new StoreStateMachine(new Store(tables))
}

test('a new table works with transactions, watches, snapshots and restores', async (t) => {
  const machine = machineWithLamps()
  const { store } = machine
  const commits: Commit[] = []
  store.onCommit((commit) => commits.push(commit))
  const apply = (...actions: readonly unknown[]) => {
    const index = store.index + 1
    const transaction = transactionOf(`r${index}`, actions as readonly Action[])
    return machine.apply([{ index, term: 1, data: encodeTransaction(transaction, { tables }) }])[0]
  }
  const create = (id: string, label: string, colour: string) => ({
    type: 'create',
    table: 'lamps',
    object: { id, label, colour },
  })

  t.like(apply(create('a', 'hall', 'red'), create('b', 'roof', 'blue')), { ok: true })
  t.like(apply(create('c', 'hall', 'red')), { message: 'lamp "hall": label is taken' })
  t.throws(() => apply({ type: 'create', table: 'lamps', object: { id: 'd', label: 'x' } }), {
    message: 'transaction: action 0 object field colour is not a string',
  })
  const update = { ...create('a', 'hall', 'blue'), type: 'update', version: 1 }
  t.like(apply(update, { type: 'remove', table: 'lamps', id: 'b' }), { ok: true })
  t.like(store.get(LAMPS, 'a'), { colour: 'blue', meta: { version: 3, createdVersion: 1 } })
  t.is(store.find(LAMPS, 'colour' as never, 'blue').length, 1)
  t.deepEqual(
    commits.map((commit) => commit.type === 'changes' && commit.changes.map(({ id }) => id)),
    [
      ['a', 'b'],
      ['a', 'b'],
    ],
  )

  const restored = machineWithLamps()
  await restored.restore(chunked(await snapshotBytes(machine), 100), store.index)
  t.deepEqual(contentsOf(restored.store), contentsOf(store))
  t.is(restored.store.find(LAMPS, 'colour' as never, 'blue').length, 1)
})
