/** The copies and the backups of a volume, each with its age. */
import type { JSX } from 'preact'
import type { ServiceJson } from '../../../../../api/services/service-json.ts'
import type { ListedVolumeJson } from '../../../../../api/volumes/location-json.ts'
import { Ago, Due } from '../../components/ago.tsx'
import { Badge } from '../../components/badge.tsx'
import type { SwarmState } from '../../swarm/swarm-state.ts'

interface VolumeProps {
  readonly volume: ListedVolumeJson
}

function Age({ time }: { readonly time: string | undefined }): JSX.Element {
  return time === undefined ? <>age unknown</> : <Ago time={time} />
}

export function Copies({
  volume,
  swarm,
}: VolumeProps & { readonly swarm: SwarmState }): JSX.Element {
  const { Role, CopyOf = '', TakenAt, Copies: copies } = volume
  if (Role === 'copy' || Role === 'leftover') {
    const node = swarm.nodes.get(CopyOf)?.Name ?? 'another node'
    return (
      <span class="muted">
        {Role === 'copy' ? 'from' : 'moved to'} {node}, <Age time={TakenAt} />
      </span>
    )
  }
  if (copies.length === 0) return <span class="muted">none</span>
  return (
    <ul>
      {copies.map(({ NodeID, Node, NodeState, TakenAt: time }) => (
        <li key={NodeID}>
          {Node}, <Age time={time} />{' '}
          {NodeState !== 'up' && <Badge tone="warning" text={`node ${NodeState}`} />}
        </li>
      ))}
    </ul>
  )
}

export function Backup({
  volume,
  services,
}: VolumeProps & { readonly services: readonly ServiceJson[] }): JSX.Element {
  const backups = services
    .flatMap(({ SkeinBackups = [] }) => SkeinBackups)
    .filter(({ Node, Volumes }) => Node === volume.Node && Volumes.includes(volume.Name))
  if (backups.length === 0) return <span class="muted">not scheduled</span>
  return (
    <ul>
      {backups.map(({ LastTime, NextTime, Error: error }) => (
        <li>
          {LastTime === undefined ? (
            <Badge tone="warning" text="none yet" />
          ) : (
            <Ago time={LastTime} />
          )}{' '}
          {error !== undefined && <Badge tone="bad" text="failing" />}
          <p class="muted">
            next <Due time={NextTime} />
          </p>
        </li>
      ))}
    </ul>
  )
}
