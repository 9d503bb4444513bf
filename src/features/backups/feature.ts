/** Loads scheduled backups once a member has a part in them, and snapshots on first use. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { Snapshots, SnapshotComponents } from './interfaces.ts'
import type { RunComponents } from './backup-run.ts'
import { LatestTask } from '../../base/latest-task.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import { VolumePauses } from '../../containers/volume-pauses.ts'
import { backupSchedule } from '../../store/specs/backup-labels.ts'
import type { Labels } from '../../store/specs/spec.ts'
import type { Change } from '../../store/view.ts'
import type { Feature, FeatureNode } from '../../daemon/feature.ts'

export const backups: Feature<SnapshotComponents> = {
  routes: [
    {
      areas: ['skein/snapshots'],
      isRelayed: true,
      load: async () => (await import('./routes.ts')).snapshotRoutes,
    },
  ],
  problems: {
    kinds: ['backup-failing', 'backup-overdue'],
    load: async () => (await import('./problems.ts')).backupProblems,
  },
  open: (node) => ({ components: { snapshots: openBackups(node) } }),
}

function openBackups({
  base,
  options: { dataDirectory },
  engine: { volumes },
  swarm,
  api,
  whileMember,
}: FeatureNode): () => Promise<Snapshots> {
  const directory = join(volumes.copies.root, '.backups')
  const [staging, cacheDirectory] = [join(directory, 'staging'), join(directory, 'cache')]
  const components: RunComponents = {
    ...base,
    volumes,
    pauses: new VolumePauses({ ...api, volumes }, 'backup'),
    localTasks: () => api.containers.list().map(({ task }) => task),
    paths: { dataDirectory, staging, cacheDirectory },
  }
  whileMember((member, running) => running.use(loadWhenNeeded(components, member)))
  return async () => {
    const { openSnapshots } = await import('./member-backups.ts')
    return openSnapshots(components, () => swarm.member)
  }
}

function loadWhenNeeded(components: RunComponents, member: SwarmMember): AsyncDisposable {
  const { store, nodeId } = member
  let running: AsyncDisposable | undefined
  const isNeeded = (): boolean => {
    // A staging copy that a crash has left must be deleted even if no backup follows.
    if (store.find('backups', 'nodeId', nodeId).length > 0 || existsSync(components.paths.staging))
      return true
    if (member.role !== 'manager') return false
    const owners = [store.cluster(), ...store.list('services')]
    return store.list('backups').length > 0 || owners.some((owner) => hasSchedule(owner))
  }
  const loading = new LatestTask<void>(
    async () => {
      if (running !== undefined || !isNeeded()) return
      const { openMemberBackups } = await import('./member-backups.ts')
      running = await openMemberBackups(components, member)
    },
    (error) => components.log.error({ err: error }, 'could not start scheduled backups'),
  )
  const isRelevant = (change: Change): boolean =>
    change.table === 'backups' || change.id === nodeId || setsSchedule(change)
  const unsubscribe = store.onCommit((commit) => {
    if (running !== undefined) return
    if (commit.type === 'restored' || commit.changes.some(isRelevant)) loading.request()
  })
  loading.request()
  return {
    async [Symbol.asyncDispose]() {
      unsubscribe()
      await loading.settled()
      await running?.[Symbol.asyncDispose]()
    },
  }
}

function setsSchedule({ table, after }: Change): boolean {
  return (table === 'services' || table === 'cluster') && hasSchedule(after)
}

function hasSchedule(owner: { readonly spec: { readonly Labels?: Labels } } | undefined): boolean {
  return backupSchedule(owner?.spec.Labels) !== undefined
}
