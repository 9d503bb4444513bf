/**
 * What users defined in a swarm, to be taken along: networks, configs, secrets and services, in
 * the order in which they can be made again. Each keeps its id, so that services find what they
 * name; where the swarm has an object of that name, that one stays and counts in its place.
 *
 * A restore starts no job: one that was unfinished in the backup has probably completed since.
 * Services with node-local volumes wait for their data (`restored-volumes.ts`).
 */
import { SwarmError } from '../../base/errors.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { pack, unpack } from '../../store/transactions/codec.ts'
import { isRecord } from '../../store/plain-value.ts'
import { REGISTRY_CREDENTIALS } from '../../store/specs/sealed-parts.ts'
import type { NetworkSpec, ServiceSpec } from '../../store/specs/spec.ts'
import { CONTENT } from '../../store/tables/secrets.ts'
import type { SavedVolumes, Service } from '../../store/tables/services.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { createService } from './commands.ts'
import { createFile } from './secret-commands.ts'
import type { FileSpec } from './secret-commands.ts'
import { completedCount } from '../orchestrator/jobs.ts'
import { createNetwork } from './network-commands.ts'
import { activeNetworks } from '../allocator/networks.ts'
import { awaitedVolumes, holdAdvice, holdReason, saveVolumes } from '../volumes/restored-volumes.ts'
import { isJob } from '../orchestrator/service-mode.ts'

const VERSION = 1

/** One object as it was defined. */
export type Saved =
  | { readonly table: 'networks'; readonly id: string; readonly spec: NetworkSpec }
  | {
      readonly table: 'configs' | 'secrets'
      readonly id: string
      readonly spec: FileSpec
      readonly content: Uint8Array
    }
  | {
      readonly table: 'services'
      readonly id: string
      readonly spec: ServiceSpec
      /** At its registry, which no spec shows. */
      readonly account?: string
      /** Release 0.2.0 saves neither of these two, and ignores them. */
      readonly volumes?: readonly SavedVolumes[]
      readonly job?: { readonly completed: number; readonly lastExecution: string }
    }

/** All definitions, in clear text. @throws UNAVAILABLE while this manager cannot read secrets */
export function saveDefinitions(store: StoreView): Uint8Array {
  const networks = activeNetworks(store).map(({ id, spec }) => ({ table: 'networks', id, spec }))
  const configs = store
    .list('configs')
    .map(({ id, spec, data }) => ({ table: 'configs', id, spec, content: data }))
  const secrets = store.list('secrets').map((secret) => {
    const { id, spec, [CONTENT]: content } = secret
    if (content !== undefined) return { table: 'secrets', id, spec, content }
    const message = `secret ${spec.Name}: this manager does not have its key yet; try again`
    throw new SwarmError('UNAVAILABLE', message)
  })
  const services = store.list('services').map((service) => saveService(store, service))
  return pack({ version: VERSION, objects: [...networks, ...configs, ...secrets, ...services] })
}

function saveService(store: StoreView, service: Service): object {
  const { id, spec, jobStatus, meta } = service
  const job = isJob(spec)
    ? {
        completed: completedCount(service, store.find('tasks', 'serviceId', id)),
        lastExecution: jobStatus?.lastExecution ?? meta.createdAt,
      }
    : undefined
  const account = REGISTRY_CREDENTIALS.read(spec.TaskTemplate.ContainerSpec)
  const volumes = saveVolumes(store, service)
  return { table: 'services', id, spec, volumes, ...withoutUndefined({ account, job }) }
}

/** Reverses {@link saveDefinitions}. @throws INVALID_ARGUMENT, NEWER_FORMAT */
export function savedDefinitions(bytes: Uint8Array): readonly Saved[] {
  const value = unpack(bytes)
  if (isRecord(value) && value['version'] === VERSION && Array.isArray(value['objects'])) {
    // Only `saveDefinitions` makes them, and nobody else has the key.
    return value['objects'] as readonly Saved[]
  }
  throw new SwarmError('NEWER_FORMAT', 'backup: a newer Skein wrote it; install that release')
}

/** How one object is restored. */
interface Restoration {
  readonly actions: readonly Action[]
  /** Why the object does not run, and how to start it; empty if nothing is left to do. */
  readonly notes: readonly string[]
}

/**
 * Restores `saved`; undefined when its name is already taken. `ids` maps saved ids to those of the
 * existing objects that replace them. @throws what the command that creates such an object throws
 */
export function restoreDefinition(
  store: StoreView,
  saved: Saved,
  { ids, at }: { readonly ids: Map<string, string>; readonly at: string },
): Restoration | undefined {
  const { id, table } = saved
  const [present] = store.find(table, 'name', saved.spec.Name)
  if (present !== undefined) {
    ids.set(id, present.id)
    return undefined
  }
  if (saved.table === 'networks') {
    return { actions: createNetwork(store, { id, spec: saved.spec }), notes: [] }
  }
  if (saved.table !== 'services') {
    return { actions: createFile(store, saved.table, saved), notes: [] }
  }
  const spec = withIds(saved.spec, saved.account, ids)
  const { completed = 0, lastExecution = at } = saved.job ?? {}
  const state = withoutUndefined({
    awaitedVolumes: awaitedVolumes(spec, saved.volumes),
    jobStatus: isJob(spec) ? { iteration: 0, lastExecution, restored: { completed } } : undefined,
  })
  const hold = holdReason({ spec, ...state })
  const notes = [
    ...(hold === undefined ? [] : [`${hold}; ${holdAdvice(spec.Name)}`]),
    ...(isJob(spec) ? [jobNote(spec, saved.job?.completed)] : []),
  ]
  return { actions: createService(store, { id, spec, ...state }), notes }
}

function jobNote({ Name: name }: ServiceSpec, completed: number | undefined): string {
  const count = completed === undefined ? '' : ` (completed tasks in the backup: ${completed})`
  return `this job is not run again${count}; to run it: skein service update --force ${name}`
}

function withIds(
  spec: ServiceSpec,
  account: string | undefined,
  ids: ReadonlyMap<string, string>,
): ServiceSpec {
  const here = (id: string): string => ids.get(id) ?? id
  const { TaskTemplate: template, Networks } = spec
  const { Secrets, Configs } = template.ContainerSpec
  const container = {
    ...template.ContainerSpec,
    ...withoutUndefined({
      Secrets: Secrets?.map((one) => ({ ...one, SecretID: here(one.SecretID) })),
      Configs: Configs?.map((one) => ({ ...one, ConfigID: here(one.ConfigID) })),
    }),
  }
  const placed = (networks: typeof Networks) =>
    networks?.map((one) => ({ ...one, Target: here(one.Target) }))
  return {
    ...spec,
    ...withoutUndefined({ Networks: placed(Networks) }),
    TaskTemplate: {
      ...template,
      ContainerSpec:
        account === undefined ? container : REGISTRY_CREDENTIALS.with(container, account),
      ...withoutUndefined({ Networks: placed(template.Networks) }),
    },
  }
}
