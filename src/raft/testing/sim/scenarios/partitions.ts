/** Network partitions. Source: Alquraan et al., OSDI 2018 (partial and one-way partitions). */
import type { Shape } from './actions.ts'

/** Whether traffic from the node at position `from` to the node at `to` is blocked. */
type BlockRule = (from: number, to: number) => boolean

interface PartitionOptions {
  readonly shape: Shape
  /** Bit n gives the side of the n-th node. */
  readonly sideMask: number
  /** The node that bridges the sides or is isolated, depending on the partition's shape. */
  readonly center: number
  readonly nodes: number
}

/** Builds the blocking rule for a partition. */
export function buildBlockRule({ shape, sideMask, center, nodes }: PartitionOptions): BlockRule {
  const side = (node: number): number => (sideMask >> (node % 12)) & 1
  const other = sideMask % Math.max(1, nodes)
  const isNew = (node: number): boolean => node === center || node > other
  switch (shape) {
    case 'split':
      return (from, to) => side(from) !== side(to)
    case 'oneWay':
      return (from, to) => side(from) === 1 && side(to) === 0
    case 'isolate':
      return (from, to) => (from === center) !== (to === center)
    case 'dropOutbound':
      return (from, to) => from === center && to !== center
    case 'dropInbound':
      return (from, to) => to === center && from !== center
    case 'bridge':
      // Both sides can reach the centre but not each other (see `partial-partition`).
      return (from, to) => from !== center && to !== center && side(from) !== side(to)
    case 'oldVersusNew':
      // The new nodes are at a different site from the old ones.
      return (from, to) => isNew(from) !== isNew(to)
    case 'pair':
      return (from, to) => !(from === center && to === other) && !(from === other && to === center)
    case 'ring':
      return (from, to) => {
        const distance = Math.abs(from - to)
        return distance !== 0 && distance !== 1 && distance !== nodes - 1
      }
    default:
      return shape satisfies never
  }
}
