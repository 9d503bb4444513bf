/** Lists what a removal deletes and what it keeps. */
import type { JSX } from 'preact'
import { byName } from '../../../../base/wording.ts'
import type { ServiceSpec } from '../../../../store/specs/spec.ts'

interface Effects {
  readonly removed: readonly string[]
  readonly kept: readonly string[]
}

export function RemovalEffects({ removed, kept }: Effects): JSX.Element {
  const lists = [
    ['Removed', removed],
    ['Kept', kept],
  ] as const
  return (
    <>
      {lists.map(([title, items]) => (
        <div key={title}>
          <h3>{title}</h3>
          <ul class="bullets" aria-label={title}>
            {items.map((item) => (
              <li key={item}>{item}</li>
            ))}
          </ul>
        </div>
      ))}
    </>
  )
}

/** Returns an item such as `The volumes a, b`, or none if there are no names. */
export function listed(noun: string, names: readonly string[], suffix = ''): string[] {
  const unique = [...new Set(names)].toSorted(byName)
  if (unique.length === 0) return []
  return [`The ${noun}${unique.length === 1 ? '' : 's'} ${unique.join(', ')}${suffix}`]
}

/** Describes what happens to the data of services that are removed. */
export function dataEffects(specs: readonly ServiceSpec[]): Effects {
  const mounts = specs.flatMap(({ TaskTemplate }) => TaskTemplate.ContainerSpec.Mounts ?? [])
  const sources = (type: string): string[] =>
    mounts.flatMap(({ Type, Source }) => (Type === type && Source ? [Source] : []))
  const isProtected = specs.some(({ Labels = {} }) =>
    ['skein.backup', 'skein.volumes.copy', 'skein.standby'].some((label) => label in Labels),
  )
  return {
    removed: ['Files in containers and in anonymous volumes'],
    kept: [
      ...listed('volume', sources('volume')),
      ...listed('host path', sources('bind')),
      ...(isProtected ? ['Existing copies and backups, but no new ones are made'] : []),
    ],
  }
}
