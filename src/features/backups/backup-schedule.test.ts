/** Tests the assignments, a node's schedule and the problems together, on a real store. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { backupProblems } from './problems.ts'
import { backupsJson } from '../../api/services/backup-json.ts'
import { SwarmError } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import { seededRandom } from '../../base/random.ts'
import { truncateFiles } from '../../base/testing/truncate-files.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import { requiredFormat } from '../../store/features.ts'
import { LATEST_FORMAT } from '../../store/format.ts'
import { BACKUP_KEY_LABEL } from '../../store/specs/backup-labels.ts'
import { findPair, primaryIn } from '../../store/specs/standby.ts'
import { firstVersion } from '../../store/specs/volume-version.ts'
import { Store } from '../../store/store.ts'
import { SWARM_STATE, type Backup } from '../../store/tables/backups.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import * as fixtures from '../../store/testing/fixtures.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { createOptionsCipher } from '../../volumes/option-encryption.ts'
import type { PairGuard } from '../../volumes/pair-guard.ts'
import { VolumeStore } from '../../volumes/volume-store.ts'
import { assignBackups } from './assignments.ts'
import { BackupSchedule } from './backup-schedule.ts'
import { findLiveVolume } from './live-volume.ts'
import { testLoops } from '../../store/testing/loops.ts'

const MINUTE_MS = 60_000
const HOUR_MS = 60 * MINUTE_MS
const Labels = { 'skein.backup': '@hourly', 'skein.backup.repository': 'repo' }

/** The service `db` is scaled to 0, and its volume is on `n1`. */
async function startWorld(t: ExecutionContext, format: number = LATEST_FORMAT) {
  const directory = await mkdtemp(join(tmpdir(), 'skein-backups-'))
  t.teardown(() => rm(directory, { recursive: true }))
  const [store, clock] = [new Store(), new ManualClock()]
  const write = (...actions: readonly Action[]): void => fixtures.writeTo(store, ...actions)
  const cluster = fixtures.clusterDraft({
    format,
    spec: { Name: 'default', Labels: { ...Labels, [BACKUP_KEY_LABEL]: 'key' } },
  })
  const secret = { id: 'v1', spec: { Name: 'repo' }, keyId: 'k', box: new Uint8Array(1) }
  write({ type: 'create', table: 'cluster', object: cluster })
  write({ type: 'create', table: 'secrets', object: secret })
  const Mounts = [{ Type: 'volume', Source: 'db{{.Task.Slot}}', Target: '/data' } as const]
  const TaskTemplate = { ContainerSpec: { Image: 'db:1', Mounts } }
  const spec = fixtures.serviceSpec('db', 0, { Labels, TaskTemplate })
  const manager = { spec: { Role: 'manager', Availability: 'active' } } as const
  const current = { nodeId: 'n1', hostname: 'n1', volumes: ['db1'] }
  const record = { id: 'r', serviceId: 'db', slot: 1, current, abandoned: [] }
  write(
    { type: 'create', table: 'nodes', object: fixtures.nodeDraft('n1', manager) },
    { type: 'create', table: 'nodes', object: fixtures.nodeDraft('n2', manager) },
    { type: 'create', table: 'services', object: fixtures.serviceDraft('db', spec) },
    { type: 'create', table: 'slotVolumes', object: record },
  )
  const world = {
    ...{ store, clock, write, record, secret, directory },
    runs: 0,
    /** What each node's agent knows about the pair. */
    turns: new Map<string, number>(),
    pairListeners: new Set<() => void>(),
    /** Runs during each backup. */
    onRun: (): void => undefined,
    /** The problems that the node reported when `runNode` last ended. */
    ownProblems: [] as string[],
    /** Gives the slot a standby on `n2`. */
    addStandby(): void {
      const standby = { pairId: 'p', partnerNodeId: 'n1', turn: 0, delayMs: 5_000 }
      const object = fixtures.taskDraft('s', { serviceId: 'db', nodeId: 'n2', standby })
      write({ type: 'create', table: 'tasks', object })
      world.assign()
    },
    hasLeader: true,
    failure: undefined as SwarmError | undefined,
    assign(id = 'db', leaderId = 'n2'): void {
      const context = { store, leaderId, nowMs: clock.wallMs() }
      const plan = () => assignBackups({ ...context, grant: (key, to) => `${key.id} ${to}` }, id)
      write(...plan())
      t.deepEqual(plan(), [], 'the assignments must be stable')
    },
    setState(id: string, state: Node['status']['state']): void {
      const { meta, ...node } = store.get('nodes', id) ?? t.fail(id)
      const object = { ...node, status: { ...node.status, state } }
      write({ type: 'update', table: 'nodes', object, version: meta.version })
    },
    problems: (backups?: Backup[]) =>
      backupProblems(store, clock.wallMs(), backups).map((p) => `${p.Kind}: ${p.Reason}`),
    /** Runs the node for a while. Each call stands for a new daemon. */
    async runNode(durationMs: number, nodeId = 'n1'): Promise<void> {
      const propose = (actions: readonly Action[]) => {
        if (!world.hasLeader) return Promise.reject(new SwarmError('NO_LEADER', 'no leader'))
        write(...actions)
        return Promise.resolve({ index: store.index })
      }
      const pairs = () => {
        const [pair, turn] = [findPair(store, record), world.turns.get(nodeId)]
        if (pair === undefined || turn === undefined) return []
        return [{ pair, turn, isPrimary: primaryIn(pair, turn) === nodeId }]
      }
      const onPairsChange = (listener: () => void) => {
        world.pairListeners.add(listener)
        return () => void world.pairListeners.delete(listener)
      }
      const run = (_backup: Backup, signal: AbortSignal) => {
        world.onRun()
        signal.throwIfAborted()
        const result = { snapshotId: `s${++world.runs}`, takenMs: clock.wallMs() }
        return world.failure ? Promise.reject(world.failure) : Promise.resolve(result)
      }
      const base = { store, clock, random: seededRandom(1), log: silentLogger, nodeId }
      const components = { ...base, run, pairs, onPairsChange, proposer: { propose } }
      await using loops = testLoops(base, nodeId)
      const schedule = loops.add({
        name: 'backups',
        runsOn: 'all',
        load: ({ signal }) =>
          BackupSchedule.open({ ...components, loops, signal }, join(directory, nodeId)),
      })
      for (let elapsedMs = 0; elapsedMs < durationMs; elapsedMs += MINUTE_MS / 2) {
        await schedule.settled()
        await clock.advance(MINUTE_MS / 2)
      }
      world.ownProblems = world.problems(schedule.body?.current())
    },
  }
  world.assign()
  return world
}

