/** The routes that control this node's own tasks. They work on any node, and need no leader. */
import type { Agent } from '../../agent/agent.ts'
import type { TakeoverOptions } from '../../agent/standby/interfaces.ts'
import type { OverrideOutbox } from '../../api/access/override-outbox.ts'
import type { ApiComponents } from '../../api/components.ts'
import { wallTimeText } from '../../base/clock.ts'
import { deadline } from '../../base/deadline.ts'
import { isSwarmError, preconditionError, invalidArgument, SwarmError } from '../../base/errors.ts'
import { json } from '../../http/reply.ts'
import { flag, parameter, type ApiRequest } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import type { Override } from '../../store/audit/override-report.ts'
import { features, requiredRelease } from '../../store/features.ts'
import { slotName } from '../../store/task-names.ts'
import type { StoreView } from '../../store/view.ts'
import type { OwnTaskJson } from './api-types.ts'
import { findOwnTask } from './own-task.ts'

const TIMEOUT_SECONDS_MAX = 86_400

export interface OverrideComponents {
  /** @throws NOT_SWARM_MEMBER */
  readonly ownNode: () => {
    readonly store: StoreView
    readonly agent: Pick<Agent, 'tasks' | 'controls'>
    readonly openOutbox: () => Promise<OverrideOutbox | undefined>
  }
}

type Components = OverrideComponents & Pick<ApiComponents, 'clock'>

export function routes(components: Components): readonly Route[] {
  const answer = (override: Override) => async (request: ApiRequest) =>
    json<OwnTaskJson>(await perform(components, override, request))
  return [
    skeinRoute('POST /skein/tasks/{name}/hold', 'change', answer('hold')),
    skeinRoute('POST /skein/tasks/{name}/release', 'change', answer('release')),
    skeinRoute('POST /skein/tasks/{name}/take-over', 'change', answer('take-over')),
  ]
}

async function perform(
  components: Components,
  override: Override,
  request: ApiRequest,
): Promise<OwnTaskJson> {
  const { store, agent, openOutbox } = components.ownNode()
  if (!features(store).standbys) {
    const release = requiredRelease('standbys')
    throw preconditionError(`task ${override} needs Skein ${release} or later on every node`)
  }
  const outbox = await openOutbox()
  if (outbox === undefined)
    throw new SwarmError(
      'UNAVAILABLE',
      `task ${override}: cannot record the command; see the daemon's log`,
    )
  const task = findOwnTask(agent.tasks(), parameter(request, 'name'))
  const own = { ID: task.id, Name: slotName(task) }
  const at = wallTimeText(components.clock.wallMs())
  if (override === 'take-over') await takeOver(components, own, request)
  else if (override === 'release') await agent.controls.release(task.id)
  else {
    await agent.controls.hold(task.id, request.signal).catch((error: unknown) => {
      // The hold is in force, and has to be recorded, even if the client stops waiting.
      if (!request.signal.aborted) throw error
    })
  }
  const acceptsStale = override === 'take-over' && dataChoice(request).acceptsStale
  outbox.add({ ...request.requester, at, override, taskId: own.ID, name: own.Name, acceptsStale })
  return own
}

function dataChoice(request: ApiRequest): Omit<TakeoverOptions, 'signal'> {
  const keptVolume = request.query.get('from') ?? undefined
  return { keptVolume, acceptsStale: keptVolume !== undefined || flag(request, 'acceptStale') }
}

async function takeOver(
  { ownNode, clock }: Components,
  task: OwnTaskJson,
  request: ApiRequest,
): Promise<void> {
  const seconds = Number(request.query.get('timeout'))
  if (!(seconds >= 0 && seconds <= TIMEOUT_SECONDS_MAX))
    throw invalidArgument(`timeout: must be from 0 to ${TIMEOUT_SECONDS_MAX} seconds`)
  using limit =
    seconds > 0 ? deadline(clock, seconds * 1000, 'takeover', request.signal) : undefined
  const options = { ...dataChoice(request), signal: (limit ?? request).signal }
  try {
    await ownNode().agent.controls.takeOver(task.ID, options)
  } catch (error) {
    if (!isSwarmError(error, 'TIMED_OUT')) throw error
    throw preconditionError(
      `task ${task.Name}: the takeover was called off, because it did not finish within ${seconds}s; ` +
        'see skein status, or allow more time with --timeout',
    )
  }
}
