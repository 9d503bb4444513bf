/** Submits, lists, watches and cancels deployments. These routes only read and write the store. */
import { requireManager, requireWriter } from '../../api/access/manager.ts'
import { redactError, redactFailedCommand } from '../../api/access/reader-view.ts'
import type { ApiComponents } from '../../api/components.ts'
import type { DeploymentJson } from '../../api/stacks/deployment-json.ts'
import { pause } from '../../base/deadline.ts'
import { SwarmError, invalidArgument, isSwarmError, preconditionError } from '../../base/errors.ts'
import { newIdentifier } from '../../base/identifiers.ts'
import { cancellation } from '../../control/commands/deployment-commands.ts'
import { empty, json } from '../../http/reply.ts'
import { flag, parameter, type ApiRequest } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import { features, requiredFormat } from '../../store/features.ts'
import type { Deployment } from '../../store/tables/deployments.ts'
import { proposeContended } from '../../store/transactions/contended-proposal.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { historyOf, lastStarted, queueOf } from './history.ts'

/** @limit deployments Running or waiting deployments of one stack. */
const QUEUE_MAX = 10

/** Maximum time that a request waits for a change. */
const WATCH_TIMEOUT_MS = 5_000

export function deploymentRoutes(components: ApiComponents): readonly Route[] {
  return [
    skeinRoute('GET /skein/stacks/{name}/deployments', 'read', (request) => {
      const { store } = requireManager(components)
      const stack = parameter(request, 'name')
      const history = historyOf(store, stack).toReversed()
      return json({
        Recorded: features(store).deployments,
        IsCurrent: components.swarm.freshness().isCurrent,
        Deployments: history.map((each) => ({ ...jsonOf(store, each, request), Lines: [] })),
        OwnedLabels: lastStarted(store, stack)?.ownedLabels ?? {},
      })
    }),
    skeinRoute('POST /skein/stacks/{name}/deployments', 'change', async (request) => {
      const { store } = requireManager(components)
      const known = store.get('deployments', request.requestId)
      await (known === undefined
        ? submit(components, request)
        : resubmit(components, request, known))
      return json(jsonOf(store, find(store, request.requestId), request))
    }),
    skeinRoute('GET /skein/deployments/{id}', 'read', async (request) => {
      const { store } = requireManager(components)
      const id = parameter(request, 'id')
      const after = request.query.get('after')
      if (after !== null) await changed(components, { id, after: Number(after) }, request.signal)
      return json(jsonOf(store, find(store, id), request))
    }),
    skeinRoute('POST /skein/deployments/{id}/cancel', 'change', async (request) => {
      const { store, change } = requireWriter(components, request)
      const cancel = { user: request.requester.user, isInterrupt: flag(request, 'interrupt') }
      await change(() => cancellation(find(store, parameter(request, 'id')), cancel))
      return empty(204)
    }),
  ]
}

/** The record has the ID of the request, so a repeated request submits nothing. */
async function submit(components: ApiComponents, request: ApiRequest): Promise<void> {
  const minimumFormat = requiredFormat('deployments')
  const { store, propose } = requireWriter(components, request, { minimumFormat })
  const [{ readRequest }, { packRequest }, { withDigests }] = await Promise.all([
    import('./request-schema.ts'),
    import('./request.ts'),
    import('./image-digests.ts'),
  ])
  const [stack, { requestId: id, requester }] = [parameter(request, 'name'), request]
  if (!/^[A-Za-z0-9][\w.-]{0,254}$/.test(stack)) throw invalidArgument('invalid stack name')
  const body = await readRequest(request)
  const keyId = request.caller?.keyId
  if (keyId !== undefined && body.Bundle !== undefined)
    throw new SwarmError('PERMISSION_DENIED', 'a deploy key may not apply a bundle')
  if (body.Stack !== undefined && store.list('deployKeys').length > 0)
    (await import('../../policy/deploy-keys/taken-names.ts')).assertNamesFree(store, stack)
  // A rollback that has to wait may find something to undo by then.
  if (body.Stack === undefined && queueOf(store, stack).length === 0)
    (await import('./rollback-point.ts')).undoneBy(store, stack, body)
  const resolved = body.Stack && (await withDigests(components, request, body.Stack))
  const salt = newIdentifier(components.random)
  const parts = await packRequest(store, id, {
    ...body,
    ...(resolved && { Stack: resolved.stack }),
    salt,
  })
  const Lines = resolved?.warnings.map((warning) => ({ warning })) ?? []
  const writes = parts.map((object): Action => ({
    type: 'create',
    table: 'deploymentData',
    object,
  }))
  const record = {
    ...requester,
    ...(keyId !== undefined && { keyId }),
    id,
    stack,
    partCount: parts.length,
    isRollback: body.Stack === undefined,
    state: 'queued',
    progress: { Lines, FirstLine: 0, Remaining: [] },
    deployed: {},
  } as const
  let transactions = 0
  const proposeNext = async (actions: readonly Action[]): Promise<StoreView> =>
    await propose(actions, transactions++).then(() => store)
  await proposeContended(
    { propose: proposeNext },
    () => [
      {
        type: 'create',
        table: 'deployments',
        object: { ...record, number: nextNumber(store, stack) },
      },
      ...writes.slice(0, 1),
    ],
    (error) => isSwarmError(error, 'ALREADY_EXISTS'),
  )
  for (const write of writes.slice(1)) await proposeNext([write])
}

