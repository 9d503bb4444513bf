/**
 * Shows standbys, and serves `skein task`.
 *
 * The agents run standbys by themselves (docs/internals/slot.md#standbys), so the store may not
 * show a takeover. This feature asks a pair's nodes when a client reads the result. Task lists use
 * `StandbyView` to hide the waiting task, but code that accounts for secrets, images or addresses
 * must see every task.
 *
 * Known weaknesses: without a leader, `logs --follow` stays with the old primary, and so does
 * `exec` on a manager outside the pair until a command such as `status` has asked the nodes. A
 * power cut just after a `skein task` command can lose its audit event.
 */
import type { Agent } from '../../agent/agent.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import { addAuditOutbox } from '../../daemon/audit-outbox.ts'
import type { Feature, FeatureNode } from '../../daemon/feature.ts'
import type { Loop, LoopHandle } from '../../store/loops/loop.ts'
import { wantsStandby } from '../../store/specs/standby.ts'
import type { Change } from '../../store/view.ts'
import { SIDES_METHOD } from './methods.ts'
import type { PairWatch } from './pair-watch.ts'
import type { OverrideComponents } from './routes.ts'

export const standbys: Feature<OverrideComponents> = {
  routes: [{ areas: ['skein/tasks'], load: async () => (await import('./routes.ts')).routes }],
  open(node) {
    let current: { readonly watch: LoopHandle<PairWatch>; readonly agent: Agent } | undefined
    const ownNode = node.whileMember((member, running, agent) => {
      const { store, mesh, loops } = member
      const watch = running.use(loops.add(watchLoop(node, member, agent())))
      mesh.handle(
        SIDES_METHOD,
        async (_request, from) => (await watch.loaded())?.answer(from) ?? [],
      )
      current = { watch, agent: agent() }
      running.defer(() => void (current = undefined))
      const openOutbox = addAuditOutbox(node, member, running, 'task-commands')
      return { store, agent: agent(), openOutbox }
    })
    return {
      components: { ownNode },
      standbys: () => current?.watch.body,
      heldTasks: () => current?.agent.controls.heldTasks() ?? [],
    }
  },
}

function watchLoop({ base, api }: FeatureNode, member: SwarmMember, agent: Agent): Loop<PairWatch> {
  const {
    nodeId,
    mesh,
    context: { store },
  } = member
  const { swarm, events } = api
  const { controls } = agent
  const isReplicaCurrent = (): boolean => swarm.freshness().isCurrent
  // Only managers keep a link to every node.
  const isUnreachable = (id: string): boolean =>
    member.role === 'manager' && swarm.reachability(id) === 'unreachable'
  return {
    name: 'standby status',
    runsOn: 'all',
    wakesOn: concernsStandbys,
    subscribe: (wake) => agent.onChange(() => (controls.pairs().length > 0 ? wake() : undefined)),
    isNeeded: () => member.store.list('services').some(({ spec }) => wantsStandby(spec.Labels)),
    async load() {
      const module = await import('./pair-watch.ts')
      return new module.PairWatch({
        ...base,
        nodeId,
        store,
        mesh,
        controls,
        events,
        isReplicaCurrent,
        isUnreachable,
      })
    },
  }
}

function concernsStandbys({ table, before, after }: Change): boolean {
  if (table === 'tasks') return after?.standby !== undefined
  return table === 'services' && [before, after].some((each) => wantsStandby(each?.spec.Labels))
}
