/**
 * A service's mode and a network's settings cannot be updated. If a deployment that failed has
 * created such an object, the next one replaces it. No rollback returns to that object, and a
 * service that is created again finds its volumes.
 */
import type { DeploymentJson } from '../api/stacks/deployment-json.ts'
import type { ServiceSpec } from '../store/specs/spec.ts'
import { dataMounts } from './mounts/data-transfer.ts'
import type { Step } from './steps.ts'

type Attempt = Pick<DeploymentJson, 'State' | 'Command' | 'CreatedAt'>

/** Returns when the first deployment since the last success began. `history` is newest first. */
export function failingSince(history: readonly Attempt[]): string | undefined {
  // A detached `skein deploy` is only `applied` if the next one arrives before its services work.
  const success = history.findIndex(
    ({ State, Command }) => State === 'succeeded' || (State === 'applied' && Command !== 'deploy'),
  )
  return (success === -1 ? history : history.slice(0, success)).at(-1)?.CreatedAt
}

/** A node keeps the old and the new task off the same data only if they have the same slot. */
export function needsNewMode(next: ServiceSpec, current: ServiceSpec): boolean {
  const [after = '', before = ''] = [next, current].flatMap(({ Mode }) => Object.keys(Mode ?? {}))
  const keepsSlots = after.replace('Job', '') === before.replace('Job', '')
  return after !== before && (keepsSlots || !dataMounts(current).some((each) => each.isWritable))
}

/** Removes the services whose IDs are in `early` first, and those in `late` in their turn. */
export function withReplacements(
  steps: readonly Step[],
  { early, late }: Readonly<Record<'early' | 'late', ReadonlySet<string>>>,
): Step[] {
  const first: Step[] = []
  const rest = steps.flatMap((step): Step[] => {
    if (step.type !== 'service' && step.type !== 'prune' && step.type !== 'release') return [step]
    const { current, path } = step
    if (current === undefined) return [step]
    const removal = { type: 'prune', path, current } as const
    const creation =
      step.type === 'service' ? [{ ...step, current: undefined, replaced: current }] : []
    if (!early.has(current.ID))
      return late.has(current.ID) && creation.length > 0 ? [removal, ...creation] : [step]
    if (step.type !== 'release') first.push(removal)
    return creation
  })
  return [...first, ...rest]
}
