/**
 * `/skein/snapshots`: lists and restores the snapshots of scheduled backups. A request can carry
 * the repository's settings, so every route is a POST and needs `change` access.
 */
import { Readable } from 'node:stream'
import type * as z from 'zod'
import { SwarmError } from '../../base/errors.ts'
import { localMounts } from '../../control/model/task-volumes.ts'
import { parseResticSettings } from '../../formats/restic-settings.ts'
import { backupLabelsOf, findBackupSecret } from '../../store/backup-secrets.ts'
import { siteOf } from '../../store/specs/node-labels.ts'
import { nameBeforeKept } from '../../store/specs/local-volume.ts'
import { SWARM_STATE } from '../../store/tables/backups.ts'
import { CONTENT, type Secret } from '../../store/tables/secrets.ts'
import type { StoreView } from '../../store/view.ts'
import { auditVolumeRequest, recordSentSecret } from '../../api/access/audit-event.ts'
import { decode } from '../../http/decode.ts'
import { json, type JsonReply } from '../../http/reply.ts'
import { jsonBody, parameter, type ApiRequest } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import { findRequestedNode, relayToNode } from '../../api/nodes/node-requests.ts'
import { isSnapshotOf } from './snapshots.ts'
import type { ApiComponents } from '../../api/components.ts'
import { snapshotBody, STATE_NAME } from './api-types.ts'
import { grantedContent } from './backup-run.ts'
import { checkResults } from './check-reports.ts'
import { SnapshotReader, type ReaderComponents, type SnapshotRequest } from './snapshot-reader.ts'
import type { SwarmMember } from '../../cluster/member.ts'

export interface SnapshotComponents {
  readonly snapshots: ReaderComponents
  readonly member: () => SwarmMember | undefined
}

type Body = z.infer<typeof snapshotBody>
type Operation<T> = (snapshots: SnapshotReader, request: SnapshotRequest, body: Body) => Promise<T>

export function snapshotRoutes(components: ApiComponents & SnapshotComponents): readonly Route[] {
  return [
    skeinRoute('POST /skein/snapshots/list', 'change', (request) =>
      serve(components, request, {
        operation: async (snapshots, repository, { Volume }) => {
          const store = components.context()?.store
          const all = await snapshots.list(repository, store && checkResults(store))
          return all.filter((snapshot) => Volume === undefined || isSnapshotOf(snapshot, Volume))
        },
      }),
    ),
    skeinRoute('POST /skein/snapshots/state', 'change', (request) =>
      serve(components, request, {
        volume: STATE_NAME,
        operation: (snapshots, repository, body) => snapshots.readState(repository, body.Snapshot),
      }),
    ),
    skeinRoute('POST /skein/snapshots/volumes/{name}/restore', 'change', (request) => {
      const volume = parameter(request, 'name')
      return serve(components, request, {
        volume,
        async operation(snapshots, repository, { Snapshot, Site }) {
          const site = Site || ownSite(components)
          const result = await snapshots.restore(repository, volume, Snapshot, site)
          const { KeptAs: kept } = result
          const attributes = { snapshot: result.Snapshot.ID, ...(kept !== undefined && { kept }) }
          components.events.emit({ type: 'volume', action: 'restore', id: volume, attributes })
          return result
        },
      })
    }),
  ]
}

function ownSite(components: ApiComponents): string {
  const context = components.context()
  return siteOf(context?.store.get('nodes', context.nodeId))
}