test('a node keeps the schedule without a leader, and makes up missed times once', async (t) => {
  const world = await startWorld(t)
  const { store, clock } = world
  world.hasLeader = false
  await world.runNode(65 * MINUTE_MS)
  t.deepEqual([world.runs, world.ownProblems], [2, []])
  await world.runNode(MINUTE_MS)
  t.is(world.runs, 2, 'a restart does not repeat a backup')
  await clock.advance(5 * HOUR_MS)
  world.hasLeader = true
  await world.runNode(MINUTE_MS)
  t.is(world.runs, 3)
  t.like(store.list('backups'), [{ volumes: ['db1'], status: { last: { snapshotId: 's3' } } }])
  const { index } = store
  await world.runNode(30 * MINUTE_MS)
  t.deepEqual([store.index, clock.pending, world.problems()], [index, 0, []])
})

test('a standby continues the schedule after a takeover without a leader', async (t) => {
  const world = await startWorld(t)
  const { store, write, record, turns } = world
  world.addStandby()
  turns.set('n1', 0).set('n2', 0)
  await world.runNode(MINUTE_MS)
  await world.runNode(30 * MINUTE_MS, 'n2')
  t.deepEqual([world.runs, world.problems(), world.ownProblems], [1, [], []])

  world.hasLeader = false
  turns.set('n2', 1)
  await world.runNode(150 * MINUTE_MS, 'n2')
  t.deepEqual([world.runs, world.ownProblems], [5, []])
  turns.set('n1', 1)
  await world.runNode(MINUTE_MS)
  t.deepEqual([world.runs, world.ownProblems], [5, []], 'the old primary must not back up')

  world.hasLeader = true
  const object = { ...record, current: { ...record.current, nodeId: 'n2' } }
  const version = store.get('slotVolumes', 'r')?.meta.version ?? 0
  write({ type: 'update', table: 'slotVolumes', object, version })
  world.assign()
  t.deepEqual(world.problems(), [])
  await world.runNode(MINUTE_MS, 'n2')
  t.is(world.runs, 5, 'the adoption must not repeat a backup')
  t.like(backupsJson(store, 'db'), [{ Node: 'host-n2', LastSnapshot: 's5' }])
})

