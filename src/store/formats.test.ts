/** Tests that data written by earlier releases still opens and has the same effect. */
import { readFileSync } from 'node:fs'
import test from 'ava'
import { packageVersion } from '../host/program-files.ts'
import { decodeTransaction, encodeTransaction } from './codec.ts'
import { featuresAt } from './features.ts'
import { FIRST_FORMAT, LATEST_FORMAT, formatOf, releaseOf } from './format.ts'
import { pack } from './message-pack.ts'
import { fields, text } from './transactions/shape.ts'
import { StoreStateMachine } from './state-machine.ts'
import { Store } from './store.ts'
import type { StoredObject, TableDefinition } from './table-definition.ts'
import { TABLES, type TableName } from './tables.ts'
import { clusterDraft, transactionOf } from './testing/fixtures.ts'
import type { Sample } from './testing/record-sample.ts'
import { Replica, snapshotBytes, chunked, assertRejected } from './testing/replica.ts'
import { sampleLog } from './testing/sample-log.ts'
import type { Action, TransactionResult } from './transactions/transaction.ts'

/** Returns a result without its human-readable message. */
function withoutMessage(result: TransactionResult | undefined): unknown {
  return result?.ok === false ? { index: result.index, code: result.code } : result
}

function missingFeatures(format: number): readonly string[] {
  return Object.entries(featuresAt(format)).flatMap(([name, isOn]) => (isOn ? [] : name))
}

/** Leaves out the features of the unreleased format, which may still change. */
function missingReleasedFeatures(format: number): readonly string[] {
  const unreleased = missingFeatures(4)
  return missingFeatures(format).filter((name) => !unreleased.includes(name))
}

test('each feature is available in its own format and all later ones, even unknown ones', (t) => {
  t.deepEqual(missingFeatures(1), Object.keys(featuresAt(1)))
  t.deepEqual(missingReleasedFeatures(2), [
    'alerts',
    'auditLinks',
    'autoscaling',
    'bundles',
    'compatiblePlatforms',
    'hubNames',
    'identities',
    'offlineSetting',
    'partitionContracts',
    'policy',
    'portAddresses',
    'rebalancing',
    'releaseRollouts',
    'restoreHold',
    'rotation',
    'runOptions',
    'scheduledJobs',
    'slotVolumes',
    'snapshotTemplates',
    'sparseMesh',
    'swapLimits',
    'taskRuns',
    'tmpfsOptions',
    'trust',
    'volumeMoves',
    'amendedUpdates',
    'deployedVersions',
    'cdiDevices',
    'chatWebhooks',
    'managerRepair',
    'kernelOptions',
    'nodeChecks',
    'returningNodes',
    'handovers',
    'volumeIdentities',
    'standbys',
    'scheduledBackups',
    'jobDependencies',
    'incompleteBundles',
    'restartAlerts',
    'logRanges',
    'journald',
    'siteReplicas',
    'siteLocality',
    'nodeLabelTemplates',
    'canaries',
    'channels',
    'labelledTokens',
  ])
  t.deepEqual(missingFeatures(LATEST_FORMAT), [])
  t.deepEqual(missingFeatures(LATEST_FORMAT + 1), [])
})

// `record-sample.ts` recorded the samples at 3e7b31b (0.1.0), 4849041 (0.2.0), b59345c3 (0.3.0) and
// bc0b3d19 (0.4.0).
for (const format of [1, 2, 3, 4]) {
  const sample = JSON.parse(
    readFileSync(new URL(`testing/format-${format}.json`, import.meta.url), 'utf8'),
  ) as Sample
  const entries = sample.entries.map((data) => Uint8Array.from(Buffer.from(data, 'base64')))
  const snapshot = Buffer.from(sample.snapshot, 'base64')

  test(`a log of format ${format} has the recorded results and ends in the recorded snapshot`, async (t) => {
    const machine = new StoreStateMachine()
    for (const [position, data] of entries.entries()) {
      const recorded = sample.results[position]
      const [result] = machine.apply([{ index: position + 1, term: 1, data }])
      t.deepEqual(withoutMessage(result), withoutMessage(recorded), `entry ${position + 1}`)
    }
    t.is(formatOf(machine.store), format, 'the sample must raise the swarm to its format')
    // The snapshot also holds the error messages, which are returned again for repeated requests.
    t.true(snapshot.equals(await snapshotBytes(machine)))
  })

  test(`a snapshot of format ${format} opens and is written again byte for byte`, async (t) => {
    const machine = new StoreStateMachine()
    await machine.restore(chunked(snapshot, 500), entries.length)
    t.true(snapshot.equals(await snapshotBytes(machine)))
  })

  test(`transactions are encoded as in format ${format}`, (t) => {
    t.deepEqual(sampleLog(encodeTransaction, format), entries)
    const first = entries[0] ?? new Uint8Array(0)
    t.deepEqual(encodeTransaction(decodeTransaction(first), { format }), first)
  })
}

