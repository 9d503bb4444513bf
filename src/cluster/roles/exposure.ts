/** Lists the secret data that a node has been able to read, unless it has been replaced. */
import { SwarmError } from '../../base/errors.ts'
import { usedFileIds } from '../../control/commands/file-rotation.ts'
import { registryHost } from '../../formats/image-registry.ts'
import { features, requiredRelease } from '../../store/features.ts'
import { withoutPasswords } from '../../store/specs/local-volume.ts'
import { CREDENTIALS, type MountSpec } from '../../store/specs/spec.ts'
import type { StoredObject } from '../../store/table-definition.ts'
import type { ExposedSecret, Exposure } from '../../store/tables/exposures.ts'
import { isStillManager, type Node } from '../../store/tables/nodes.ts'
import type { Secret } from '../../store/tables/secrets.ts'
import type { Service } from '../../store/tables/services.ts'
import { grantedSecrets } from '../../store/transactions/record-exposure.ts'
import type { StoreView } from '../../store/view.ts'
import type { NodeRevocation } from './node-revocation.ts'

/** `store` must return decrypted specs. @throws NOT_FOUND */
export function assessExposure(
  store: StoreView,
  { id, isVoter }: { readonly id: string; readonly isVoter: boolean },
): NodeRevocation {
  const node = store.get('nodes', id)
  if (node === undefined) throw new SwarmError('NOT_FOUND', `node ${id} not found`)
  const isManager = isVoter || isStillManager(node) || store.get('managerKeys', id) !== undefined
  const managerUntilIndex = isManager ? Infinity : formerManagerIndex(store, node)
  const wasReadAsManager = ({ meta }: StoredObject): boolean =>
    meta.createdVersion <= managerUntilIndex
  const namesIn = (table: 'webhooks' | 'channels'): string[] =>
    store.list(table).flatMap((object) => (wasReadAsManager(object) ? object.spec.Name : []))
  // Until the log holds the managers' keys, every node stores every environment in clear text.
  const keepsKeys = !features(store).managerKeys
  const granted = grantsOf(store, id)
  const services = store
    .list('services')
    .filter(
      (service) =>
        keepsKeys || wasReadAsManager(service) || granted.services.includes(service.spec.Name),
    )
  const ids = new Set(granted.secrets.map((secret) => secret.id))
  for (const { secretId } of store.find('backups', 'nodeId', id)) ids.add(secretId)
  const secrets = validSecrets(store)
    .filter((secret) => wasReadAsManager(secret) || ids.has(secret.id))
    .map(({ spec }) => spec.Name)
    .toSorted()
  const channels = namesIn('channels')
  const warnings = isManager
    ? []
    : [...recreationWarnings(store, granted.secrets, secrets), ...gapWarnings(store, id)]
  return {
    name: node.description.hostname,
    wasManager: managerUntilIndex > 0,
    keepsKeys,
    secrets,
    webhooks: namesIn('webhooks'),
    services: services.flatMap(exposedParts),
    ...(channels.length > 0 && { channels }),
    ...(warnings.length > 0 && { warnings }),
  }
}

/** Combines the node's record with its current tasks. */
function grantsOf(store: StoreView, nodeId: string): Omit<Exposure, keyof StoredObject> {
  const record = store.get('exposures', nodeId)
  const tasks = store.find('tasks', 'nodeId', nodeId)
  const secrets = [...(record?.secrets ?? []), ...tasks.flatMap(grantedSecrets)]
  const services = [...(record?.services ?? []), ...tasks.map(({ serviceName }) => serviceName)]
  return { secrets, services }
}

/** Returns the last index at which a worker had the data key, or 0 if it never did. */
function formerManagerIndex(store: StoreView, { id, wasManager }: Node): number {
  return store.get('exposures', id)?.managerUntilIndex ?? (wasManager === true ? Infinity : 0)
}

/** Leaves out the versions that a rotation has replaced everywhere. */
function validSecrets(store: StoreView): Secret[] {
  if (!features(store).exposures) return store.list('secrets')
  const specs = store.list('services').map(({ spec }) => spec)
  const used = usedFileIds(store, specs)
  return store
    .list('secrets')
    .filter(({ id, spec, rotation }) => (rotation?.name ?? spec.Name) === spec.Name || used.has(id))
}

/** The content of a removed secret is gone, so it cannot be compared with that of its successor. */
function recreationWarnings(
  store: StoreView,
  granted: readonly ExposedSecret[],
  listed: readonly string[],
): string[] {
  const names = granted
    .filter(({ id, name }) => store.get('secrets', id) === undefined && !listed.includes(name))
    .flatMap(({ name }) => store.find('secrets', 'name', name))
    .flatMap(({ spec, rotation }) => (rotation === undefined ? spec.Name : []))
  if (names.length === 0) return []
  return [
    'the node had access to these secrets before they were removed and created again, so ' +
      `replace any that kept their value: ${[...new Set(names)].toSorted().join(', ')}`,
  ]
}

function gapWarnings(store: StoreView, nodeId: string): string[] {
  const advice =
    'Also replace the secrets and credentials of the services that it may have run. If it was ' +
    'once a manager, replace all of them, and run `skein swarm ca --rotate`.'
  if (!features(store).exposures) {
    return [
      "the swarm does not record a node's earlier tasks and roles until every node runs Skein " +
        `${requiredRelease('exposures')} or later. ${advice}`,
    ]
  }
  const time = store.get('exposures', nodeId)?.incompleteBefore
  if (time === undefined) return []
  return [`the record of the node's tasks and roles before ${time} is incomplete. ${advice}`]
}

/** Lists the secret parts of a service's current and previous specs. */
function exposedParts({ spec, previousSpec }: Service): NodeRevocation['services'] {
  const containers = [spec, previousSpec].flatMap((each) => each?.TaskTemplate.ContainerSpec ?? [])
  const entries = containers.flatMap(({ Env }) => Env ?? [])
  const variables = [...new Set(entries.map((text) => text.split('=')[0] ?? ''))]
  const withCredentials = containers.filter((container) => container[CREDENTIALS] !== undefined)
  const registries = [
    ...new Set(withCredentials.map((each) => registryHost(each.Image) ?? 'docker.io')),
  ]
  const mounts = containers.flatMap(({ Mounts }) => Mounts ?? []).filter(hasPassword)
  const volumes = [...new Set(mounts.map(({ Source, Target }) => Source || Target))]
  if (variables.length + registries.length + volumes.length === 0) return []
  return [{ name: spec.Name, variables, registries, volumes }]
}

function hasPassword({ VolumeOptions }: MountSpec): boolean {
  const { o = '' } = VolumeOptions?.DriverConfig?.Options ?? {}
  return withoutPasswords(o) !== o
}