test("a new primary reports its own failure, and not its partner's", async (t) => {
  const world = await startWorld(t)
  world.addStandby()
  world.turns.set('n1', 0).set('n2', 1)
  world.failure = new SwarmError('FAILED_PRECONDITION', 'the disk is missing')
  await world.runNode(MINUTE_MS)
  world.hasLeader = false
  await world.runNode(MINUTE_MS, 'n2')
  t.regex(world.ownProblems.join('\n'), /^backup-failing: .*n2 failed: the disk is missing.*$/)
  world.failure = undefined
  await world.runNode(MINUTE_MS, 'n2')
  t.deepEqual(world.ownProblems, [])
})

test('a backup waits for its pair, ends with its turn, and is repeated in the next', async (t) => {
  const world = await startWorld(t)
  world.addStandby()
  await world.runNode(MINUTE_MS)
  t.is(world.runs, 0)
  world.turns.set('n1', 0)
  await world.runNode(MINUTE_MS)
  world.turns.set('n1', 2)
  await world.runNode(MINUTE_MS)
  t.is(world.runs, 2)
  world.onRun = () => {
    world.turns.set('n1', 3)
    for (const listener of world.pairListeners) listener()
  }
  await world.runNode(HOUR_MS)
  t.deepEqual([world.runs, world.ownProblems], [2, []])
})

test('a standby has no assignment until every node knows that it must wait', async (t) => {
  const world = await startWorld(t, requiredFormat('standbyBackups') - 1)
  world.addStandby()
  t.like(world.store.list('backups'), [{ nodeId: 'n1' }])
})

test('the state is backed up again when its key has been rotated', async (t) => {
  const world = await startWorld(t)
  const { store, write, secret } = world
  const addKey = (id: string): Action => {
    return { type: 'create', table: 'secrets', object: { ...secret, id, spec: { Name: 'key' } } }
  }
  write(addKey('k1'))
  world.assign(SWARM_STATE)
  await world.runNode(MINUTE_MS, 'n2')
  write({ type: 'remove', table: 'secrets', id: 'k1' }, addKey('k2'))
  world.assign(SWARM_STATE)
  await world.runNode(MINUTE_MS, 'n2')
  t.like(store.find('backups', 'nodeId', 'n2'), [{ status: { last: { snapshotId: 's2' } } }])
})

test('a volume that a canary replaces is backed up until the promotion', async (t) => {
  const world = await startWorld(t)
  const { meta, ...service } = world.store.get('services', 'db') ?? t.fail()
  const spec = { ...service.spec, TaskTemplate: { ContainerSpec: { Image: 'db:2' } } }
  const object = { ...service, spec, canary: { state: 'waiting', sinceIndex: 0 } } as const
  world.write({ type: 'update', table: 'services', object, version: meta.version })
  world.assign()
  t.like(world.store.list('backups'), [{ volumes: ['db1'] }])
})

test('a failure is written once, and is a problem until a backup succeeds', async (t) => {
  const world = await startWorld(t)
  const { index } = world.store
  world.failure = new SwarmError('FAILED_PRECONDITION', 'restic is not installed')
  await world.runNode(5 * MINUTE_MS)
  t.true(world.runs > 3)
  t.is(world.store.index, index + 1)
  t.regex(
    world.problems().join(),
    /^backup-failing: .*db1.* restic is not installed; it has no snap/,
  )
  world.failure = undefined
  await world.runNode(MINUTE_MS)
  t.deepEqual(world.problems(), [])
})

test('a backup is repeated if the file of outcomes is truncated', async (t) => {
  const world = await startWorld(t)
  await world.runNode(MINUTE_MS)
  truncateFiles(join(world.directory, 'n1'))
  await world.runNode(MINUTE_MS)
  t.deepEqual([world.runs, world.problems()], [2, []])
})

test("the name of a volume's file is not replicated with a failure", async (t) => {
  const world = await startWorld(t)
  world.failure = new SwarmError('INTERNAL', "EIO: i/o error, open '/proc/self/fd/9/it's\nprivate'")
  await world.runNode(MINUTE_MS)
  t.like(world.store.list('backups'), [{ status: { error: 'EIO: i/o error, open <FILE>' } }])
})

test('a backup becomes overdue without any write by its node or a leader', async (t) => {
  const world = await startWorld(t)
  await world.runNode(MINUTE_MS)
  await world.clock.advance(HOUR_MS)
  t.deepEqual(world.problems(), [])
  world.setState('n1', 'down')
  t.regex(
    world.problems().join(),
    /^backup-overdue: .* due at 2026-01-01 01:00 UTC, but the node is down/,
  )
  world.setState('n1', 'ready')
  await world.clock.advance(HOUR_MS)
  t.regex(world.problems().join(), /^backup-overdue: .*has not reported it/)
  t.regex(backupProblems(world.store, 0)[0]?.Reason ?? '', /in the future/)
})