const CLUSTER: Action = {
  type: 'create',
  table: 'cluster',
  object: clusterDraft({ format: FIRST_FORMAT }),
}

function raiseFormatAction(format: number, release = releaseOf(format)): Action {
  return { type: 'raiseFormat', cluster: 'cluster', format, release }
}

/** Builds an entry in a newer format that this release does not know. */
function newerFormatEntry(format: number, actions: readonly unknown[]): Uint8Array {
  const body = pack({ requestId: 'r', at: '', actions, futureField: [] })
  return Uint8Array.of(format, ...body)
}

test('each entry is applied by the rules of its own format, including in replays', async (t) => {
  const lamps: TableDefinition<StoredObject> = {
    since: 2,
    indexes: {},
    shape: fields({ id: text }),
  }
  const tables = { ...TABLES, lamps }
  const create = (id: string): Action =>
    ({ type: 'create', table: 'lamps', object: { id } }) as unknown as Action
  // Overwrite the format byte to get entries that are invalid in format 1, as corruption might.
  const buildEntry = (format: number, id: string, ...actions: readonly Action[]): Uint8Array => {
    const data = encodeTransaction(transactionOf(id, actions), { format: 2, tables })
    return Uint8Array.of(format, ...data.subarray(1))
  }
  const log = [
    buildEntry(1, 'a', CLUSTER),
    buildEntry(1, 'b', create('too early')),
    buildEntry(2, 'c', create('before the format is raised')),
    buildEntry(2, 'd', raiseFormatAction(2)),
    buildEntry(1, 'e', create('proposed in the old format')),
    buildEntry(2, 'f', create('lamp')),
    buildEntry(1, 'g', raiseFormatAction(2)),
  ].map((data, position) => ({ index: position + 1, term: 1, data }))
  const machine = new StoreStateMachine(new Store(tables))
  t.deepEqual(
    machine.apply(log).map((result) => result.ok),
    [true, false, false, true, false, true, false],
  )
  t.is(formatOf(machine.store), 2)
  t.deepEqual(
    machine.store.list('lamps' as TableName).map(({ id }) => id),
    ['lamp'],
  )
  for (let split = 0; split <= log.length; split += 1) {
    const before = new StoreStateMachine(new Store(tables))
    before.apply(log.slice(0, split))
    const after = new StoreStateMachine(new Store(tables))
    await after.restore(chunked(await snapshotBytes(before), 100), split)
    after.apply(log.slice(split))
    t.deepEqual(
      await snapshotBytes(after),
      await snapshotBytes(machine),
      `restored at index ${split}`,
    )
  }
})

test('updating the cluster object does not lower the format', (t) => {
  const replica = new Replica()
  replica.apply([CLUSTER])
  replica.feed(encodeTransaction(transactionOf('raise', [raiseFormatAction(2)]), { format: 2 }))
  const update: Action = {
    type: 'update',
    table: 'cluster',
    object: clusterDraft({ format: FIRST_FORMAT }),
    version: 2,
  }
  t.true(replica.apply([update]).ok)
  t.is(formatOf(replica.store), 2)
})

test('data from a newer release stops a replica with an error that names the release', async (t) => {
  const replica = new Replica()
  const format = LATEST_FORMAT + 1
  const expected = { code: 'NEWER_FORMAT', message: /Skein 7\.8\.9 or later/ }
  t.throws(
    () =>
      replica.feed(
        newerFormatEntry(format, [{ type: 'futureField' }, raiseFormatAction(format, '7.8.9')]),
      ),
    expected,
  )
  t.is(replica.store.index, 0)
  const header = pack({ type: 'skein store', format, release: '7.8.9', index: 4 })
  const bytes = Buffer.concat([Buffer.alloc(4), header])
  bytes.writeUInt32BE(header.length)
  await t.throwsAsync(replica.machine.restore(chunked(bytes, 100), 4), expected)
})

test('a corrupt entry that looks like a newer format is skipped', (t) => {
  const replica = new Replica()
  const format = LATEST_FORMAT + 1
  for (const actions of [
    [],
    'none',
    [raiseFormatAction(LATEST_FORMAT)],
    [null],
    { type: 'raiseFormat' },
  ]) {
    assertRejected(
      t,
      replica.feed(newerFormatEntry(format, actions as readonly unknown[])),
      'INVALID_ARGUMENT',
    )
  }
  t.is(replica.store.index, 5)
})

test('the package version is at least the release of the newest format', (t) => {
  const [major = 0, minor = 0] = packageVersion().split('.').map(Number)
  const [neededMajor = 0, neededMinor = 0] = releaseOf(LATEST_FORMAT).split('.').map(Number)
  t.true(major > neededMajor || (major === neededMajor && minor >= neededMinor))
})
