/**
 * The recordings in sequences that can be played alone: each says how many nodes it needs, and the
 * lab brings the swarm there first.
 */

/** Numbers of recordings, first and last. */
type Range = readonly [first: number, last: number]

interface Sequence {
  readonly name: string
  /** Nodes in the swarm when it begins; 0: there is no swarm. */
  readonly nodes: 0 | 1 | 2 | 3
  /** A service that was there before. */
  readonly service?: string
  readonly recordings: readonly Range[]
}

export const SEQUENCES: readonly Sequence[] = [
  {
    name: 'alone',
    nodes: 0,
    recordings: [
      [0, 31],
      [92, 103],
    ],
  },
  { name: 'containers', nodes: 0, recordings: [[50, 91]] },
  { name: 'swarm', nodes: 0, recordings: [[200, 213]] },
  {
    name: 'nodes',
    nodes: 1,
    recordings: [
      [220, 241],
      [280, 286],
    ],
  },
  { name: 'services', nodes: 3, recordings: [[250, 278]] },
  { name: 'events', nodes: 3, recordings: [[300, 300]] },
  {
    name: 'objects',
    nodes: 3,
    recordings: [
      [301, 336],
      [362, 366],
      [412, 414],
    ],
  },
  { name: 'modes', nodes: 3, recordings: [[340, 361]] },
  {
    name: 'stacks',
    nodes: 3,
    recordings: [
      [400, 411],
      [415, 416],
    ],
  },
  { name: 'versions', nodes: 2, recordings: [[500, 532]] },
  { name: 'raw', nodes: 2, service: 'rw', recordings: [[600, 629]] },
  { name: 'joins', nodes: 2, recordings: [[630, 634]] },
  // Last, since the swarm has other keys and settings then.
  {
    name: 'keys',
    nodes: 3,
    recordings: [
      [430, 453],
      [458, 463],
    ],
  },
]

/** Recorded commands that no sequence plays: what they need is not there. */
export const NOT_PLAYED = [
  'swarm init --force-new-cluster of a locked manager, which dockerd cannot finish (454 to 457)',
  'sizes of containers (53, 57)',
  'all members of containers in `system df` (421)',
]

/** Recordings that another daemon than the first one answered: its place among the nodes. */
const ELSEWHERE: ReadonlyMap<number, number> = new Map([
  ...[220, 222, 223, 281, 282].map((number) => [number, 1] as const),
  ...[221, 224, 225, 284, 440, 441, 442, 443, 630, 632, 633, 634].map(
    (number) => [number, 2] as const,
  ),
])

/**
 * The recorded nodes shared one kernel, in which the networks of stacks failed at times, and docker
 * asked 261 and 509 in the middle of an update. What became of tasks there says nothing about dockerd.
 */
const DISTURBED: ReadonlySet<number> = new Set([
  261, 402, 403, 405, 406, 408, 409, 410, 415, 416, 509,
])

/** Whether what is at this place of a recording came from a fault of that kind. */
export function isDisturbed(name: string, at: string): boolean {
  return DISTURBED.has(numberOf(name)) && /^\/tasks |ServiceStatus|UpdateStatus/.test(at)
}

/** The number at the head of a recording's name. */
export function numberOf(name: string): number {
  return Number(name.slice(0, 3))
}

/** Which daemon answers. */
export function daemonOf(name: string): number {
  return ELSEWHERE.get(numberOf(name)) ?? 0
}

export function isIn(sequence: Sequence, name: string): boolean {
  const number = numberOf(name)
  return sequence.recordings.some(([first, last]) => number >= first && number <= last)
}