test('a backup follows the live volume and the current version of its secret', async (t) => {
  const world = await startWorld(t)
  const { store, write, record, secret } = world
  await world.runNode(MINUTE_MS)
  write(
    { type: 'remove', table: 'secrets', id: 'v1' },
    { type: 'create', table: 'secrets', object: { ...secret, id: 'v2' } },
  )
  world.assign()
  await world.runNode(MINUTE_MS)
  t.is(world.runs, 2, 'a new secret is tried immediately')
  const moved = { ...record, current: { ...record.current, nodeId: 'n2' } }
  const version = store.get('slotVolumes', 'r')?.meta.version ?? 0
  write({ type: 'update', table: 'slotVolumes', object: moved, version })
  world.assign()
  const [backup, ...others] = store.list('backups')
  t.deepEqual([backup?.secretKey, others], ['v2 n2', []])
  const status = { dueMs: 1, overdueMs: 1 }
  write({ type: 'observeBackup', id: backup?.id ?? '', nodeId: 'n1', status })
  t.deepEqual(store.list('backups'), [backup], 'another node cannot report on it')
  write({ type: 'remove', table: 'services', id: 'db' })
  world.assign()
  t.deepEqual(store.list('backups'), [])
})

test("the state's backup changes its manager only when that one is down", async (t) => {
  const world = await startWorld(t)
  const nodeAfter = (leaderId: string): string | undefined => {
    world.assign(SWARM_STATE, leaderId)
    return world.store.find('backups', 'serviceId', SWARM_STATE)[0]?.nodeId
  }
  t.deepEqual([nodeAfter('n1'), nodeAfter('n2')], ['n1', 'n1'])
  world.setState('n1', 'down')
  t.is(nodeAfter('n2'), 'n2')
})

test('only the volume that the slot claims is backed up, and not while a task waits', async (t) => {
  const world = await startWorld(t)
  const { store, clock, write, record, directory } = world
  const base = { clock, random: seededRandom(2), log: silentLogger }
  const seal = createOptionsCipher(base, directory)
  const volumes = await VolumeStore.open({ ...base, seal }, directory)
  const claim = (...claims: NonNullable<SlotVolumes['claims']>): void => {
    const version = store.get('slotVolumes', 'r')?.meta.version ?? 0
    write({ type: 'update', table: 'slotVolumes', object: { ...record, claims }, version })
    world.assign()
  }
  const find = (...tasks: readonly Task[]) => {
    const backup = store.list('backups')[0] ?? t.fail('no backup')
    return findLiveVolume({ store, volumes, localTasks: () => tasks }, backup, 'db1')
  }
  const version = firstVersion('original')
  claim({ name: 'db1', version })
  await t.throwsAsync(find(), { message: /is missing/ })
  await volumes.create({ name: 'db1' })
  await t.throwsAsync(find(), { message: /has a different volume named db1/ })
  await volumes.identities.write('db1', { version, state: 'live' })
  t.like(await find(), { id: 'original' })
  const pairWith = (obstacle?: string): PairGuard => ({
    beforeStart: () => Promise.resolve(undefined),
    reclaimForBackup: () => Promise.resolve(),
    examine: () => Promise.resolve({ obstacle }),
  })
  volumes.pairs = pairWith('is only the standby')
  await t.throwsAsync(find(), { message: 'the node is only the standby' })
  volumes.pairs = pairWith()
  claim({ name: 'db1', version: { ...version, generation: 2 } })
  t.like(await find(), { id: 'original' }, "a pair's primary overrides an outdated claim")
  volumes.pairs = undefined
  const { status, ...task } = fixtures.taskDraft('t')
  const { meta } = store.cluster() ?? t.fail('no swarm')
  const waiting = { ...task, meta, status: { ...status, missingVolumes: ['db1'] } }
  await t.throwsAsync(find(waiting), { message: /task is waiting for/ })
  await volumes.copies.mark('db1', { nodeId: 'n2', copiedAt: '', fingerprint: '' })
  await volumes.identities.write('db1', { version, state: 'copy', otherNodeId: 'n2' })
  await t.throwsAsync(find(), { message: /only a copy/ })
  claim()
  t.deepEqual(store.list('backups'), [], 'a volume that a user has removed needs no backup')
})
