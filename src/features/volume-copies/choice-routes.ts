/** The routes that decide what data a service continues with, now or after a failover. */
import * as z from 'zod'
import { delay } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { identifierFrom } from '../../base/identifiers.ts'
import { formatVolumes } from '../../control/model/task-volumes.ts'
import {
  acceptNotices,
  chooseVolumes,
  hasStoppingTasks,
} from '../../control/volumes/volume-choices.ts'
import { requiredFormat } from '../../store/features.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { managerContext, requireWriter } from '../../api/access/manager.ts'
import { decode } from '../../http/decode.ts'
import { empty, json, type EmptyReply } from '../../http/reply.ts'
import { jsonBody, parameter, type ApiRequest } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import { findNode, findService } from '../../api/lookup.ts'
import type { ApiComponents } from '../../api/components.ts'
import type { CopierComponents } from './interfaces.ts'

/** Allows for a task's default grace period of 10 s, and for a slow link. */
const STOP_TIMEOUT_MS = 30_000
const POLL_MS = 100

export const choiceBody = z.object({
  Node: z.string().min(1).optional(),
  StartEmpty: z.boolean().optional(),
  Slots: z.array(z.int().min(1)).optional(),
})

export function volumeChoiceRoutes(components: ApiComponents & CopierComponents): readonly Route[] {
  return [
    skeinRoute('POST /skein/services/{id}/accept-volumes', 'change', (request) =>
      accept(components, request),
    ),
    skeinRoute('POST /skein/services/{id}/choose-volumes', 'change', (request) =>
      choose(components, request),
    ),
    skeinRoute('POST /skein/services/{id}/refresh-copies', 'change', async (request) => {
      const { refreshCopies } = await import('./copy-refresh.ts')
      const { store, proposer } = managerContext(components)
      const service = findService(store, parameter(request, 'id'))
      const sources = { ...components, store, proposer }
      return json({ Failures: await refreshCopies(sources, service, request.signal) })
    }),
  ]
}

/** Clears the notices that the service's tasks started on different volumes. */
async function accept(components: ApiComponents, request: ApiRequest): Promise<EmptyReply> {
  const { store, propose } = requireWriter(components, request, {
    minimumFormat: requiredFormat('slotVolumes'),
  })
  const { id } = findService(store, parameter(request, 'id'))
  // Make the first proposal even if it is empty, so that a swarm on an older format rejects the
  // request.
  let part = 0
  do await propose(acceptNotices(store, id), part++)
  while (acceptNotices(store, id).length > 0)
  return empty(204)
}

/** Makes slots use the volumes of a node, or start empty. */
async function choose(
  components: ApiComponents & CopierComponents,
  request: ApiRequest,
): Promise<EmptyReply> {
  const { store, change } = requireWriter(components, request, {
    minimumFormat: requiredFormat('volumeIdentities'),
  })
  const {
    Node: reference,
    StartEmpty,
    Slots: slots = [],
  } = decode(choiceBody, await jsonBody(request))
  if ((reference === undefined) !== (StartEmpty === true))
    throw new SwarmError('INVALID_ARGUMENT', 'choose-volumes: give either Node or StartEmpty')
  const choice = {
    slots,
    node: reference === undefined ? undefined : findNode(store, reference),
    newVolumeId: (key: string) => identifierFrom('empty volume', `${request.requestId} ${key}`),
  }
  const { id } = findService(store, parameter(request, 'id'))
  const derive = (): Action[] => chooseVolumes(store, findService(store, id), choice)
  // `service scale` returns before the tasks have stopped.
  const { clock } = components
  const endMs = clock.monotonicMs() + STOP_TIMEOUT_MS
  while (hasStoppingTasks(store, findService(store, id)) && clock.monotonicMs() < endMs)
    await delay(clock, POLL_MS, request.signal)
  if (choice.node !== undefined) await assertOnNode(components, derive(), choice.node, request)
  await change(derive)
  return empty(204)
}

/** Asks the node, because it reports only volumes that have an identity. */
async function assertOnNode(
  { volumeCopier }: CopierComponents,
  actions: readonly Action[],
  node: Node,
  { signal }: ApiRequest,
): Promise<void> {
  const claims = actions.flatMap((action) => {
    return action.type === 'update' && action.table === 'slotVolumes'
      ? (action.object.claims ?? [])
      : []
  })
  const names = [...new Set(claims.flatMap(({ name, choice }) => (choice ? name : [])))]
  const states = await volumeCopier.inspect(node.id, names, { signal })
  const missing = names.filter((_, position) => states[position] === 'missing')
  if (missing.length === 0) return
  const advice = 'restore it there first, or see: skein volume ls --all-nodes'
  const problem = `node ${node.description.hostname} does not have ${formatVolumes(missing)}`
  throw new SwarmError('FAILED_PRECONDITION', `${problem}; ${advice}`)
}