/** The first attempt may have lost its connection before it had stored every part. */
async function resubmit(
  components: ApiComponents,
  request: ApiRequest,
  { id, state }: Deployment,
): Promise<void> {
  const { store, change } = requireWriter(components, {
    ...request,
    requestId: newIdentifier(components.random),
  })
  const { partsOf } = await import('./request.ts')
  if (state !== 'queued' || partsOf(store, find(store, id)) !== undefined) return
  await change(() =>
    cancellation(find(store, id), { user: request.requester.user, isInterrupt: false }),
  )
  throw preconditionError('the connection was lost while the stack was submitted; deploy again')
}

/** @throws RESOURCE_EXHAUSTED */
function nextNumber(store: StoreView, stack: string): number {
  if (queueOf(store, stack).length < QUEUE_MAX)
    return (historyOf(store, stack).at(-1)?.number ?? 0) + 1
  const advice = `try again later, or see: skein stack history ${stack}`
  const message = `stack ${stack} already has ${QUEUE_MAX} unfinished deployments; ${advice}`
  throw new SwarmError('RESOURCE_EXHAUSTED', message)
}

/** Also waits for a record that a lagging replica does not have yet. @throws UNAVAILABLE */
async function changed(
  components: ApiComponents,
  { id, after }: { readonly id: string; readonly after: number },
  signal: AbortSignal,
): Promise<void> {
  const { store } = requireManager(components)
  const isNewer = (): boolean => (store.get('deployments', id)?.meta.version ?? 0) > after
  if (isNewer()) return
  // Otherwise a client would wait in silence, and would not try another manager.
  if (!components.swarm.freshness().isCurrent)
    throw new SwarmError('UNAVAILABLE', 'this manager has lost contact with the leader')
  const found = new AbortController()
  const unsubscribe = store.onCommit(() => isNewer() && found.abort())
  await pause(components.clock, WATCH_TIMEOUT_MS, AbortSignal.any([signal, found.signal])).finally(
    unsubscribe,
  )
  // Without an error, a client inside a stopping daemon would ask again in a loop that blocks it.
  signal.throwIfAborted()
}

function find(store: StoreView, id: string): Deployment {
  const deployment = store.get('deployments', id)
  if (deployment !== undefined) return deployment
  throw new SwarmError('NOT_FOUND', `deployment ${id} is not in the history of any stack`)
}

function jsonOf(store: StoreView, deployment: Deployment, { caller }: ApiRequest): DeploymentJson {
  const { id, meta, stack, state, progress } = deployment
  const queue = state === 'queued' ? queueOf(store, stack) : []
  const first = queue.find(({ progress: { Wait } }) => Wait?.Yields !== true)
  const isMasked = caller?.access === 'read'
  return {
    ID: id,
    Version: meta.version,
    Stack: stack,
    Number: deployment.number,
    User: deployment.user,
    Command: deployment.command,
    IsRollback: deployment.isRollback,
    State: state,
    CreatedAt: meta.createdAt,
    UpdatedAt: meta.updatedAt,
    CancelledBy: deployment.cancel?.user,
    Behind:
      first === undefined || first.id === id
        ? undefined
        : { Stack: stack, Number: first.number, User: first.user },
    ...(isMasked ? (JSON.parse(JSON.stringify(progress), mask) as typeof progress) : progress),
  }
}

/** A message may quote the error of a task, in which a health check can print its environment. */
function mask(_key: string, value: unknown): unknown {
  return typeof value === 'string' ? redactFailedCommand(redactError(value)) : value
}
