/** The buttons that change a node's availability and role, or revoke it. */
import type { JSX } from 'preact'
import type { NodeSummary } from '../../../../../api/changes/change-json.ts'
import { ActionButton } from '../../components/action-button.tsx'
import { useSwarm } from '../../dashboard-context.ts'
import type { SwarmState } from '../../swarm/swarm-state.ts'
import { demotionObstacle, evictionText, quorumText } from './consequences.ts'
import { nodeReference } from './node-facts.ts'

interface Props {
  readonly node: NodeSummary
  readonly reference: string
  readonly swarm: SwarmState
}

export function NodeActions({ node }: { readonly node: NodeSummary }): JSX.Element {
  const swarm = useSwarm()
  const props = { node, swarm, reference: nodeReference(node, swarm) }
  return (
    <>
      {node.Availability !== 'active' && <Activate {...props} />}
      {node.Availability === 'active' && <Pause {...props} />}
      {node.Availability !== 'drain' && <Drain {...props} />}
      {node.Role === 'worker' ? <Promote {...props} /> : <Demote {...props} />}
      <Revoke {...props} />
    </>
  )
}

function Activate({ node, reference }: Props): JSX.Element {
  return (
    <ActionButton
      text="Activate"
      title={`Activate ${node.Name}?`}
      action={{ type: 'set-availability', node: reference, availability: 'active' }}
      doneText={`Activated ${node.Name}`}
    >
      <p>The node will accept new tasks again, including those of global services.</p>
    </ActionButton>
  )
}

function Pause({ node, reference }: Props): JSX.Element {
  return (
    <ActionButton
      text="Pause"
      title={`Pause ${node.Name}?`}
      action={{ type: 'set-availability', node: reference, availability: 'pause' }}
      doneText={`Paused ${node.Name}`}
    >
      <p>The node will keep its tasks, but accept no new ones until you activate it.</p>
    </ActionButton>
  )
}

function Drain({ node, reference, swarm }: Props): JSX.Element {
  return (
    <ActionButton
      text="Drain"
      title={`Drain ${node.Name}?`}
      action={{ type: 'set-availability', node: reference, availability: 'drain' }}
      doneText={`Draining ${node.Name}`}
      isDestructive
    >
      <p>{evictionText(node, swarm)}</p>
      <p>
        The node will accept no tasks until you activate it.
        {node.Role === 'manager' && ' It remains a manager and keeps its vote.'}
      </p>
    </ActionButton>
  )
}

function Promote({ node, reference, swarm }: Props): JSX.Element {
  return (
    <ActionButton
      text="Promote"
      title={`Promote ${node.Name} to manager?`}
      action={{ type: 'promote', node: reference }}
      doneText={`Promoted ${node.Name}`}
    >
      <p>{quorumText(node, 'joins', swarm)}</p>
      <p>A manager can read every secret and change the whole swarm.</p>
    </ActionButton>
  )
}

function Demote({ node, reference, swarm }: Props): JSX.Element {
  const obstacle = demotionObstacle(node, swarm)
  return (
    <ActionButton
      text="Demote"
      title={`Demote ${node.Name} to worker?`}
      action={{ type: 'demote', node: reference }}
      doneText={`Demoted ${node.Name}`}
      obstacle={obstacle}
      isDestructive
    >
      {obstacle === undefined && <p>{quorumText(node, 'leaves', swarm)}</p>}
      <p>
        The node keeps its tasks.
        {node.IsLeader && ' Another manager will become the leader.'}
        {node.ID === swarm.source.NodeID &&
          ' It serves this dashboard, which will no longer be able to make changes.'}
      </p>
    </ActionButton>
  )
}

function Revoke({ node, reference, swarm }: Props): JSX.Element {
  const isSelf = node.ID === swarm.source.NodeID
  const isManager = node.Role === 'manager'
  return (
    <ActionButton
      text="Revoke"
      title={`Revoke ${node.Name}?`}
      action={{ type: 'revoke', node: reference }}
      doneText={`Revoked ${node.Name}`}
      obstacle={
        isSelf ? 'A node cannot revoke itself. Use another manager’s dashboard.' : undefined
      }
      typeToConfirm={isSelf ? undefined : reference}
      isDestructive
    >
      <p>
        Revoke a node that was stolen or given away. It is removed for good, and the keys and join
        tokens that it knew are replaced. Afterwards, you will see which secrets it could read.
      </p>
      {!isSelf && <p>{evictionText(node, swarm)}</p>}
      {!isSelf && isManager && <p>{quorumText(node, 'leaves', swarm)}</p>}
    </ActionButton>
  )
}
