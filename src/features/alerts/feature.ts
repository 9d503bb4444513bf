/** Runs the alerts while this node is a manager and the swarm has a webhook. */
import { join } from 'node:path'
import type { Alerts, AlertComponents } from './interfaces.ts'
import type { ApiComponents } from '../../api/ports.ts'
import { SwarmError } from '../../base/errors.ts'
import { LatestTask } from '../../base/latest-task.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import type { Mesh } from '../../mesh/ports.ts'
import type { MemberAlerts } from './member-alerts.ts'
import type { Change, StoreView } from '../../store/view.ts'
import type { Feature } from '../../daemon/feature.ts'

export const alerts: Feature<AlertComponents> = {
  routes: [
    {
      areas: ['skein/alerts'],
      needsDataKey: true,
      load: async () => (await import('./routes.ts')).alertRoutes,
    },
  ],
  open({ options, api, whileMember }) {
    const outboxPath = join(options.dataDirectory, 'swarm', 'alerts.json')
    const current = whileMember((member, running) =>
      running.use(new AlertSwitch(api, member, outboxPath)),
    )
    const sender: Alerts = {
      test: async (webhookId, signal) => await (await current().running()).test(webhookId, signal),
      states: async (signal) => await (await current().running()).states(signal),
    }
    return { components: { alerts: sender } }
  },
}

/** Loads and starts a member's alerts when they are needed, and stops them when they are not. */
class AlertSwitch {
  readonly #member: SwarmMember
  readonly #task: LatestTask<boolean>
  readonly #unsubscribe: () => void
  #alerts: MemberAlerts | undefined

  constructor(api: ApiComponents, member: SwarmMember, outboxPath: string) {
    const { store, nodeId } = member
    this.#member = member
    const apply = async (isNeeded: boolean): Promise<void> => {
      if (isNeeded) {
        const { openMemberAlerts } = await import('./open-alerts.ts')
        this.#alerts ??= await openMemberAlerts(api, member, outboxPath)
      } else {
        await this.#alerts?.stop()
        this.#alerts = undefined
      }
    }
    this.#task = new LatestTask(apply, (error) =>
      api.log.error({ err: error }, 'could not start or stop the alerts'),
    )
    const isRelevant = ({ table, id }: Change): boolean =>
      table === 'webhooks' || table === 'alerts' || (table === 'nodes' && id === nodeId)
    this.#unsubscribe = store.onCommit((commit) => {
      if (commit.type === 'restored' || commit.changes.some(isRelevant)) this.#update()
    })
    serveManagers(member, () => this.running())
    this.#update()
  }

  async running(): Promise<MemberAlerts> {
    await this.#task.settled()
    return this.#alerts ?? notRunning()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#unsubscribe()
    this.#task.request(false)
    await this.#task.settled()
  }

  /** After the last webhook has been removed, the leader still has to remove its alerts. */
  #update(): void {
    const { store, role } = this.#member
    const isUsed = store.list('webhooks').length > 0 || store.list('alerts').length > 0
    this.#task.request(role === 'manager' && isUsed)
  }
}

type Served = Pick<MemberAlerts, 'relay' | 'leaderErrors'>

/** Handles the requests of other managers. */
export function serveManagers(
  { store, mesh }: { readonly store: StoreView; readonly mesh: Pick<Mesh, 'handle'> },
  running: () => Promise<Served>,
): void {
  const alertsFor = async (from: string): Promise<Served> => {
    if (store.get('nodes', from)?.spec.Role === 'manager') return await running()
    throw new SwarmError('PERMISSION_DENIED', `node ${from} is not a manager`)
  }
  mesh.handle('alerts.post', async (body, from) => await (await alertsFor(from)).relay(body))
  mesh.handle('alerts.errors', async (_body, from) => (await alertsFor(from)).leaderErrors())
}

function notRunning(): never {
  throw new SwarmError('UNAVAILABLE', 'alerts are not running on this node; try again')
}
