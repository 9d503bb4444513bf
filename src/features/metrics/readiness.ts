/**
 * `GET /readyz` reports whether this node can run the swarm's services. A node that is cut off from
 * the managers keeps its services running, so it is degraded and still answers 200. Otherwise a
 * load balancer would take a whole site out of service when its uplink fails.
 */
import { printableLine } from '../../base/printable.ts'
import type { Reply } from '../../http/reply.ts'
import { taskRestriction } from '../../api/nodes/node-json.ts'
import { usableRuntimes } from '../../api/nodes/runtime-labels.ts'
import type { ApiComponents } from '../../api/components.ts'

/** From best to worst. */
const STATES = ['ok', 'degraded', 'failing'] as const

type Result =
  | { readonly state: 'ok' }
  | { readonly state: 'degraded' | 'failing'; readonly reason: string }

const OK: Result = { state: 'ok' }

const CHECKS: Readonly<Record<string, (components: ApiComponents) => Result>> = {
  swarm: checkMembership,
  leader: checkLeader,
  runtime: checkRuntime,
  network: checkNetwork,
}

/** The first line is the overall state. A verbose reply adds one line for each check. */
export function readinessReply(
  components: ApiComponents,
  { isVerbose }: { readonly isVerbose: boolean },
): Reply {
  const results = Object.entries(CHECKS).map(([name, check]) => ({ name, ...check(components) }))
  const worst = STATES.findLast((state) => results.some((result) => result.state === state))
  const details = results.map((result) =>
    result.state === 'ok'
      ? `${result.name}: ok`
      : `${result.name}: ${result.state}: ${printableLine(result.reason)}`,
  )
  const lines = [worst, ...(isVerbose ? details : [])]
  return { type: 'text', status: worst === 'failing' ? 503 : 200, text: `${lines.join('\n')}\n` }
}

function checkMembership({ swarm }: ApiComponents): Result {
  const { state, error } = swarm.status()
  if (state === 'active') return error === '' ? OK : { state: 'degraded', reason: error }
  const reason =
    state === 'inactive'
      ? 'this node is not in a swarm; run "skein swarm init" or "skein swarm join"'
      : `this node's membership is ${state}`
  return { state: 'failing', reason: error === '' ? reason : error }
}

function checkLeader({ swarm }: ApiComponents): Result {
  const leaderId = swarm.leaderId()
  if (leaderId !== undefined && swarm.reachability(leaderId) === 'reachable') return OK
  const effect =
    swarm.status().state === 'active'
      ? ', so this node keeps its tasks but receives no changes'
      : ''
  const reason = `no leader is reachable${effect}`
  return { state: 'degraded', reason }
}

function checkRuntime(components: ApiComponents): Result {
  const description = components.describe()
  const reason = taskRestriction(description)
  if (reason === undefined) return OK
  return { state: usableRuntimes(description).length === 0 ? 'failing' : 'degraded', reason }
}

function checkNetwork(components: ApiComponents): Result {
  const problems = components.networkFaults()
  return problems.length === 0 ? OK : { state: 'degraded', reason: problems.join('; ') }
}
