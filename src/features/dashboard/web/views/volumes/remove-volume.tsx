/** The button that removes a volume from one node. */
import type { JSX } from 'preact'
import type { ListedVolumeJson } from '../../../../../api/volumes/location-json.ts'
import { removalObstacle } from '../../../volume-removal.ts'
import { ActionButton } from '../../components/action-button.tsx'
import { RemovalEffects } from '../../components/removal-effects.tsx'
import { useSwarm } from '../../dashboard-context.ts'
import { nodeReference } from '../nodes/node-facts.ts'

interface RemoveVolumeProps {
  readonly volume: ListedVolumeJson
  readonly all: readonly ListedVolumeJson[]
  readonly onDone: () => void
}

export function RemoveVolume({ volume, all, onDone }: RemoveVolumeProps): JSX.Element {
  const swarm = useSwarm()
  const { Name, Node, NodeID } = volume
  const summary = swarm.nodes.get(NodeID)
  const node = summary === undefined ? NodeID : nodeReference(summary, swarm)
  const obstacle = removalObstacle(volume, all)
  const others = all.filter((other) => other.Name === Name && other !== volume)
  return (
    <ActionButton
      isDestructive
      text="Remove"
      label={`Remove ${Name} from ${Node}`}
      title={`Remove ${Name} from ${Node}?`}
      action={obstacle === undefined ? { type: 'remove-volume', node, volume: Name } : undefined}
      doneText={`Removed ${Name} from ${Node}`}
      typeToConfirm={obstacle === undefined ? Name : undefined}
      obstacle={obstacle}
      onDone={onDone}
    >
      {obstacle === undefined && (
        <RemovalEffects
          removed={[
            `The volume and all its files on ${Node}. This cannot be undone.`,
            ...(volume.Role === 'copy'
              ? ['The chance to fail over to this node, until the next copy']
              : []),
          ]}
          kept={[
            ...others.map((other) => `The volume of this name on ${other.Node} (${other.Role})`),
            ...(others.length === 0 ? ['No copy, because no other node is known to have one'] : []),
            'Backups, if there are any, and files on a network share',
          ]}
        />
      )}
    </ActionButton>
  )
}