async function serve<T>(
  components: ApiComponents & SnapshotComponents,
  request: ApiRequest,
  { volume, operation }: { readonly volume?: string; readonly operation: Operation<T> },
): Promise<JsonReply<T>> {
  const snapshots = new SnapshotReader(components.snapshots)
  const { Node: reference, ...body } = decode(snapshotBody, await jsonBody(request))
  const { content, subject, secretId } = findSettings(components, {
    ...body,
    Volume: volume ?? body.Volume,
  })
  const settings = parseResticSettings(content, subject)
  const node = reference === undefined ? undefined : findRequestedNode(components, reference)
  const { signal, method, path, caller = { user: '', access: 'change' } } = request
  // The other node uses the name only in its messages.
  const Secret = components.context()?.store.get('secrets', secretId ?? '')?.spec.Name
  const relayed = { ...body, Secret, Settings: Buffer.from(content).toString('base64') }
  const bytes = Buffer.from(JSON.stringify(relayed))
  const headers = { 'content-type': 'application/json', 'content-length': String(bytes.length) }
  const remote = { method, path, headers, caller, signal, body: Readable.from([bytes]) }
  const isLocal = node === undefined || node.id === components.context()?.nodeId
  if (!isLocal && secretId !== undefined)
    recordSentSecret(components, { nodeId: node.id, secretId }, request.requester)
  const reply = isLocal
    ? json(await operation(snapshots, { settings, signal }, body))
    : await relayToNode(components, node, remote)
  const hasFailed = 'status' in reply && reply.status >= 400
  if (node !== undefined && !hasFailed) auditVolumeRequest(components, node.id, request)
  // A relayed reply is the other node's response to the same route.
  return reply as JsonReply<T>
}

/** @throws NOT_FOUND, INVALID_ARGUMENT, NOT_MANAGER */
function findSettings(
  components: ApiComponents & SnapshotComponents,
  { Settings, Secret: name, Volume }: Body,
): { readonly content: Uint8Array; readonly subject: string; readonly secretId?: string } {
  if (Settings !== undefined) {
    const subject = name === undefined ? 'the repository file' : `secret ${name}`
    return { content: Buffer.from(Settings, 'base64'), subject }
  }
  const store = components.context()?.store
  if (store === undefined) throw unknownRepository('this node is not part of a swarm')
  const secret =
    name === undefined
      ? configuredSecret(store, nameBeforeKept(Volume ?? '') ?? Volume)
      : store.find('secrets', 'name', name)[0]
  if (secret === undefined) throw new SwarmError('NOT_FOUND', `secret ${name} not found`)
  const subject = `secret ${secret.spec.Name}`
  const member = components.member()
  const content = secret[CONTENT] ?? (member && grantedContent(member, secret))
  if (content !== undefined) return { content, subject, secretId: secret.id }
  const advice = 'run the command on a manager with --node, or pass --repository-file FILE'
  throw new SwarmError('NOT_MANAGER', `${subject}: this node cannot read it; ${advice}`)
}

/** Finds the repository of a volume's backups, or else the only one that the swarm uses. */
function configuredSecret(store: StoreView, volume: string | undefined): Secret {
  const secretsOf = (ids: readonly string[]): Secret[] => {
    const found = ids.flatMap((id) => findBackupSecret(store, backupLabelsOf(store, id)) ?? [])
    return [...new Map(found.map((secret) => [secret.id, secret])).values()]
  }
  const services = store.list('services')
  const users = services.filter(({ id, spec, awaitedVolumes = [] }) => {
    const expanded = [...store.find('backups', 'serviceId', id), ...awaitedVolumes]
    return (
      expanded.some(({ volumes }) => volumes.includes(volume ?? '')) ||
      localMounts(spec.TaskTemplate).some(({ Source }) => Source === volume)
    )
  })
  const own = secretsOf(volume === STATE_NAME ? [SWARM_STATE] : users.map(({ id }) => id))
  const secrets = own.length > 0 ? own : secretsOf([SWARM_STATE, ...services.map(({ id }) => id)])
  const [secret, other] = secrets
  if (secret === undefined) throw unknownRepository('this swarm has no scheduled backups')
  if (other === undefined) return secret
  const names = secrets.map(({ spec }) => spec.Name).toSorted()
  throw unknownRepository(`there are several repositories (${names.join(', ')})`)
}

function unknownRepository(reason: string): SwarmError {
  const advice = 'name the repository with --repository SECRET or --repository-file FILE'
  return new SwarmError('INVALID_ARGUMENT', `${reason}; ${advice}`)
}
