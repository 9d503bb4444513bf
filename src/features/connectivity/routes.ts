/** The route requires `change` access, because it opens connections in the name of a task. */
import { auditTaskUse } from '../../api/access/audit-event.ts'
import { requireManager } from '../../api/access/manager.ts'
import type { ApiComponents } from '../../api/components.ts'
import { findSubject } from '../../api/services/explain.ts'
import { standbyView } from '../../api/standbys/standby-view.ts'
import { invalidArgument, preconditionError } from '../../base/errors.ts'
import { shellWord } from '../../base/wording.ts'
import { json } from '../../http/reply.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import { hasStarted } from '../../network/dns/service-names.ts'
import { shownTasks, type TaskFilter } from '../../store/specs/standby.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import type { ClientCheckJson, StepResult } from './api-types.ts'
import { gatherEvidence, hostnameOf, type Destination, type Nodes } from './evidence.ts'
import { judge, shortName } from './steps.ts'

/** The most nodes from which one request checks the connection. */
const CLIENTS_MAX = 4

const WORST_FIRST: readonly StepResult[] = ['failed', 'unchecked', 'warning', 'ok']

export interface ConnectivityComponents {
  readonly nodes: () => Nodes
}

export function routes(components: ApiComponents & ConnectivityComponents): readonly Route[] {
  return [
    skeinRoute('POST /skein/connectivity', 'change', async ({ query, requester, signal }) => {
      const { store } = requireManager(components)
      const to = parseDestination(query.get('to') ?? '')
      const To = `${to.host}:${to.port}${to.protocol === 'udp' ? '/udp' : ''}`
      const { shown } = standbyView(components)
      const tasks = findClients(store, query.get('from') ?? '', shown)
      const sources = { store, shown, nodes: components.nodes(), signal }
      const check = async (task: Task): Promise<ClientCheckJson> => {
        auditTaskUse(components, task.id, { user: requester.user, command: `explain --to ${To}` })
        const Steps = judge(await gatherEvidence(sources, networkOwnerOf(store, task), to))
        const Node = hostnameOf(store, task)
        return { Task: shortName(store, task), Node, Result: worstOf(Steps), Steps }
      }
      const Clients = await Promise.all(tasks.slice(0, CLIENTS_MAX).map(check))
      Clients.sort((a, b) => WORST_FIRST.indexOf(a.Result) - WORST_FIRST.indexOf(b.Result))
      const SkippedNodes = tasks.length - Clients.length
      return json({ To, Result: worstOf(Clients), Clients, SkippedNodes })
    }),
  ]
}

/** @throws INVALID_ARGUMENT */
export function parseDestination(text: string): Destination {
  const match = /^([\w-][\w.-]{0,252}):([1-9]\d{0,4})(?:\/(tcp|udp))?$/.exec(text)
  const [, host, port, protocol] = match ?? []
  if (host === undefined || Number(port) > 65_535) {
    const form = 'a name or IPv4 address and a port from 1 to 65535, such as db:5432 or dns:53/udp'
    throw invalidArgument(`destination "${text}": must be ${form}`)
  }
  const name = host.toLowerCase().replace(/\.$/, '')
  return { host: name, port: Number(port), protocol: protocol === 'udp' ? 'udp' : 'tcp' }
}

/**
 * Returns one started task on each node. Nodes that are down count only if there are no others.
 * @throws NOT_FOUND, FAILED_PRECONDITION
 */
function findClients(store: StoreView, name: string, shown: TaskFilter): Task[] {
  const { service, task } = findSubject(store, name, shown)
  const tasks = (task ? [task] : shownTasks(store.find('tasks', 'serviceId', service.id), shown))
    .filter((each) => hasStarted(each) && each.desiredState === 'running')
    .toSorted((a, b) => a.slot - b.slot || a.nodeId.localeCompare(b.nodeId))
  const firsts = [...Map.groupBy(tasks, ({ nodeId }) => nodeId).values()].flatMap(
    (all) => all[0] ?? [],
  )
  const live = firsts.filter(({ nodeId }) => store.get('nodes', nodeId)?.status.state !== 'down')
  if (firsts.length > 0) return live.length > 0 ? live : firsts
  const advice = `to see why, run: skein explain ${shellWord(name)}`
  throw preconditionError(`${name} has no running task to connect from; ${advice}`)
}

/** A task that uses another service's network stack has that service's address and permissions. */
function networkOwnerOf(store: StoreView, task: Task): Task {
  const owner = task.spec.RunOptions?.networkOwner
  if (owner === undefined) return task
  const neighbours = store.find('tasks', 'nodeId', task.nodeId)
  return neighbours.find((each) => each.serviceName === owner && hasStarted(each)) ?? task
}

function worstOf(items: readonly { readonly Result: StepResult }[]): StepResult {
  return WORST_FIRST.find((worst) => items.some(({ Result }) => Result === worst)) ?? 'unchecked'
}
