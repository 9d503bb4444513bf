/** Tests when nodes check a repository, and the problems that follow, on a real store. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { SwarmError } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import { seededRandom } from '../../base/random.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import { Store } from '../../store/store.ts'
import { SWARM_STATE } from '../../store/tables/backups.ts'
import * as fixtures from '../../store/testing/fixtures.ts'
import { testLoops } from '../../store/testing/loops.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { checkProblems } from './check-problems.ts'
import { checkFields, checkResults, type CheckResult } from './check-reports.ts'
import { CheckSchedule, type CheckComponents } from './check-schedule.ts'

/** The nodes `metered`, `n1` and `n2` back up to one repository. */
async function startWorld(t: ExecutionContext) {
  const directory = await mkdtemp(join(tmpdir(), 'skein-checks-'))
  t.teardown(() => rm(directory, { recursive: true }))
  const [store, clock] = [new Store(), new ManualClock()]
  const write = (...actions: readonly Action[]): void => fixtures.writeTo(store, ...actions)
  const secret = { id: 'v1', spec: { Name: 'repo' }, keyId: 'k', box: new Uint8Array(1) }
  write({
    type: 'create',
    table: 'cluster',
    object: fixtures.clusterDraft(),
  })
  write({ type: 'create', table: 'secrets', object: secret })
  for (const id of ['metered', 'n1', 'n2']) {
    const Labels = id === 'metered' ? { 'skein.link': id } : {}
    const spec = { Role: 'worker', Availability: 'active', Labels } as const
    const status = { dueMs: 0, overdueMs: 0, last: { snapshotId: 's', takenMs: 0 } }
    const access = { secretId: 'v1', secretKey: 'key', assignedIndex: 1, schedule: '@yearly' }
    const backup = { id, serviceId: SWARM_STATE, nodeId: id, slot: 0, volumes: [], status }
    write({ type: 'create', table: 'nodes', object: fixtures.nodeDraft(id, { spec }) })
    write({ type: 'create', table: 'backups', object: { ...backup, ...access } })
  }
  const propose = (actions: readonly Action[]) => {
    write(...actions)
    return Promise.resolve({ index: store.index })
  }
  const world = {
    store,
    isLocal: false,
    outcome: {} as Pick<CheckResult, 'damage' | 'packs'> | SwarmError,
    problems: () => checkProblems(store).map(({ Kind, Reason }) => `${Kind}: ${Reason}`),
    /** Starts new daemons, and returns the node, the sample and the suspects of each check. */
    async run(hours: number, ...nodeIds: readonly string[]): Promise<string[]> {
      const checks: string[] = []
      const check: CheckComponents['check'] = ({ nodeId }, { sampleMebibytes, packs }) => {
        checks.push([nodeId, sampleMebibytes, ...packs].join(' '))
        if (world.outcome instanceof SwarmError) return Promise.reject(world.outcome)
        return Promise.resolve({ repositoryId: 'r', sequence: 5, ...world.outcome })
      }
      await using running = new AsyncDisposableStack()
      const handles = nodeIds.map((nodeId) => {
        const base = { store, clock, random: seededRandom(1), log: silentLogger, nodeId }
        const loops = running.use(testLoops(base, nodeId))
        const own = { loops, check, losses: new Set<string>(), isLocal: () => world.isLocal }
        const components = { ...base, ...own, proposer: { propose } }
        return loops.add({
          name: 'checks',
          runsOn: 'all',
          load: ({ signal }) =>
            CheckSchedule.open({ ...components, signal }, join(directory, nodeId)),
        })
      })
      for (let step = 0; step < hours * 12; step++) {
        for (const handle of handles) await handle.settled()
        await clock.advance(5 * 60_000)
      }
      return checks
    },
  }
  return world
}

test('a shared repository is checked once a day, and by a metered node only as a last resort', async (t) => {
  const world = await startWorld(t)
  t.deepEqual(await world.run(30, 'metered', 'n1', 'n2'), ['n1 64', 'n1 64'])
  t.deepEqual(await world.run(1, 'n1'), [], 'a restart does not repeat a check')
  t.deepEqual(await world.run(24, 'metered', 'n2'), ['n2 64'])
  t.deepEqual(await world.run(8 * 24, 'metered'), ['metered 8'])
  const results = checkResults(world.store)
  t.regex(checkFields(results, 5).Checked ?? '', /^2026-01-10/)
  t.is(checkFields(results, 6).Checked, undefined, 'a later snapshot has not been checked')
})

test('each node checks its own directory', async (t) => {
  const world = await startWorld(t)
  world.isLocal = true
  t.deepEqual((await world.run(1, 'n1', 'n2')).toSorted(), ['n1 64', 'n2 64'])
})

test('damage is a problem until the node that found it sees it repaired', async (t) => {
  const world = await startWorld(t)
  world.outcome = { damage: 'a file is corrupt', packs: ['ab'] }
  t.deepEqual(await world.run(5, 'n1'), ['n1 64', 'n1 64 ab'])
  world.outcome = {}
  t.deepEqual(await world.run(25, 'n2'), ['n2 64'])
  world.outcome = new SwarmError('RUNTIME_FAILED', 'no route')
  await world.run(3, 'n1')
  t.regex(
    world.problems().join(),
    /^backup-damaged: a check on host-n1 found that a file is corrupt/,
  )
  t.is(checkFields(checkResults(world.store), 1).Damage, 'a file is corrupt')
  world.outcome = {}
  t.deepEqual(await world.run(1, 'n1'), ['n1 64 ab'])
  t.deepEqual(world.problems(), [])
})

test('checks that keep failing are a problem, and one that timed out is not repeated', async (t) => {
  const world = await startWorld(t)
  world.outcome = new SwarmError('RUNTIME_FAILED', 'no route')
  await world.run(0.5, 'n1')
  t.deepEqual(world.problems(), [])
  await world.run(2, 'n1')
  t.deepEqual(world.problems(), ['backup-unchecked: host-n1 cannot check it: no route'])
  world.outcome = new SwarmError('TIMED_OUT', 'too slow')
  t.deepEqual(await world.run(20, 'n1'), ['n1 64'])
})
