/** Loads scheduled backups once a member has a part in them, and snapshots on first use. */
import { existsSync } from 'node:fs'
import { glob } from 'node:fs/promises'
import { join } from 'node:path'
import type { SnapshotComponents } from './routes.ts'
import type { RunComponents } from './backup-run.ts'
import type { BackupSchedule } from './backup-schedule.ts'
import type { Agent } from '../../agent/agent.ts'
import type { ProblemCheck } from '../../api/problems/problem.ts'
import { flooredTimeMs, type Clock } from '../../base/clock.ts'
import { Lazy } from '../../base/lazy.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import { VolumePauses } from '../../containers/volume-pauses.ts'
import { CERTS_DIRECTORY } from '../../image/registry/transport/fetcher.ts'
import { backupSchedule } from '../../store/specs/backup-labels.ts'
import type { Labels } from '../../store/specs/spec.ts'
import type { Change } from '../../store/view.ts'
import type { Feature } from '../../daemon/feature.ts'
import type { Loop, LoopHandle } from '../../store/loops/loop.ts'
import { discardTree } from '../../host/clean-ups.ts'
import { removeTree } from '../../host/files/tree-removal.ts'
import { ReadWriteLock } from '../../base/read-write-lock.ts'

export const backups: Feature<SnapshotComponents> = {
  routes: [
    {
      areas: ['skein/snapshots'],
      isRelayed: true,
      load: async () => (await import('./routes.ts')).snapshotRoutes,
    },
  ],
  problems: problemCheck(() => undefined),
  open({ base, options: { dataDirectory }, engine, swarm, api, whileMember }) {
    const { volumes, diskSpace } = engine
    const directory = join(volumes.copies.root, '.backups')
    const [staging, cacheDirectory] = [join(directory, 'staging'), join(directory, 'cache')]
    const network = { environment: process.env, certsDirectory: CERTS_DIRECTORY }
    const pauses = new VolumePauses({ ...api, volumes }, 'backup')
    const cacheLock = new ReadWriteLock()
    const shared = { ...base, volumes, diskSpace, network, cacheLock }
    diskSpace.register('backup cache', async ({ isUrgent }) => {
      if (!isUrgent || !cacheLock.isIdle) return false
      return await cacheLock.exclusive(() => deleteCaches(directory))
    })
    const componentsOf = ({ nodeId }: SwarmMember, agent: Agent): RunComponents => ({
      ...shared,
      pauses,
      pairs: () => agent.controls.pairs(),
      localTasks: () => api.containers.list().map(({ task }) => task),
      paths: { dataDirectory, staging, cacheDirectory, checkCache: join(directory, 'check') },
      lockRecords: new Lazy(async () => {
        const { LockRecords } = await import('./lock-records.ts')
        return await LockRecords.open({ ...base, nodeId }, join(directory, 'locks.json'))
      }),
      losses: new Set(),
    })
    let schedule: LoopHandle<BackupSchedule> | undefined
    whileMember((member, running, agent) => {
      const components = componentsOf(member, agent())
      schedule = running.use(member.loops.add(scheduleLoop(components, member, agent())))
      running.use(member.loops.add(checkLoop(components, member)))
      running.use(member.loops.add(assignmentLoop(components, member)))
      volumes.saveKept = async (...request) => {
        const { BackupRunner } = await import('./backup-run.ts')
        return await new BackupRunner(components, member).saveKept(...request)
      }
      running.defer(() => void (volumes.saveKept = undefined))
    })
    const snapshots = { ...shared, cacheDirectory }
    const problems = problemCheck(() => schedule?.body, base.clock)
    return { components: { snapshots, member: () => swarm.member }, problems }
  },
}

/** restic keeps a directory for each repository, named after its ID. */
async function deleteCaches(directory: string): Promise<boolean> {
  let hasDeleted = false
  for await (const path of glob(`{cache,check}/${'[0-9a-f]'.repeat(64)}`, { cwd: directory })) {
    await removeTree(join(directory, path))
    hasDeleted = true
  }
  return hasDeleted
}

function problemCheck(schedule: () => BackupSchedule | undefined, clock?: Clock): ProblemCheck {
  return {
    kinds: [
      // A scheduled backup of volumes or of the swarm's state has failed. → Fix the cause. The
      // backup is retried automatically.
      'backup-failing',
      // A scheduled backup is late, or is due while its node is down. → Bring the node back, or
      // check its clock and its log.
      'backup-overdue',
      // A check has found missing or corrupt data in a backup repository. → Repair the repository,
      // or switch to a new one.
      'backup-damaged',
      // A repository's check keeps failing, or has run out of time. → Fix the cause. The check is
      // retried automatically.
      'backup-unchecked',
    ],
    async load(replica) {
      if (replica.list('backups').length === 0) return () => []
      const { backupProblems } = await import('./problems.ts')
      return (store, nowMs) =>
        backupProblems(store, clock ? flooredTimeMs(clock) : nowMs, schedule()?.current())
    },
  }
}

function scheduleLoop(
  components: RunComponents,
  member: SwarmMember,
  agent: Agent,
): Loop<BackupSchedule> {
  const { store, nodeId, proposer, loops } = member
  const { staging, dataDirectory } = components.paths
  const onPairsChange = (listener: () => void) => agent.onChange(listener)
  return {
    name: 'scheduled backups',
    runsOn: 'all',
    wakesOn: ['backups'],
    subscribe: (wake) => agent.onChange(() => (components.pairs().length > 0 ? wake() : undefined)),
    // A staging copy that a crash has left must be deleted even if no backup follows.
    isNeeded: (isRunning) =>
      isRunning || store.find('backups', 'nodeId', nodeId).length > 0 || existsSync(staging),
    async load({ signal }) {
      const { BackupRunner } = await import('./backup-run.ts')
      const { BackupSchedule } = await import('./backup-schedule.ts')
      await discardTree(components, staging)
      const runner = new BackupRunner(components, member)
      const run = runner.run.bind(runner)
      return await BackupSchedule.open(
        { ...components, onPairsChange, nodeId, store, proposer, loops, signal, run },
        join(dataDirectory, 'swarm', 'backups.json'),
      )
    },
  }
}

function checkLoop(components: RunComponents, member: SwarmMember): Loop {
  return {
    name: 'backup checks',
    runsOn: 'all',
    wakesOn: ['backups'],
    isNeeded: () => member.store.find('backups', 'nodeId', member.nodeId).length > 0,
    load: async ({ signal }) =>
      await (await import('./check-loop.ts')).openChecks(components, member, signal),
  }
}

function assignmentLoop({ clock }: RunComponents, member: SwarmMember): Loop {
  const { store } = member
  const isUsed = (): boolean =>
    store.list('backups').length > 0 ||
    [store.cluster(), ...store.list('services')].some(hasSchedule)
  return {
    name: 'backup assignments',
    runsOn: 'leader',
    wakesOn: setsSchedule,
    backoff: { minMs: 200, maxMs: 30_000 },
    isNeeded: (isRunning) => isRunning || isUsed(),
    async load(context) {
      const { AssignmentLoop } = await import('./assignment-loop.ts')
      return new AssignmentLoop({ ...context, member, clock })
    },
  }
}

function setsSchedule({ table, after }: Change): boolean {
  return (table === 'services' || table === 'cluster') && hasSchedule(after)
}

function hasSchedule(owner: { readonly spec: { readonly Labels?: Labels } } | undefined): boolean {
  return backupSchedule(owner?.spec.Labels) !== undefined
}
